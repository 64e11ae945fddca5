/** Compares every read of the history with a simple model, under random erasures, flushes, compactions and crashes. */
import type { Command, Entry, HistoryPage, HistoryPosition, KvEvent } from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { ErasureIndex } from '../../src/erasure/erasure-index.js';
import type { KeyChange } from '../../src/history/key-changes.js';
import { isInRange } from '../../src/kv/key-range.js';
import type { KeysHash } from '../../src/kv/keys-hash.js';
import type { KvState } from '../../src/kv-state.js';
import { one } from '../fresh-store.js';
import {
  bytes,
  call,
  del,
  flush,
  install,
  put,
  randomFrom,
  readSnapshot,
  scanAll,
  scanPage,
  text,
} from '../helpers.js';
import { erasableState, eraseKey, erasePrefix, vacuumed } from './erasure-fixture.js';
import assert from 'node:assert/strict';

const KEYS = ['a', 'a\0', 'a/1', 'a/2', 'a/3', 'a/30', 'b', 'b/1', 'b/2', 'c'];
const PREFIXES = ['a', 'a/', 'a/3', 'b/', 'z'];
const RANGES = [
  { from: '', to: '' },
  { from: 'a/', to: 'a0' },
  { from: 'b', to: 'b\0' },
];

/** One revision. A null value is a deletion. */
interface ModelRevision {
  readonly changes: readonly (readonly [key: string, value: string | null])[];
  readonly erases?: (key: string) => boolean;
}

class Model {
  /** The element at index i is revision i + 1. */
  readonly revisions: ModelRevision[] = [];

  /** The key's value as of a revision. Null if it had none, or if that is erased. */
  valueAt(key: string, revision: number): string | null {
    if (this.revisions.slice(revision).some(({ erases }) => erases?.(key))) return null;
    const changes = this.revisions.slice(0, revision).flatMap((each) => each.changes);
    return changes.findLast(([changed]) => changed === key)?.[1] ?? null;
  }

  delete(isDeleted: (key: string) => boolean, isErasure: boolean): void {
    const keys = KEYS.filter((key) => isDeleted(key) && this.valueAt(key, this.revisions.length) !== null);
    const changes = keys.map((key) => [key, null] as const);
    if (isErasure) this.revisions.push({ changes, erases: isDeleted });
    else if (changes.length > 0) this.revisions.push({ changes });
  }

  /** The visible events of a revision, as `eventText()` describes them. */
  eventsOf(revision: number, range: (typeof RANGES)[number]): string[] {
    return (this.revisions[revision - 1] as ModelRevision).changes
      .filter(
        ([key, value]) => isInRange(key, range) && (value === null || this.valueAt(key, revision) !== null),
      )
      .map(([key, value]) => `${revision} ${key}=${value} was ${this.valueAt(key, revision - 1)}`);
  }

  /** The values that no file may contain once they are vacuumed. */
  erasedValues(): string[] {
    return this.revisions.flatMap(({ changes }, i) =>
      changes.flatMap(([key, value]) => (value !== null && this.valueAt(key, i + 1) === null ? value : [])),
    );
  }
}

const valueText = (entry: Entry | null): string | null => entry && text(entry.value);

function eventText(revision: number, event: KvEvent): string {
  const [key, value] = event.type === 'put' ? [event.entry.key, valueText(event.entry)] : [event.key, null];
  return `${revision} ${text(key)}=${value} was ${valueText(event.previous)}`;
}

async function allPages(read: (position: HistoryPosition) => Promise<HistoryPage>): Promise<string[][]> {
  const revisions: string[][] = [];
  for (let position: HistoryPosition | null = { revision: 0, index: 0 }; position !== null;) {
    const page: HistoryPage = await read(position);
    assert.notDeepEqual(page.next, position, 'a page advances');
    for (const { revision, events } of page.revisions)
      revisions.push(events.map((each) => eventText(revision, each)));
    position = page.next;
  }
  return revisions;
}

async function checkReads(state: KvState, model: Model, revision: number): Promise<void> {
  for (const key of KEYS) {
    const request = { type: 'get', key: bytes(key), revision, timeoutMs: 0, consistency: 'stale' } as const;
    const entry = await call<Entry | null>((done) => state.getAt(request, done));
    assert.equal(valueText(entry), model.valueAt(key, revision));
  }
  for (const range of RANGES) {
    const bounds = { from: bytes(range.from), to: bytes(range.to) };
    const values = KEYS.filter((key) => isInRange(key, range)).flatMap(
      (key) => model.valueAt(key, revision) ?? [],
    );
    assert.deepEqual((await scanAll(state, { ...bounds, revision, limit: 3 })).map(valueText), values);
    assert.equal((await scanPage(state, { ...bounds, revision, countOnly: true })).count, values.length);

    const events = model.revisions
      .map((_, i) => (i < state.compactRevision ? [] : model.eventsOf(i + 1, range)))
      .filter(({ length }) => length > 0);
    const query = { ...bounds, limit: 5, previous: true };
    assert.deepEqual(
      await allPages((start) => call((done) => state.history({ ...query, start }, done))),
      events,
    );
    const backward = await allPages((before) =>
      call((done) => state.historyBack({ ...query, before }, done)),
    );
    assert.deepEqual(backward.reverse(), events);

    const changes = await call<readonly KeyChange[] | null>((done) =>
      state.keyChangesAt({ ...bounds, revision }, done),
    );
    if (changes === null) continue;
    const hadPrevious = model.eventsOf(revision, range).map((event) => !event.endsWith('was null'));
    assert.deepEqual(
      changes.map((change) => change.hadPrevious),
      hadPrevious,
    );
  }
}

