/**
 * Rejects a transaction branch (its list of operations for success, or for failure) that writes a key twice, because a
 * revision has only one version of each key. The keys that an operation writes are taken from the write permissions
 * that it requires.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import { KvdError } from '@kvd/protocol';
import { prefixEnd } from '../prefix.js';
import type { RequiredPermission } from '../auth/required-permission.js';
import { requiredPermissionsOfOperation, type TxnOperation } from './operations.js';

/** Workers and producers send these in large batches. They write only keys that the state machine generates, so they never collide. */
const BATCHED_TYPES: ReadonlySet<TxnOperation['type']> = new Set(['enqueue', 'record-step', 'complete-job']);

interface TextRange {
  readonly from: string;
  /** Exclusive. Empty: no upper bound. */
  readonly to: string;
}

function isWrite<Type extends 'key' | 'range'>(
  permission: RequiredPermission,
  type: Type,
): permission is Extract<RequiredPermission, { readonly type: Type }> {
  return permission.type === type && 'access' in permission && permission.access === 'write';
}

interface WriteSet {
  readonly keys: readonly string[];
  readonly ranges: readonly TextRange[];
  /**
   * Ranges in which the state machine will generate keys, as for a journal append. A range deletion must not overlap
   * them. Whether a single key collides with a generated key can only be checked later, by the state machine.
   */
  readonly generatedKeyRanges: readonly TextRange[];
}

/** The keys and ranges that operations write, as latin1 strings for fast comparison. */
function writeSetOf(branch: readonly TxnOperation[]): WriteSet {
  const keys: string[] = [];
  const ranges: TextRange[] = [];
  const generatedKeyRanges = new Map<string, TextRange>();
  for (const operation of branch)
    for (const permission of requiredPermissionsOfOperation(operation)) {
      if (isWrite(permission, 'key')) keys.push(textOf(permission.key));
      else if (isWrite(permission, 'range'))
        ranges.push({ from: textOf(permission.from), to: textOf(permission.to) });
      else if (permission.type === 'new-key') {
        const from = textOf(permission.prefix);
        if (!generatedKeyRanges.has(from))
          generatedKeyRanges.set(from, { from, to: textOf(prefixEnd(permission.prefix)) });
      }
    }
  return { keys, ranges, generatedKeyRanges: [...generatedKeyRanges.values()] };
}

/** The number of ranges that the operations write. */
export function rangesWritten(branch: readonly TxnOperation[]): number {
  let count = 0;
  for (const operation of branch)
    for (const permission of requiredPermissionsOfOperation(operation))
      if (isWrite(permission, 'range')) count += 1;
  return count;
}

/**
 * Rejects a branch whose writes overlap, whether or not the keys exist, or that has more than `rangesMax` range
 * deletions.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function checkDisjoint(branch: readonly TxnOperation[], rangesMax: number): void {
  // Fast path: most transactions have one operation, and this runs for each of them on every replica.
  if (branch.length < 2 || branch.every(({ type }) => BATCHED_TYPES.has(type))) return;
  const { keys, ranges, generatedKeyRanges } = writeSetOf(branch);
  if (new Set(keys).size < keys.length) throw duplicateWriteError();
  if (ranges.length > rangesMax)
    throw new KvdError(
      'KVD_TOO_LARGE',
      `a transaction of ${ranges.length} range deletions, at most ${rangesMax} allowed`,
    );
  if (ranges.length === 0) return;
  const sortedKeys = keys.toSorted();
  ranges.forEach((range, i) => {
    // The range contains a written key exactly if it contains the first such key at or after its start.
    const next = sortedKeys[lowerBound(sortedKeys, range.from)];
    const containsWrittenKey = next !== undefined && (range.to === '' || next < range.to);
    const others = [...ranges.slice(0, i), ...generatedKeyRanges];
    if (containsWrittenKey || others.some((other) => overlap(range, other))) throw duplicateWriteError();
  });
}

/** The index of the first key that is not below `from`. */
function lowerBound(keys: readonly string[], from: string): number {
  let [low, high] = [0, keys.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((keys[middle] as string) < from) low = middle + 1;
    else high = middle;
  }
  return low;
}

function overlap(a: TextRange, b: TextRange): boolean {
  return (a.to === '' || b.from < a.to) && (b.to === '' || a.from < b.to);
}

function duplicateWriteError(): KvdError {
  return new KvdError('KVD_BAD_REQUEST', 'a transaction changes a key at most once');
}

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
}
