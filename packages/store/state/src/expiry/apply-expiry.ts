/** Deletes expired keys in apply: those that the leader names, and those that a command is about to write. */
import type { CommandResult } from '@kvd/store-protocol';
import { keyText } from '@kvd/storage';
import { DONE, errorResult } from '../apply/batches.js';
import { type CommandContext, type CommandOf, systemNote } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';
import type { DeleteSet } from '../kv/delete-set.js';
import type { KeyRecordChange } from '../kv/kv-record.js';
import type { ExpiryTable } from './expiry-table.js';

const RESTORE_ENDED = errorResult(
  'KVD_UNAVAILABLE',
  'the cluster was restored to a revision before this command',
);

/**
 * Deletes those of the keys that have expired, in one revision.
 *
 * Rule: each key is checked again here. (X1)
 * Why: the leader chose it from an older state, and it may have been rewritten since.
 */
export function expireKeys(
  model: StateModel,
  keys: readonly Uint8Array[],
  context: CommandContext,
): CommandResult {
  const { keySpace, expiry } = model;
  const changes: KeyRecordChange[] = [];
  const keyStrings = keys.map((each) => keyText(each));
  // This runs before every write, and most writes have one key.
  for (const key of keys.length > 1 ? new Set(keyStrings) : keyStrings) {
    const record = keySpace.peek(key);
    // A peeked record is valid only until the next lookup.
    if (record !== null && expiry.isExpired(record))
      changes.push({ key, before: Buffer.from(record), after: null });
  }
  // No key of a queue has an expiry time, so the job dispatcher need not see these changes.
  if (changes.length > 0) keySpace.commit(changes, systemNote(model, context, 'expired'));
  return DONE;
}

/**
 * Deletes the expired keys that the command may write, so that watchers see their deletion (X3). Returns null if the
 * command is to run now, which it is unless a point-in-time restore ends with that deletion.
 */
export function expireBeforeWrite(
  model: StateModel,
  command: CommandOf<'put' | 'txn'>,
  context: CommandContext,
): CommandResult | null {
  if (model.expiry.keys === 0) return null;
  expireKeys(model, command.type === 'put' ? [command.key] : keysWrittenBy(command), context);
  return model.revision >= context.lastRevision ? RESTORE_ENDED : null;
}

/** The keys that either branch puts or adds to. */
function keysWrittenBy({ success, failure }: CommandOf<'txn'>): Uint8Array[] {
  const keys: Uint8Array[] = [];
  for (const branch of [success, failure])
    for (const operation of branch)
      if (operation.type === 'put' || operation.type === 'add') keys.push(operation.key);
  return keys;
}

/** The keys of a range that have not expired. The set must have all its records. */
export function withoutExpiredKeys(expiry: ExpiryTable, keys: DeleteSet): DeleteSet {
  if (expiry.keys === 0) return keys;
  const expired = keys.keys.filter((_, i) => expiry.unlessExpired(keys.recordAt(i)) === null);
  return keys.with(expired.map((key) => [key, null]));
}
