/**
 * Applies one slot of the log to the state: advances cluster time, authorizes each command, and passes it to
 * command-dispatcher.ts.
 *
 * Rule: the outcome depends only on the log. Apply has no clock other than the times in the batch, reads nothing but
 *   the state, and never writes to disk. (S6)
 *
 * S6 is the safety rule in PROTOCOL.md that slots are applied in order, without gaps, once. Cluster time is a clock
 * that the leader advances through the log. The cluster version is the feature level that all members support, and the
 * `…_VERSION` constants are the versions that introduced each feature.
 */
import type { Slot, Value } from '@kvd/paxos';
import { type ClusterMs, type CommandResult, NO_TOKEN, INTERNAL_TOKEN, supports } from '@kvd/store-protocol';
import { compareLeaders, type LeaderBallot, addConfiguration, trimConfigurations } from '@kvd/log-core';
import { releaseUnusedNames } from '../journal/apply-journal.js';
import type { PreparedRanges } from '../kv/delete-ranges.js';
import type { KvStateOptions } from '../kv-state-options.js';
import { type DecodedBatch, DONE, errorResult, requiredVersionAt, NO_BATCH } from './batches.js';
import { COMMANDS_PER_SLOT, NO_IDEMPOTENCY_KEY } from './command-context.js';
import { CommandDispatcher } from './command-dispatcher.js';
import type { StateModel } from './state-model.js';

/**
 * The result of a command that requires more than the cluster version in effect. Members that support only a lower
 * version also treat it as a no-op. A leader does not propose such a command.
 */
const CLUSTER_VERSION_TOO_LOW = errorResult('KVD_LEVEL_TOO_LOW', 'not every member understands this command');

export class SlotApplier {
  readonly commands: CommandDispatcher;
  /** The index in its batch of the command being applied, or null outside any command. */
  commandIndex: number | null = null;
  /** Called after each command, while effects are recorded (effect-recorder.ts). */
  onCommandApplied: (() => void) | null = null;

  constructor(
    readonly model: StateModel,
    options: KvStateOptions,
  ) {
    this.commands = new CommandDispatcher(model, options);
  }

  /**
   * Applies a slot. The caller must ensure that slots arrive in order (S6). `decoded` is the batch in `value`. Commands
   * after the one that created `lastRevision` are skipped.
   */
  apply(
    slot: Slot,
    value: Value,
    decoded: DecodedBatch,
    ranges: PreparedRanges,
    lastRevision = Number.POSITIVE_INFINITY,
  ): readonly CommandResult[] {
    const { model } = this;
    if (value.type === 'configuration') {
      model.configurations = addConfiguration(model.configurations, slot, value.configuration);
    }
    // Journals (append-only streams) need the cluster id and the slot to number their entries.
    model.journals.beginSlot(model.configurations.at(-1)?.configuration.clusterId ?? '', slot);
    const batch = this.isSuperseded(decoded.ballot) ? NO_BATCH : decoded;
    // Counter 0 means that the slot has no batch, or a superseded one.
    if (batch.ballot.counter > 0) model.leader = batch.ballot;
    this.advanceClock(batch.clusterMs);
    model.expiry.beginSlot(batch.wallMs);
    model.slotClusterVersion = model.clusterVersionAt(slot);
    model.queues.setClusterVersion(model.slotClusterVersion, model.keySpace);
    releaseUnusedNames(model);
    // Older tokens expire by the wall clock. From this cluster version on, all expire by cluster time.
    if (supports(model.slotClusterVersion, 'token-identity') && batch.wallMs > 0)
      model.auth.convertExpiryToClusterTime(batch.wallMs);
    model.results.deleteExpired(batch.commands.length);
    if (supports(model.slotClusterVersion, 'paged-sessions'))
      model.sessionPager.makeRoom(batch.commands.length);

    const results = this.runCommands(slot, batch, ranges, lastRevision);

    // Store the quota usage that the commands changed, and sample the size of the history for its retention limit.
    model.auth.accounts.writeChanged();
    for (const meter of Object.values(model.keySpace.meters)) meter.mark(model.clusterMs);
    model.expiry.endSlot();
    model.appliedThrough = slot;
    model.configurations = trimConfigurations(model.configurations, slot);
    this.updateRunningHash(slot);
    return results;
  }

