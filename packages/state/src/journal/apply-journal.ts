/** Applies the changes to journals other than appends, which are operations of a transaction (kv/txn.ts). */
import { type CommandResult, journalPrefix, JOURNALS_LEVEL } from '@kvd/protocol';
import { DONE } from '../apply/batches.js';
import type { CommandContext, CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';
import { numberIn, TOO_MANY_JOURNALS } from './journal-table.js';

export function setJournalRetention(
  model: StateModel,
  { journal, keepEntries, keepMs }: CommandOf<'keep-journal'>,
  { taker }: CommandContext,
): CommandResult {
  const prefix = journalPrefix(journal);
  if (!model.journals.has(prefix) && !model.journals.mayBegin(taker)) return TOO_MANY_JOURNALS;
  model.journals.keep(prefix, { keepEntries, keepMs }, taker, model.clusterMs);
  return DONE;
}

/**
 * Must be called for every key that a client puts. It may be a journal entry or a job whose sequence number the client
 * chose, and that number must not be allocated again.
 */
export function recordSequenceNumber(model: StateModel, key: string, { taker }: CommandContext): void {
  const found = taker.level < JOURNALS_LEVEL ? null : numberIn(key, taker.level);
  if (found !== null) model.journals.note(found, taker, model.clusterMs);
}
