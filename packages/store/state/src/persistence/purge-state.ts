/** Works out where the state's databases may have stored erased values, and purges them there (ERASURE.md). */
import type { Erasure } from '@kvd/store-protocol';
import {
  asPromise,
  firstRangeFrom,
  type KeyRange,
  normalizeRanges,
  type Pair,
  run,
  StoreError,
} from '@kvd/storage';
import { diskRangesOfErasures } from '../erasure/disk-ranges.js';
import type { KvState } from '../kv-state.js';
import { payloadsRange } from '../result-store/result-records.js';
import { firstPairs } from './read-coroutines.js';
import {
  ALL_VALUES,
  GENERATION_MAX,
  generationOf,
  generationPrefix,
  generationRanges,
  keyOfValue,
  KIND_IDEMPOTENCY,
  KIND_KEY,
  KIND_RESULT,
  KIND_SESSION,
  kindRange,
} from './state-records.js';

/**
 * Removes from the files the bytes of the deleted records of the erased keys, of outdated stored results, and of other
 * generations. The erasures must have been vacuumed.
 * @throws StoreError; the purge can be repeated
 */
export async function purgeState(state: KvState, erasures: readonly Erasure[]): Promise<void> {
  const { store, model } = state;
  const { generation } = state.diskHead;
  const { records, versions } = diskRangesOfErasures(model.spans, state.diskHead, erasures);
  const storedResults = [
    kindRange(generation, KIND_IDEMPOTENCY, KIND_IDEMPOTENCY),
    payloadsRange(generation),
    kindRange(generation, KIND_SESSION, KIND_RESULT),
  ];
  const otherGenerations = [
    ...generationRanges(0, generation - 1),
    ...generationRanges(generation + 1, GENERATION_MAX),
  ];
  const keyPrefix = Buffer.concat([generationPrefix(generation), Buffer.of(KIND_KEY)]);
  const isErasedValue = (diskKey: Buffer): boolean => {
    if (generationOf(diskKey) !== generation) return false;
    const key = Buffer.concat([keyPrefix, keyOfValue(diskKey)]);
    const range = records[firstRangeFrom(records, key)];
    return range !== undefined && range.gte.compare(key) <= 0;
  };

  await assertOnlyGeneration(state, otherGenerations);
  // Values are sorted by revision, and the history may have forgotten at which revisions a key was written.
  const deletedKeys = { range: ALL_VALUES, matches: isErasedValue };
  const ranges = [...records, ...versions, ...storedResults, ...otherGenerations];
  await asPromise<void>((done) => store.purge({ ranges, deletedKeys }, done));
  await assertOnlyGeneration(state, otherGenerations);
}

/** Another generation has not been vacuumed. It is either being installed or being deleted, so it will not last. */
async function assertOnlyGeneration(
  { store }: KvState,
  otherGenerations: readonly KeyRange[],
): Promise<void> {
  // The store expects ranges of records before ranges of values.
  const ranges = normalizeRanges(otherGenerations);
  const pairs = await asPromise<readonly Pair[]>((done) => run(store, firstPairs(store, 1, ...ranges), done));
  if (pairs.length > 0)
    throw new StoreError(
      'io',
      'a snapshot is being installed, or the state that it replaced is being deleted',
    );
}
