/**
 * Historical reads, scans and events, compared with a model that retains everything, across flushes, reloads, snapshots
 * and compaction.
 */
import type { Command } from '@kvd/store-protocol';
import type { Value } from '@kvd/paxos';
import { test } from 'tap';
import { KvState } from '../../src/kv-state.js';
import type { KvStateOptions } from '../../src/kv-state-options.js';
import { freshState } from '../../src/persistence/state-loader.js';
import { KINDS, freshStore, one, SMALL_CACHE, smallState } from '../fresh-store.js';
import {
  apply,
  batch,
  bytes,
  call,
  del,
  delRange,
  flush,
  install,
  put,
  randomFrom,
  readSnapshot,
  run,
  scanPage,
  text,
} from '../helpers.js';
import { scaled } from '../../../../../test/support/scale.js';
import assert from 'node:assert/strict';
import { testSeed } from '../../../../../test/support/random.js';
import {
  countRecords,
  getAt,
  history,
  historyBack,
  INITIAL_CONFIGURATION,
  lines,
  OPTIONS,
  putOp,
  txn,
} from './history-fixture.js';

/** Reorders lines that arrived newest revision first. Lines within a revision are already in order. */
function oldestFirst(back: readonly string[]): string[] {
  const groups: string[][] = [];
  for (const each of back) {
    const last = groups.at(-1);
    if (last?.[0]?.split(' ')[0] === each.split(' ')[0]) last?.push(each);
    else groups.push([each]);
  }
  return groups.reverse().flat();
}

