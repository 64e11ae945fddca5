/**
 * Applies the changes to journals other than appends, which are operations of a transaction (kv/txn.ts).
 *
 * A journal is an append-only log for clients, whose entries are keys with consecutive sequence numbers.
 */
import { type CommandResult, journalPrefix, supports } from '@kvd/store-protocol';
import { DONE } from '../apply/batches.js';
import type { CommandContext, CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';
import { QUEUES_PREFIX, toKeyString } from '../queue/queue-keys.js';
import { keepsAll } from './journal-records.js';
import { sequenceNumberIn } from './journal-table.js';

export function setJournalRetention(
  model: StateModel,
  { journal, keepEntries, keepMs }: CommandOf<'keep-journal'>,
  { quotaOwner }: CommandContext,
): CommandResult {
  const prefix = journalPrefix(journal);
  const { journals } = model;
  const retention = { keepEntries, keepMs };
  const isNewPolicy = keepsAll(journals.retentionOf(prefix)) && !keepsAll(retention);
  const nameRefusal = journals.has(prefix) ? null : journals.limits.checkNewName(prefix, quotaOwner);
  const refusal = nameRefusal ?? (isNewPolicy ? journals.limits.checkNewPolicy(quotaOwner) : null);
  if (refusal !== null) return refusal;
  journals.setRetention(prefix, retention, quotaOwner, model.clusterMs);
  return DONE;
}

/** Must be called before the commands of each slot. Frees the names of queues that have no jobs, workers or settings. */
export function releaseUnusedNames({ journals, queues, slotClusterVersion }: StateModel): void {
  journals.limits.clusterVersion = slotClusterVersion;
  journals.releaseUnusedQueues((prefix) => {
    const name = toKeyString(prefix.slice(QUEUES_PREFIX.length, -1));
    return queues.get(name)?.isEmpty ?? true;
  });
}

/**
 * Must be called for every key that a client puts. The client may be writing the key of a journal entry or a queue job
 * directly, with a sequence number of its own choice. That number must not be allocated later.
 */
export function recordSequenceNumber(model: StateModel, key: string, { quotaOwner }: CommandContext): void {
  const found = supports(quotaOwner.clusterVersion, 'journals')
    ? sequenceNumberIn(key, quotaOwner.clusterVersion)
    : null;
  if (found !== null) model.journals.recordExplicitNumber(found, quotaOwner, model.clusterMs);
}