const hashAt = (state: KvState, revision: number): Promise<KeysHash> =>
  call((done) => state.hashKeys({ revision, isWanted: () => true }, done));

async function runSeed(seed: number): Promise<void> {
  const random = randomFrom(seed);
  const between = (low: number, high: number): number => low + Math.floor(random() * (high - low + 1));
  const pick = <T>(items: readonly T[]): T => items[between(0, items.length - 1)] as T;
  const options = {
    outOfLineBytes: 16,
    bulkDeleteKeysMin: 3,
    spanRevisions: 16,
    initialScanEvents: 2,
    versionLayout: seed % 3 === 0 ? 'one-order' : 'spans',
  } as const;
  let { state, diskText } = await erasableState(options);
  await flush(state);
  const model = new Model();
  const nextCommand = (step: number): Command => {
    const key = pick(KEYS);
    const prefix = pick(PREFIXES);
    const choice = random();
    if (choice < 0.7) {
      const value = `<marker ${step}>${random() < 0.5 ? ' out of line' : ''}`;
      model.revisions.push({ changes: [[key, value]] });
      return put(key, value);
    }
    if (choice < 0.9) {
      model.delete((each) => each === key, choice >= 0.8);
      return choice >= 0.8 ? eraseKey(key) : del(key);
    }
    model.delete((each) => each.startsWith(prefix), true);
    return erasePrefix(prefix);
  };
  const assertNoMarker = (content: string): void =>
    assert.deepEqual(
      model.erasedValues().filter((value) => content.includes(value)),
      [],
    );

  for (let step = 0; step < 120; step += 1) {
    // The command may be applied between the two steps of a flush.
    const isFlushed = random() < 0.2;
    if (isFlushed) state.captureSnapshot();
    await one(state, nextCommand(step));
    assert.equal(state.revision, model.revisions.length);
    if (isFlushed) await call<void>((done) => state.persistSnapshot(done));
    const choice = random();
    if (choice < 0.04) {
      await one(state, { type: 'compact', revision: Math.max(0, state.revision - between(0, 40)) });
    } else if (choice < 0.09) {
      // A crash, which may interrupt the vacuum.
      await call<void>((done) => state.reload(done));
      model.revisions.length = state.revision;
    } else if (choice < 0.12) {
      const opened = call<SnapshotReader>((done) => state.openSnapshot(done));
      await flush(state);
      const reader = await opened;
      const chunks = await readSnapshot(reader);
      assertNoMarker(Buffer.concat(chunks).toString('latin1'));
      const source = state;
      ({ state, diskText } = await erasableState(options));
      await install(state, chunks, reader.slot);
      model.revisions.length = state.revision;
      if (state.revision === source.revision && state.compactRevision < state.revision) {
        const revision = between(Math.max(source.compactRevision, 1), state.revision);
        assert.equal((await hashAt(state, revision)).hash, (await hashAt(source, revision)).hash);
      }
    }
    if (state.revision > 0 && random() < 0.3)
      await checkReads(state, model, between(Math.max(state.compactRevision, 1), state.revision));
  }
  await flush(state);
  await vacuumed(state);
  assertNoMarker(await diskText());
  await checkReads(state, model, Math.max(state.compactRevision, 1));
  await one(state, { type: 'compact', revision: state.revision });
  await flush(state);
  // This waits for the first page of the compaction, and fails if that found a version missing.
  await flush(state);
  await call<void>((done) => state.scrub(done));
}

test('no read returns an erased version, and the vacuum leaves none on disk', async (t) => {
  for (let seed = 1; seed <= 12; seed += 1) await t.resolves(runSeed(seed), `seed ${seed}`);
});

test('the index finds the latest erasure among thousands of overlapping ranges', async (t) => {
  const random = randomFrom(1);
  const keyOf = (n: number): string => String(n).padStart(5, '0');
  const index = new ErasureIndex();
  const expected = Array.from({ length: 20_000 }, () => 0);
  for (let revision = 1; revision <= 5_000; revision += 1) {
    const from = Math.floor(random() * expected.length);
    const to = from + 1 + Math.floor(random() * (revision % 500 === 0 ? 3_000 : 3));
    const isUnbounded = revision === 100;
    index.add({ from: keyOf(from), to: isUnbounded ? '' : keyOf(to) }, revision);
    expected.fill(revision, from, isUnbounded ? undefined : to);
  }
  t.equal(
    expected.findIndex((revision, n) => index.at(keyOf(n)) !== revision),
    -1,
  );
  const starts = Array.from({ length: 60 }, (_, i) => i * 311);
  t.same(
    starts.map((from) => index.latestIn({ from: keyOf(from), to: keyOf(from + 700) })),
    starts.map((from) => Math.max(...expected.slice(from, from + 700))),
  );
});
