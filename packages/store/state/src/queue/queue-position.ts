/**
 * A job's position in its queue, and its text form in keys (JOBS.md, "Keys"). Jobs start in order of priority,
 * and within one priority in the order in which they were added. The text sorts the same way:
 *
 *     +999994-0000000000000042    priority 5
 *     0000000000000042            the default priority
 *     :000005-0000000000000042    priority -5
 *
 * In ASCII, `+` sorts before the digits and `:` after them. A positive priority is written as 999999 minus the
 * priority, so that higher priorities sort first.
 */
import { sortableDigits } from '@kvd/store-protocol';

export interface QueuePosition {
  /**
   * The priority as a sort key: lower ranks start first, and 0 is the default priority. Priorities 5 and -5 have the
   * ranks -6 and 6. Ranks -1 and 1 are the prefixes `+999999-` and `:000000-`. Those also spell priority 0, but sort
   * differently, and a client may write them directly.
   */
  readonly rank: number;
  /** The job's sequence number in the queue. A bigint, because a client may write a key whose 16 digits exceed 2^53. */
  readonly sequence: bigint;
}

const POSITION = /^(?:([+:])(\d{6})-)?(\d{16})$/;
const RANK_DIGITS = 6;
const RANKS_PER_SIGN = 10 ** RANK_DIGITS;

/** Returns null if the text is not a position. */
export function parsePosition(text: string): QueuePosition | null {
  const match = POSITION.exec(text);
  if (match === null) return null;
  const [, sign, rankDigits, sequenceDigits = ''] = match;
  const sequence = BigInt(sequenceDigits);
  if (sign === undefined) return { rank: 0, sequence };
  return { rank: sign === '+' ? Number(rankDigits) - RANKS_PER_SIGN : Number(rankDigits) + 1, sequence };
}

/** The position of a job with this sequence number and priority. */
export function positionOf(sequence: number, priority = 0): QueuePosition {
  return { rank: priority === 0 ? 0 : -priority - Math.sign(priority), sequence: BigInt(sequence) };
}

/** The inverse of `parsePosition()`. */
export function formatPosition({ rank, sequence }: QueuePosition): string {
  if (rank === 0) return sortableDigits(sequence);
  const sign = rank < 0 ? '+' : ':';
  const rankDigits = String(rank < 0 ? rank + RANKS_PER_SIGN : rank - 1).padStart(RANK_DIGITS, '0');
  return `${sign}${rankDigits}-${sortableDigits(sequence)}`;
}

export function comparePositions(a: QueuePosition, b: QueuePosition): number {
  return a.rank - b.rank || compareBigInts(a.sequence, b.sequence);
}

export function compareBigInts(a: bigint, b: bigint): number {
  if (a < b) return -1;
  return a > b ? 1 : 0;
}

/**
 * The JSON fields that store a position in `running/ID` and `failed/ID`: the sequence number in `place`, and for a job
 * with a priority also the whole position in `order`.
 */
export function positionFields(position: QueuePosition): { readonly place: number; readonly order?: string } {
  const place = Number(position.sequence);
  return position.rank === 0 ? { place } : { place, order: formatPosition(position) };
}
