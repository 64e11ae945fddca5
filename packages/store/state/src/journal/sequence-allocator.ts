/**
 * Allocates the sequence numbers of the journal entries and jobs that one command adds. Each entry or job is a key that
 * ends in its number, and each journal or queue has its own key prefix. The numbers are recorded in the journal table
 * only when `commit()` is called, together with the command's changes.
 */
import type { ClusterMs } from '@kvd/store-protocol';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import type { QuotaOwner } from '../auth/quota-owner.js';
import type { JournalTable } from './journal-table.js';

/**
 * The error when every number that was tried is occupied by a key that a client wrote directly. The text means "delete
 * the keys that are not real entries". It is replicated, so it must never change.
 */
const NO_FREE_NUMBER = errorResult(
  'KVD_BAD_REQUEST',
  'somebody has put the keys of the next entries: delete those that are none',
);

export class SequenceAllocator {
  /** The last number allocated under each prefix. */
  private readonly last = new Map<string, number>();
  /** The number of journals and queues that the command creates. */
  private created = 0;

  constructor(
    private readonly table: JournalTable,
    private readonly quotaOwner: QuotaOwner,
  ) {}

  /**
   * Returns the next number under a prefix. `isFree` checks that no key has the number, because a client may have
   * written keys that the table did not record.
   */
  next(prefix: string, isFree: (number: number) => boolean): number | ErrorResult {
    const before = this.last.get(prefix);
    if (before === undefined && !this.table.has(prefix)) {
      const refusal = this.table.limits.checkNewName(prefix, this.quotaOwner, this.created);
      if (refusal !== null) return refusal;
      this.created += 1;
    }
    const number = firstFree((before ?? this.table.lastOf(prefix)) + 1, isFree);
    if (number === null) return NO_FREE_NUMBER;
    this.last.set(prefix, number);
    return number;
  }

  /** True if `number` is the last one under the prefix, counting those that this command has allocated. */
  isLast(prefix: string, number: number): boolean {
    const allocated = this.last.get(prefix);
    return allocated === undefined ? this.table.isLast(prefix, number) : number === allocated;
  }

  commit(now: ClusterMs): void {
    for (const [prefix, last] of this.last) this.table.recordAllocated(prefix, last, this.quotaOwner, now);
  }
}

/**
 * Returns `from` if it is free, otherwise a free number directly after a used one, or null if there is none. An
 * exponential search finds the end of a long run in few steps.
 */
function firstFree(from: number, isFree: (number: number) => boolean): number | null {
  if (isFree(from)) return from;
  let taken = from;
  let free = from + 1;
  for (; !isFree(free); free += free - from) {
    if (free > 2 ** 52) return null;
    taken = free;
  }
  while (free - taken > 1) {
    const middle = Math.floor((taken + free) / 2);
    if (isFree(middle)) free = middle;
    else taken = middle;
  }
  return free;
}