  private runCommands(
    slot: Slot,
    batch: DecodedBatch,
    ranges: PreparedRanges,
    lastRevision: number,
  ): readonly CommandResult[] {
    const { model } = this;
    const { wallMs } = batch;
    const clusterVersion = model.slotClusterVersion;
    const slotTally = { deleted: 0 };
    const results = batch.commands.map((command, index) => {
      this.commandIndex = index;
      // Only a point-in-time restore sets `lastRevision`.
      if (model.revision >= lastRevision) return DONE;
      if (requiredVersionAt(batch, index) > clusterVersion) return CLUSTER_VERSION_TOO_LOW;
      const token = batch.tokens[index] ?? NO_TOKEN;
      // The identity and permissions of the auth token that submitted the command. Null if there is none.
      const principal = model.auth.principalOf(token, wallMs);
      const refusal = model.permissionChecker.authorizeCommand(command, principal, clusterVersion);
      if (refusal !== null) return errorResult(refusal.code, refusal.message);
      const position = slot * COMMANDS_PER_SLOT + index;
      const result = this.commands.run(command, {
        position,
        wallMs,
        ranges,
        slotTally,
        lastRevision,
        idempotencyKey: NO_IDEMPOTENCY_KEY,
        tokenName: principal?.name ?? '',
        isAdmin: principal?.admin ?? false,
        // INTERNAL_TOKEN marks commands that a replica issued itself. They are charged to no quota.
        chargedPrincipal: supports(clusterVersion, 'quotas') && token !== INTERNAL_TOKEN ? principal : null,
        quotaOwner: {
          owner: principal?.owner ?? '',
          isReplica: token === INTERNAL_TOKEN,
          clusterVersion,
          quota: principal?.quota,
        },
        author: principal?.name ?? '',
        reason: '',
      });
      this.onCommandApplied?.();
      return result;
    });
    this.commandIndex = null;
    return results;
  }

  /**
   * Rule: a batch whose ballot is lower than that of an already applied batch is a no-op. Neither its commands nor its
   *   time take effect.
   * Why: its leader was superseded before enough replicas had accepted the batch, and a later leader had to propose it
   *   again. Its clients may have retried their requests long ago, and the stored results that would reveal this may
   *   have been discarded. Leases may have been granted since at a cluster time earlier than the batch's.
   * Why safe: no client has received its results. Its leader would respond when it applies the slot, and the batch is a
   *   no-op there too.
   */
  isSuperseded(ballot: LeaderBallot): boolean {
    return ballot.counter > 0 && compareLeaders(ballot, this.model.leader) < 0;
  }

  /**
   * Advances cluster time, which never moves backward. Sessions and stored results expire before the slot's commands
   * run.
   */
  advanceClock(clusterMs: ClusterMs): void {
    const { model } = this;
    if (clusterMs <= model.clusterMs) return;
    model.clusterMs = clusterMs;
    model.auth.clusterMs = clusterMs;
    model.sessions.expire(clusterMs);
    model.idempotency.inMemory.expire(clusterMs);
  }

  /**
   * Extends the running hash, a hash chain over all slots that replicas compare to detect divergence (safety rule S12:
   * equal logs, equal states). It covers every effect of the slot, because it includes the hash of all keys and tables.
   */
  updateRunningHash(slot: Slot): void {
    const { model } = this;
    const content = model.contentHash();
    const latest = model.configurations.at(-1)?.slot ?? 0;
    const { keepRevisions, keepMs } = model.retention;
    const { revision, clusterMs, compactRevision } = model;
    for (const value of [slot, revision, clusterMs, content.a, content.b, latest])
      model.runningHash.mix(value);
    for (const value of [compactRevision, keepRevisions, keepMs]) model.runningHash.mix(value);
    // In clusters without capability `system-history` this is always 0. Older releases do not hash it, so 0 is left
    // out.
    if (model.systemCompactRevision > 0) model.runningHash.mix(model.systemCompactRevision);
    if (model.isRetentionSizeLimited) model.runningHash.mix(1);
  }
}
