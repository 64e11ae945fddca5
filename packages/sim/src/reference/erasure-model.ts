/**
 * The simulator's reference model of erasures (ERASURE.md). It removes nothing: it keeps the list of erasures, and
 * tells the checkers which versions a replica must hide once it has applied them (rule E1).
 */
import type { CommandResult, ErasureTarget, TxnCommand } from '@kvd/protocol';
import { digits, text, utf8 } from './entries.js';
import { subkeyPrefix } from './job-records.js';
import type { ModelErasure } from './versions.js';

/** The keys `KIND/ID` of a queue that hold a job's data, group, progress, result or error. */
const JOB_VALUE_KINDS = ['job', 'group', 'notes', 'done', 'error', 'failed'];

/** The keys whose values a transaction's result contains: those that it read, and the counters that it changed. */
export function valueKeysOf({ success, failure }: TxnCommand, result: CommandResult): string[] {
  if (result.type !== 'txn') return [];
  return (result.succeeded ? success : failure).flatMap((operation, i) => {
    const operationResult = result.results[i];
    const isFound = operationResult?.type === 'entry' && operationResult.entry !== null;
    return operation.type === 'add' || (operation.type === 'get' && isFound) ? text(operation.key) : [];
  });
}

/** Returns a predicate for the keys that the target covers. */
export function coverageOf(target: ErasureTarget): ModelErasure['covers'] {
  switch (target.type) {
    case 'key': {
      const erasedKey = text(target.key);
      return (key) => key === erasedKey;
    }
    case 'prefix': {
      const prefix = text(target.prefix);
      return (key) => key.startsWith(prefix);
    }
    case 'journal-entry':
      return (key) => key === `kvd/journal/${utf8(target.journal)}/${digits(target.index)}`;
    case 'job': {
      const queue = `kvd/queue/${utf8(target.queue)}/`;
      const id = utf8(target.id);
      const prefixes = ['step', 'wait', 'signal'].map((kind) => subkeyPrefix(queue, kind, id));
      return (key) =>
        prefixes.some((prefix) => key.startsWith(prefix)) ||
        JOB_VALUE_KINDS.some((kind) => key === `${queue}${kind}/${id}`);
    }
  }
}
