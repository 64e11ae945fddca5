/**
 * Generates random transactions for the simulator's clients: a few compares and operations on a few keys. As in etcd,
 * the `success` branch runs if all compares hold, and otherwise the `failure` branch. `ranges` are compares on whole
 * key ranges. Some operations are meant to fail, and then none of the transaction may take effect.
 *
 * The keys are `tx0` to `tx3`, and `tz00` to `tz19` for range deletions (keys.ts).
 */
import { type Compare, op, type RangeCompare, type TxnCommand, type TxnOperation } from '@kvd/store-protocol';
import { type Random, times } from '../run/random.js';
import { txnKeyAt, bytes, bytesOf, RANGE_KEYS, rangeKeyAt } from './keys.js';
import type { WorkloadTask } from './requests.js';

export type TxnParts = Omit<TxnCommand, 'type' | 'origin'>;

const COMPARISONS = ['=', '!=', '<', '>'] as const;

/** An unconditional transaction, without compares. */
export function unconditional(...success: readonly TxnOperation[]): TxnParts {
  return { compares: [], success, failure: [] };
}

export function drawTransaction({ random, stream, key, index }: WorkloadTask): TxnParts {
  const parts = {
    compares: times(random.integer(0, 2), () => drawCompare(random, key)),
    success: drawBranch(random),
    failure: random.chance(0.5) ? drawBranch(random) : [],
    ranges: drawRanges(stream('ranges')),
  };
  return withJobsAndJournals(stream('entries'), withManyRanges(stream('many ranges'), parts), index);
}

function drawCompare(random: Random, index: number): Compare {
  const key = bytes(txnKeyAt(index + random.integer(0, 1)));
  const comparison = random.pick(COMPARISONS);
  const target = random.pick(['exists', 'value', 'version', 'create-revision', 'mod-revision', 'lease']);
  if (target === 'exists') return { key, target, exists: random.chance(0.5) };
  if (target === 'value') return { key, target, comparison, value: bytes(String(random.integer(0, 5))) };
  return { key, target, comparison, number: random.pick([0, 1, 2, 10, 40]) };
}

/** Draws the operations of one branch. Each key is changed at most once. A get sees what was done before it. */
function drawBranch(random: Random): TxnOperation[] {
  const operations = random.sample(times(4, txnKeyAt), random.integer(1, 4)).map((key): TxnOperation => {
    const type = random.pick(['put', 'put', 'put', 'add', 'delete', 'nothing']);
    if (type === 'add') return op.add(key, random.integer(-3, 3));
    if (type === 'delete') return op.delete(key);
    // `nothing` puts an empty value.
    if (type === 'nothing') return op.put(key, '');
    // Lease 1 is not one that this client was granted, so such a put is likely to be rejected.
    const isLeased = random.chance(0.06);
    const value = random.pick(['1', '2', 'x']);
    return op.put(key, value, isLeased ? { lease: 1 } : { keepLease: value === 'x' });
  });
  // This range is always empty.
  if (random.chance(0.15)) operations.push(op.deleteRange({ from: 'ty', to: 'tz' }));
  if (random.chance(0.4)) operations.push(op.get(txnKeyAt(random.integer(0, 3))));
  return operations;
}

function drawRanges(random: Random): RangeCompare[] {
  if (!random.chance(0.5)) return [];
  const range = bytesOf({ from: txnKeyAt(random.integer(0, 1)), to: 'ty' });
  const comparison = random.pick(COMPARISONS);
  const target = random.pick(['count', 'count', 'version', 'value']);
  if (target === 'value')
    return [{ ...range, target, comparison, value: bytes(random.pick(['1', '2', 'x'])) }];
  return [{ ...range, target, comparison, number: random.pick([1, 2, 3]) }];
}

/**
 * Sometimes adds many range deletions, often more than older cluster versions allow in one transaction. At other times,
 * puts keys into those ranges, so that later deletions find something.
 */
function withManyRanges(random: Random, parts: Required<TxnParts>): TxnParts {
  if (random.chance(0.6)) return parts;
  const { ranges, success, failure } = parts;
  const keyIndices = random.sample(
    [...Array(RANGE_KEYS).keys()],
    random.chance(0.4) ? 4 : random.integer(5, RANGE_KEYS),
  );
  if (random.chance(0.5))
    return {
      ...parts,
      success: [...success, ...keyIndices.map((keyIndex) => op.put(rangeKeyAt(keyIndex), String(keyIndex)))],
    };
  const keyRanges = keyIndices.map((keyIndex) =>
    bytesOf({ from: rangeKeyAt(keyIndex), to: rangeKeyAt(keyIndex + 1) }),
  );
  const deletions = keyRanges.map((keyRange) => op.deleteRange(keyRange));
  // Each range holds at most one key, so "count < 2" always holds, and "count < 1" holds only if the range is empty.
  const number = random.chance(0.8) ? 2 : 1;
  const countCompares = keyRanges.map(
    (keyRange): RangeCompare => ({ ...keyRange, target: 'count', comparison: '<', number }),
  );
  return {
    ...parts,
    ranges: random.chance(0.3) ? [...ranges, ...countCompares] : ranges,
    success: [...success, ...deletions],
    failure: random.chance(0.5) ? [...failure, ...deletions] : failure,
  };
}

/**
 * Lets some transactions add jobs to queues and entries to journals (append-only streams), or delete everything under
 * `kvd/`, where both are stored, or a range around it. `index` is the transaction's number, which makes its values unique.
 */
function withJobsAndJournals(random: Random, parts: TxnParts, index: number): TxnParts {
  if (random.chance(0.5)) return parts;
  const operations = random.chance(0.3)
    ? [op.deleteRange(index % 3 === 0 ? { from: 'kv', to: 'kw' } : { prefix: 'kvd/' })]
    : times(random.integer(1, 3), (i) => drawAppendOrEnqueue(random, `${index}.${i}`));
  // The other operations are often rejected, which would reject these too.
  if (random.chance(0.5)) return unconditional(...operations);
  return { ...parts, success: [...parts.success, ...operations], failure: [...parts.failure, ...operations] };
}

function drawAppendOrEnqueue(random: Random, value: string): TxnOperation {
  const name = random.pick(['a', 'a', 'b']);
  if (random.chance(0.5)) return op.append(name, value);
  return {
    type: 'enqueue',
    queue: name,
    data: bytes(JSON.stringify(value)),
    id: random.pick(['', '', 'x', 'y']),
    delayMs: random.pick([0, 0, 700]),
    attempts: random.integer(1, 5),
    backoffMs: 100,
    ...(name === 'a' && {
      // `terms` are the optional job settings. Only the priority is used.
      terms: { startMs: 0, attemptTimeoutMs: 0, keepMs: 0, priority: random.pick([0, 0, 7]) },
    }),
  };
}
