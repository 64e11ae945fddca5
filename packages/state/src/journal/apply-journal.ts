/**
 * Applies the changes to journals other than appends, which are operations of a transaction (kv/txn.ts).
 *
 * A journal is an append-only log for clients, whose entries are keys with consecutive sequence numbers.
 */
import { type CommandResult, journalPrefix, supports } from '@kvd/protocol';
import { DONE } from '../apply/batches.js';
import type { CommandContext, CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';
import { sequenceNumberIn, TOO_MANY_JOURNALS } from './journal-table.js';

export function setJournalRetention(
  model: StateModel,
  { journal, keepEntries, keepMs }: CommandOf<'keep-journal'>,
  { quotaOwner }: CommandContext,
): CommandResult {
  const prefix = journalPrefix(journal);
  if (!model.journals.has(prefix) && !model.journals.mayCreate(quotaOwner)) return TOO_MANY_JOURNALS;
  model.journals.setRetention(prefix, { keepEntries, keepMs }, quotaOwner, model.clusterMs);
  return DONE;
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
