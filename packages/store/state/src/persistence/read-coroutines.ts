/** Steps for the coroutines that read the state's databases (coroutines.ts in @kvd/storage). */
import {
  type Coroutine,
  type KeyRange,
  nextPairs,
  type OrderedStore,
  type Pair,
  type RangeReader,
  wait,
  withReaders,
} from '@kvd/storage';

/** Yields, so that other tasks can run. */
export function yieldToScheduler(store: Pick<OrderedStore, 'defer'>): Coroutine {
  return wait((done) => store.defer(() => done(null, undefined)));
}

export function getMany(
  reader: RangeReader,
  keys: readonly Buffer[],
): Coroutine<readonly (Buffer | undefined)[]> {
  return wait((done) => reader.getMany(keys, done));
}

/** Reads one page of at most `pairsMax` key-value pairs from the start of the ranges. */
export function firstPairs(
  store: OrderedStore,
  pairsMax: number,
  ...ranges: readonly KeyRange[]
): Coroutine<readonly Pair[]> {
  const reader = store.range(...ranges);
  return withReaders([reader], nextPairs(reader, pairsMax));
}