for (const kind of KINDS) {
  test(`fuzzed historical reads agree with a model that retains everything, on ${kind}`, async (t) => {
    const seed = testSeed(20_26);
    t.comment(`KVD_TEST_SEED=${seed}`);
    const random = randomFrom(seed);
    const pick = (n: number): number => Math.floor(random() * n);
    // Names with zero bytes, and names that are prefixes of one another, to test the order of encoded keys.
    const names = Array.from(
      { length: 40 },
      (_, i) => ['a', 'a\0', 'kvd/', 'ab', 'kvd/a\0', 'kve', 'b\xff'][i % 7] + `${i % 8}`,
    );
    const key = (): string => names[pick(names.length)] ?? 'a';
    // The first versions are written in the layout of older directories, so a reload finds both layouts.
    const options: { -readonly [K in keyof KvStateOptions]: KvStateOptions[K] } = {
      ...OPTIONS,
      versionLayout: 'one-order',
    };
    let state = new KvState(await freshStore(t, kind), freshState(), options);
    const witness = smallState();
    /** The whole state after every revision. */
    const states: Map<string, string>[] = [new Map()];
    const events: string[] = [];
    const log: Value[] = [];
    /** The compact revisions of all keys and of the system keyspace. */
    let [compacted, programs] = [0, 0];
    const compactedIn = (from: string, to: string): number =>
      from < 'kvd0' && (to === '' || to > 'kvd/') ? Math.max(compacted, programs) : compacted;
    /** A revision at which these keys can be read. In a scan, revision 0 means the current revision. */
    const pastOf = (from: string, to: string): number => {
      const oldest = compactedIn(from, to);
      return Math.max(Math.min(1, states.length - 1), oldest + pick(states.length - oldest));
    };
    for (const each of [state, witness]) await apply(each, INITIAL_CONFIGURATION);
    log.push(INITIAL_CONFIGURATION);

    const change = (changes: ReadonlyMap<string, string | null>): void => {
      const before = states.at(-1) ?? new Map();
      const after = new Map(before);
      const lived = [...changes].filter(([name, value]) => value !== null || before.has(name));
      if (lived.length === 0) return;
      for (const [name, value] of lived) {
        events.push(`${states.length} ${name} ${value ?? '-'} ${before.get(name) ?? '-'}`);
        if (value === null) after.delete(name);
        else after.set(name, value);
      }
      states.push(after);
    };

    // Both stores get the same steps. Only the store differs, so LevelDB, which is slower, stops earlier.
    const steps = scaled(kind === 'LevelDB' ? 80 : 160, 300);
    const unseen = new Set(['one-order', 'spans', 'compact', 'compact-programs', 'install']);
    // The run continues until all of these have happened, and ends with a step that checks the historical reads.
    for (let step = 0; step < steps || unseen.size > 0 || step % 10 !== 1; step += 1) {
      const commands: Command[] = [];
      for (let i = pick(6); i >= 0; i -= 1) {
        const dice = pick(10);
        const present = states.at(-1) ?? new Map<string, string>();
        if (dice === 0) {
          const [from = '', to = ''] = [key(), key()].sort();
          commands.push(delRange(from, to));
          // A range deletion spares the system keyspace, unless it lies inside it.
          const isSpared = (name: string): boolean =>
            name.startsWith('kvd/') && !(from >= 'kvd/' && to <= 'kvd0');
          const gone = [...present.keys()]
            .filter((name) => name >= from && name < to && !isSpared(name))
            .sort();
          change(new Map(gone.map((name) => [name, null])));
        } else if (dice < 3) {
          const name = key();
          commands.push(del(name));
          change(new Map([[name, null]]));
        } else if (dice < 6) {
          const name = key();
          const value = `v${pick(1e6)}`;
          commands.push(put(name, value));
          change(new Map([[name, value]]));
        } else {
          // Moves two keys if a third one exists, else deletes one of them.
          const [a, b, c] = [key(), key(), key()];
          if (a === b) continue;
          const value = `t${pick(1e6)}`;
          commands.push(
            txn(
              [{ key: bytes(c), target: 'exists', exists: true }],
              [putOp(a, value), putOp(b, value)],
              [{ type: 'delete', key: bytes(a) }],
            ),
          );
          change(
            present.has(c)
              ? new Map([
                  [a, value],
                  [b, value],
                ])
              : new Map([[a, null]]),
          ); // prettier-ignore
        }
      }
      const value = batch(commands, step);
      log.push(value);
      assert.deepEqual(
        await apply(state, value),
        await apply(witness, value),
        `results of slot ${log.length}`,
      );
      const what = pick(12);
      if (what < 4) await flush(state);
      else if (what === 4) state.captureSnapshot();
      else if (what === 5) {
        if (step > 30 && !unseen.has('one-order')) options.versionLayout = 'spans';
        unseen.delete(options.versionLayout);
        await call<void>((done) => state.reload(done));
        for (let slot = state.appliedThrough; slot < log.length; slot += 1)
          await apply(state, log[slot] ?? { type: 'noop' });
      } else if (what === 6 && (unseen.has('compact-programs') || pick(3) === 0)) {
        const revision = pick(states.length);
        const types = ['compact', 'compact-programs'] as const;
        const type = types.find((each) => unseen.has(each)) ?? types[pick(2)] ?? 'compact';
        if (type === 'compact') compacted = Math.max(compacted, revision);
        else programs = Math.max(programs, revision);
        unseen.delete(type);
        const compact = batch([{ type, revision }], step);
        log.push(compact);
        assert.deepEqual(await apply(state, compact), [{ type: 'done' }]);
        await apply(witness, compact);
      } else if (what === 7 && (unseen.has('install') || pick(4) === 0)) {
        // Another replica installs the snapshot, and the test continues with it.
        const reader = await call<Parameters<Parameters<KvState['openFlushed']>[1]>[1]>((done) =>
          state.openFlushed('all', done),
        );
        const other = new KvState(await freshStore(t, kind), freshState(), options);
        await install(other, await readSnapshot(reader), reader.slot);
        state = other;
        unseen.delete('install');
      }
      assert.equal(state.stateHash, witness.stateHash);
      if (step % 10 !== 0) continue;

      if (states.length === 1) continue;
      const name = key();
      const known = pastOf(name, `${name}\0`);
      assert.equal(
        await getAt(state, name, known),
        states[known]?.get(name) ?? null,
        `${name} after revision ${known}`,
      );
      const [from = '', to = ''] = [key(), key()].sort();
      const past = pastOf(from, to);
      const then = states[past] ?? new Map<string, string>();
      const reverse = pick(2) === 0;
      const wanted = [...then]
        .filter(([found]) => found >= from && found < to)
        .sort(([a], [b]) => (a < b ? -1 : 1));
      if (reverse) wanted.reverse();
      const found: string[][] = [];
      // A filtered search, which may omit entries that do not contain this digit.
      const digit = String(pick(10));
      const inKeys = pick(2) === 0;
      const hasDigit = ([name = '', value = '']: readonly string[]): boolean =>
        value.includes(digit) || (inKeys && name.includes(digit));
      const matches = (record: Uint8Array, start: number): boolean =>
        text(record.subarray(start)).includes(digit);
      const search = pick(2) === 0 ? {} : { prefilter: { inKeys, inValues: true, matches } };
      let range: { from: Uint8Array; to: Uint8Array } | null = { from: bytes(from), to: bytes(to) };
      while (range !== null) {
        const page = await scanPage(state, {
          ...range,
          ...search,
          reverse,
          revision: past,
          limit: 1 + pick(4),
        });
        assert.equal(page.revision, past);
        for (const entry of page.entries) found.push([text(entry.key), text(entry.value)]);
        if (page.next === null) range = null;
        else range = reverse ? { ...range, to: page.next } : { ...range, from: page.next };
        // Changes between two pages must not be visible.
        if (pick(4) === 0) await flush(state);
      }
      const isSearch = 'prefilter' in search;
      assert.deepEqual(
        isSearch ? found.filter(hasDigit) : found,
        isSearch ? wanted.filter(hasDigit) : wanted,
        `${isSearch ? `search for ${digit}` : 'scan'} from ${from} to ${to} after revision ${past}`,
      );
      const gone = compactedIn(from, to);
      const since = gone + 1 + pick(states.length - gone);
      assert.deepEqual(
        lines(await history(state, from, to, since)),
        events.filter((event) => {
          const [revision, changed = ''] = event.split(' ');
          return Number(revision) >= since && changed >= from && changed < to;
        }),
        `events from revision ${since} on`,
      );
      for (const [first, end] of [
        [from, to],
        [name, `${name}\0`],
        ['', ''],
      ] as const) {
        const back = lines(await historyBack(state, first, end, pick(4)));
        const isWanted = ([revision, changed = '']: string[]): boolean =>
          Number(revision) > compactedIn(first, end) && changed >= first && (end === '' || changed < end);
        const expected = events.filter((event) => isWanted(event.split(' ')));
        assert.deepEqual(oldestFirst(back), expected, `events of ${first} to ${end} backwards`);
      }
      const ofName = compactedIn(name, `${name}\0`);
      if (ofName > 0) await assert.rejects(getAt(state, name, ofName - 1), { code: 'KVD_COMPACTED' });
      const ofAll = compactedIn('', '');
      if (ofAll > 0) {
        await assert.rejects(scanPage(state, { revision: ofAll - 1 || states.length }), {
          code: ofAll === 1 ? 'KVD_FUTURE_REVISION' : 'KVD_COMPACTED',
        });
        await assert.rejects(history(state, '', '', ofAll), { code: 'KVD_COMPACTED' });
      }
      await assert.rejects(getAt(state, name, states.length), { code: 'KVD_FUTURE_REVISION' });
    }
    // The first flush may only store a snapshot that an earlier step has captured.
    await flush(state);
    await flush(state);
    await call<void>((done) => state.scrub(done));
    await call<void>((done) => state.reload(done));
    t.equal(state.stateHash, witness.stateHash);
    t.equal(state.contentHash, witness.contentHash);
  });

  test(`compaction leaves only the necessary records on disk, on ${kind}`, async (t) => {
    const store = await freshStore(t, kind);
    const state = new KvState(store, freshState(), SMALL_CACHE);
    for (let i = 0; i < 50; i += 1) {
      await run(
        state,
        Array.from({ length: 20 }, (_, k) => put(`k${k}`, `${i}`)),
      );
      await flush(state);
    }
    const records = (): Promise<number> => countRecords(store);
    const before = await records();
    await one(state, { type: 'compact', revision: state.revision });
    await flush(state);
    // Compaction runs in the background, so wait until the record count on disk shows that it is complete.
    while ((await records()) > 20 + 1) await flush(state);
    t.ok(before > 1000, `${before} records before`);
    t.equal(await getAt(state, 'k3', state.revision), '49');
    await call<void>((done) => state.scrub(done));
    await call<void>((done) => state.reload(done));
    t.equal(await getAt(state, 'k3', state.revision), '49');
    t.same(lines(await history(state, '', '', state.revision + 1)), []);
  });
}
