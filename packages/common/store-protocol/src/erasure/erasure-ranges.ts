/** The keys that an erasure covers. */
import { journalPrefix, sortableDigits } from '../journal/journals.js';
import type { KeyRange } from '../operations/arguments.js';
import { prefixEnd, rangeOfKey } from '../prefix.js';
import { queuePrefix, stepsPrefix } from '../queue/queues.js';
import { signalsPrefix, waitsPrefix } from '../queue/waits.js';
import { scopedRanges } from '../system-keyspace.js';
import type { ErasureTarget } from './erasures.js';

/** The keys `KIND/ID` of a queue that can hold a job's data, group, progress, result or error (JOBS.md, "Keys"), in order. */
const JOB_KEY_KINDS = ['done', 'error', 'failed', 'group', 'job', 'notes'] as const;

/**
 * Returns the ranges of keys that the target covers, disjoint and in ascending order. An empty `to` means no upper
 * bound. The other keys of a job hold only its id and counters, and the queue deletes them when `job/ID` is deleted.
 *
 * The state machine calls this in apply, so the ranges of an existing kind of target must never change.
 */
export function rangesOfErasure(target: ErasureTarget): readonly KeyRange[] {
  switch (target.type) {
    case 'key':
      return [rangeOfKey(target.key)];
    case 'prefix': {
      const range = rangeOfPrefix(target.prefix);
      // Rule K1.
      return target.includesSystemKeys ? [range] : scopedRanges(range);
    }
    case 'job': {
      const prefix = queuePrefix(target.queue);
      const keys = JOB_KEY_KINDS.map((kind) => rangeOfKey(Buffer.from(`${prefix}${kind}/${target.id}`)));
      const prefixes = [signalsPrefix(target.id), stepsPrefix(target.id), waitsPrefix(target.id)];
      return [...keys, ...prefixes.map((each) => rangeOfPrefix(Buffer.from(prefix + each)))];
    }
    case 'journal-entry':
      return [rangeOfKey(Buffer.from(journalPrefix(target.journal) + sortableDigits(target.index)))];
  }
}

function rangeOfPrefix(prefix: Uint8Array): KeyRange {
  return { from: prefix, to: prefixEnd(prefix) };
}
