/**
 * A dry run of the commands that the new cluster's leader will propose by itself: it runs queue timers, expires leases
 * and keys, and trims journals. Their cause is in the state, so skipping one that fails does not keep the next leader
 * from proposing it again (APPLY-FAILURES, "Failures outside a client's command").
 */
import {
  decodeCommand,
  encodeCommand,
  EXPIRE_KEYS_MAX,
  EXPIRE_LEASES_MAX,
  nextTime,
} from '@kvd/store-protocol';
import { ApplyError } from '@kvd/log-core';
import { journalTrimCommand, LeaderQueueTimers } from '@kvd/store-service';
import { describeLoggedCommand, flushOffline, type KvState } from '@kvd/state';
import { asPromise } from '@kvd/storage';
import { applyInternal } from './apply-internal.js';
import { RecoverError } from './recover-error.js';

/** Bounds the memory for a large backlog. The oldest work comes first, and that is where the old cluster stopped. */
const ROUNDS_MAX = 50;
const KEYS_SHOWN = 16;

/**
 * Leaves the state as it was.
 * @throws RecoverError apply-failed: one of the commands would stop the new cluster
 */
export async function dryRunLeaderCommands(state: KvState): Promise<void> {
  await flushOffline(state);
  const failure = await firstFailure(state);
  await asPromise<void>((done) => state.reload(done));
  if (failure === null) return;
  const { command, error } = failure;
  const keys = keysOf(state, command)
    .slice(0, KEYS_SHOWN)
    .map((key) => JSON.stringify(Buffer.from(key).toString()));
  const subject =
    keys.length > 0
      ? `${decodeCommand(command).type} for the keys ${keys.join(', ')}`
      : JSON.stringify(describeLoggedCommand(command, state.authState));
  throw new RecoverError(
    'apply-failed',
    `the new cluster would stop again, so it was not created: its leader would propose ${subject}, which fails with ${error.error}: ${error.details?.message}. Add --delete-key for the key that causes it, or keep the directories for a release that fixes the bug`,
  );
}

async function firstFailure(
  state: KvState,
): Promise<{ command: Uint8Array; error: ApplyError['failure'] } | null> {
  for (let round = 0; round < ROUNDS_MAX; round += 1) {
    const { contentHash } = state;
    for (const command of await dueCommands(state)) {
      try {
        await applyInternal(state, command);
      } catch (error) {
        if (!(error instanceof ApplyError)) throw error;
        return { command, error: error.failure };
      }
    }
    if (state.contentHash === contentHash) break;
  }
  return null;
}

async function dueCommands(state: KvState): Promise<Uint8Array[]> {
  const now = { clusterMs: state.clusterMs, wallMs: Date.now() };
  const commands: Uint8Array[] = [];
  const leases = state.dueLeases(now.clusterMs, EXPIRE_LEASES_MAX);
  if (leases.length > 0) commands.push(encodeCommand({ type: 'expire-leases', leases }));
  const keys = await asPromise<readonly Uint8Array[]>((done) =>
    state.expiredKeys(now.wallMs, EXPIRE_KEYS_MAX, done),
  );
  // One command for each key, so that a failure names its cause.
  for (const key of keys) commands.push(encodeCommand({ type: 'expire-keys', keys: [key] }));
  for (const { prefix, before } of state.expiredJournalEntries(now.clusterMs))
    commands.push(journalTrimCommand({ prefix, first: 0, to: before }));
  const timers = new LeaderQueueTimers(
    state,
    nextTime,
    (command) => commands.push(command),
    { event: () => undefined },
    (error) => {
      throw error;
    },
  );
  timers.tick(now);
  return commands;
}

/** The keys that an expiry deletes. The descriptions of the other commands name their own. */
function keysOf(state: KvState, bytes: Uint8Array): readonly Uint8Array[] {
  const command = decodeCommand(bytes);
  if (command.type === 'expire-keys') return command.keys;
  if (command.type !== 'expire-leases') return [];
  return command.leases.flatMap(
    (lease) =>
      state.leases({ type: 'leases', timeoutMs: 0, consistency: 'stale', lease, after: 0 }).leases[0]?.keys ??
      [],
  );
}
