/**
 * Journal sequence numbers: no number is assigned twice, whatever happens to the entries, the replica or the cluster.
 */
import {
  CLUSTER_VERSION,
  encodeCommand,
  encodeResponse,
  type JournalPage,
  journalPrefix,
  JOURNALS_MAX,
  type JournalsPage,
  NO_QUOTA,
  versionOf,
  type TxnOperation,
} from '@kvd/store-protocol';
import { encodeBatch, type SnapshotReader } from '@kvd/log-core';
import { BackupWriter, restoreBackup } from '@kvd/recovery';
import { openDirectory } from '@kvd/data-directory';
import { CACHED_JOURNALS_MAX, JournalTable, RESTORE_STEP } from '../../src/journal/journal-table.js';
import { SequenceAllocator } from '../../src/journal/sequence-allocator.js';
import {
  type JournalTimeMark,
  lastAllocatedBy,
  MARKS_MAX,
  withTimeMark,
} from '../../src/journal/time-marks.js';
import { createMemoryState } from '../../src/memory-state.js';
import type { KvState } from '../../src/kv-state.js';
import type { StateSnapshot } from '../../src/snapshot/snapshot.js';
import { SMALL_CACHE } from '../fresh-store.js';
import {
  apply,
  bytes,
  call,
  del,
  delRange,
  flush,
  install,
  kept,
  put,
  readSnapshot,
  run,
  scanAll,
  scratch,
  text,
} from '../helpers.js';
import t, { type Test } from 'tap';

const A = journalPrefix('a');
const B = journalPrefix('b');
const CLUSTER = 'cd'.repeat(16);
const NO_ORIGIN = { session: 0, sequence: 0, lowestUnanswered: 0 };
const OWNER = { owner: '' };
const MEMBER = { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' } as const;

/** Returns a copy of the table as another process would load it. */
function again(table: JournalTable): JournalTable {
  const other = new JournalTable();
  for (const { key, value } of table.takeChanges(1)) if (value !== null) other.load(key, value);
  return other;
}

async function bootstrapped(level = 5): Promise<KvState> {
  const state = createMemoryState(undefined, SMALL_CACHE);
  await raise(state, 0, level);
  return state;
}

async function raise(state: KvState, replaces: number, level: number): Promise<void> {
  const configuration = { clusterId: CLUSTER, alpha: 1, replaces, members: [MEMBER], acceptQuorum: 0, level };
  await apply(state, { type: 'configuration', configuration });
}

const keep = (journal: string, keepEntries = 0, keepMs = 0) =>
  ({ type: 'keep-journal', origin: NO_ORIGIN, journal, keepEntries, keepMs }) as const;

const append = (journal: string, value: string): TxnOperation => ({
  type: 'append',
  journal,
  value: bytes(value),
});

/** Returns the sequence numbers that a transaction of these operations assigns. */
async function numbersOf(state: KvState, ...success: readonly TxnOperation[]): Promise<readonly number[]> {
  const [result] = await run(state, [{ type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] }]);
  if (result?.type !== 'txn') throw new Error(`it was refused: ${JSON.stringify(result)}`);
  return result.results.flatMap((each) => (each.type === 'appended' ? [each.index] : []));
}

function listPage(state: KvState, after = ''): Promise<JournalsPage> {
  return call((done) =>
    state.journals({ type: 'journals', timeoutMs: 1, consistency: 'stale', after }, done),
  );
}

async function journalsOf(state: KvState, after = '') {
  return (await listPage(state, after)).journals;
}

function pageOf(state: KvState, from = 0, limit = 0): Promise<JournalPage> {
  const asked = { type: 'journal', timeoutMs: 1, consistency: 'stale', journal: 'a', from, limit } as const;
  return call<JournalPage>((done) => state.journal(asked, done));
}

const shown = ({ entries }: JournalPage) => entries.map(({ index, value }) => `${index} ${text(value)}`);

t.test('a reloaded table continues with the same numbers and the same hash', async (t) => {
  const table = new JournalTable();
  table.beginSlot(CLUSTER, 1);
  t.equal(table.hash.toString(), '0'.repeat(16), 'an empty one leaves the hash of the state as it is');
  t.same(table.takeChanges(1), [], 'and writes nothing');
  table.recordAllocated(A, 7, OWNER, 0);
  table.recordAllocated(B, 1, { owner: 'me' }, 0);
  table.setRetention(B, { keepEntries: 5, keepMs: 1000 }, OWNER, 50);
  const other = again(table);
  t.equal(other.hash.toString(), table.hash.toString());
  other.beginSlot(CLUSTER, 1);
  t.same([other.lastOf(A), other.lastOf(B), other.lastOf(journalPrefix('new'))], [7, 1, 0]);
  t.same(other.retentionOf(B), { keepEntries: 5, keepMs: 1000 });
});

t.test(
  'a restored cluster starts above all numbers that the old one may have assigned, even for new journals',
  async (t) => {
    const table = new JournalTable();
    table.beginSlot(CLUSTER, 1);
    table.recordAllocated(A, 7, OWNER, 0);
    const restored = again(table);
    restored.beginSlot('ef'.repeat(16), 1);
    t.same(
      [A, B].map((prefix) => restored.lastOf(prefix)),
      [7 + RESTORE_STEP, 7 + RESTORE_STEP],
    );
    restored.recordAllocated(A, 8 + RESTORE_STEP, OWNER, 0);
    const twice = again(restored);
    t.equal(twice.hash.toString(), restored.hash.toString());
    twice.beginSlot('ef'.repeat(16), 1);
    t.equal(twice.lastOf(A), 8 + RESTORE_STEP, 'a restart is no restore');
    twice.beginSlot('01'.repeat(16), 1);
    t.equal(twice.lastOf(A), 8 + 2 * RESTORE_STEP);
  },
);

t.test('a token that creates too many journals leaves room for others', async (t) => {
  const table = new JournalTable();
  const taker = (owner: string) => ({ owner, isReplica: false, clusterVersion: 5 });
  for (let i = 0; i < JOURNALS_MAX; i += 1)
    table.recordAllocated(journalPrefix(`${i}`), 1, { owner: 'greedy' }, 0);
  t.match(table.limits.checkNewName(A, taker('greedy')), { code: 'KVD_OVERLOADED' });
  t.equal(table.limits.checkNewName(A, taker('modest')), null);
  t.ok(table.has(journalPrefix('5')), 'and a journal that has begun goes on');

  table.limits.clusterVersion = versionOf('reusable-names');
  t.equal(
    table.limits.checkNewName(A, taker('greedy')),
    null,
    'after the upgrade, these journals do not count',
  );
  const withQuota = (maxKeys: number) => ({ ...taker('greedy'), quota: { ...NO_QUOTA, maxKeys } });
  t.match(table.limits.checkNewName(A, withQuota(10)), { code: 'KVD_FORBIDDEN' }, 'except against a quota');
  t.equal(table.limits.checkNewName(A, withQuota(JOURNALS_MAX + 1)), null);
  for (let i = 0; i < JOURNALS_MAX; i += 1)
    table.setRetention(journalPrefix(`${i}`), { keepEntries: 1, keepMs: 0 }, OWNER, 0);
  t.match(
    table.limits.checkNewPolicy(taker('greedy')),
    { code: 'KVD_OVERLOADED' },
    'retention policies count',
  );
  table.setRetention(journalPrefix('5'), { keepEntries: 0, keepMs: 0 }, OWNER, 0);
  t.equal(table.limits.checkNewPolicy(taker('greedy')), null, 'until they are removed');
});

t.test('entries are surplus only if neither retention limit covers them', async (t) => {
  const table = new JournalTable();
  table.beginSlot(CLUSTER, 1);
  const surplus = (now: number) => [...table.expiredEntries(now)].map(({ before }) => before);
  table.recordAllocated(A, 100, OWNER, 0);
  t.same(surplus(0), []);
  table.setRetention(A, { keepEntries: 10, keepMs: 0 }, OWNER, 0);
  t.same(surplus(0), [91], 'entries 91 to 100 stay');
  table.setRetention(A, { keepEntries: 10, keepMs: 1600 }, OWNER, 1000);
  t.same(surplus(2599), [], 'the age of what is there counts from now on');
  table.recordAllocated(A, 150, OWNER, 2000);
  t.same(surplus(2600), [101], 'younger ones stay');
  t.same(surplus(3600), [141], 'and so do the last ones');
  table.setRetention(A, { keepEntries: 0, keepMs: 1600 }, OWNER, 4000);
  t.same(surplus(5600), [151], 'without a bound by number all may go');
  table.beginSlot('ef'.repeat(16), 1);
  table.setRetention(A, { keepEntries: 10, keepMs: 0 }, OWNER, 4000);
  table.recordAllocated(A, table.lastOf(A) + 10, OWNER, 6000);
  t.same(surplus(6000), [], 'old entries count as long as there are too few new ones');
  table.recordAllocated(A, table.lastOf(A) + 1, OWNER, 6000);
  t.same(surplus(6000), [table.lastOf(A) - 9]);
});

t.test('a gap in the numbers does not count as entries', async (t) => {
  const table = new JournalTable();
  const taker = { owner: '', isReplica: false, clusterVersion: 5 };
  const surplus = () => [...table.expiredEntries(0)].map(({ before }) => before);
  table.beginSlot(CLUSTER, 1);
  table.recordAllocated(A, 100, OWNER, 0);
  table.setRetention(A, { keepEntries: 1000, keepMs: 0 }, OWNER, 0);
  for (let i = 1; i <= 10; i += 1) table.recordExplicitNumber({ prefix: A, number: 5_000_000 + i }, taker, 0);
  t.same(surplus(), [], 'there are 110 entries');
  const other = again(table);
  t.equal(other.hash.toString(), table.hash.toString());
  for (const each of [table, other]) each.recordAllocated(A, 5_001_001, OWNER, 0);
  t.same([surplus(), [...other.expiredEntries(0)]], [[5_000_002], [{ prefix: A, before: 5_000_002 }]]);
});

t.test('a made-up sequence number in one journal does not affect other journals', async (t) => {
  const table = new JournalTable();
  table.beginSlot(CLUSTER, 1);
  table.recordAllocated(A, 7, OWNER, 0);
  const madeUp = 99_999_999_999_999;
  table.recordExplicitNumber(
    { prefix: B, number: madeUp },
    { owner: '', isReplica: false, clusterVersion: 5 },
    0,
  );
  table.beginSlot('ef'.repeat(16), 1);
  t.same([table.lastOf(A), table.lastOf(B)], [7 + RESTORE_STEP, madeUp + RESTORE_STEP]);
});

t.test('a few marks give entry ages to within a sixteenth of the retention time', async (t) => {
  const keepMs = 1000;
  let marks: readonly JournalTimeMark[] = [];
  for (let now = 0; now < 10_000; now += 7) {
    marks = withTimeMark(marks, { last: now, clusterMs: now }, keepMs);
    if (marks.length > MARKS_MAX) t.fail(`${marks.length} marks`);
    const old = lastAllocatedBy(marks, now - keepMs);
    if (old > Math.max(0, now - keepMs) || (now > 2000 && old < now - keepMs - 70))
      t.fail(`${old} at ${now}`);
  }
  t.same(withTimeMark(marks, { last: 1, clusterMs: 10_000 }, 0), []);
});

async function backupOf(state: KvState): Promise<Buffer> {
  const snapshot = (await call<StateSnapshot | null>((done) =>
    state.openDurable('present', done),
  )) as StateSnapshot;
  const writer = new BackupWriter(snapshot, { version: '', clusterId: CLUSTER, replicaId: 1, wallMs: 0 });
  const parts: Buffer[] = [];
  for (;;) {
    const part = await call<Buffer | null>((done) => writer.next(1000, done));
    if (part === null) return Buffer.concat(parts);
    parts.push(part);
  }
}

async function* pieces(bytes: Buffer): AsyncGenerator<Buffer> {
  yield bytes;
}

async function restored(t: Test, state: KvState, clusterId = 'ef'.repeat(16)): Promise<KvState> {
  const root = scratch(t);
  await restoreBackup(root, pieces(await backupOf(state)), {
    clusterId,
    members: [{ replicaId: 1, address: '127.0.0.1:1', role: 'voter' }],
    revisionStep: 5000,
  });
  const opened = await openDirectory(`${root}/replica-1`, {
    replicaId: 1,
    initialCluster: null,
    reserve: false,
  });
  t.teardown(() => opened.close());
  return kept(opened.state);
}

t.test(
  'numbering continues after a reload, a snapshot install and the deletion of all entries',
  async (t) => {
    const state = await bootstrapped();
    t.same(await numbersOf(state, append('a', 'one'), append('b', 'x'), append('a', 'two')), [1, 1, 2]);
    await run(state, [keep('b', 5), put('key', 'value')]);
    await flush(state);
    const hash = state.contentHash;
    await call<void>((done) => state.reload(done));
    t.equal(state.contentHash, hash);
    const all = [
      { name: 'a', last: 2, keepEntries: 0, keepMs: 0 },
      { name: 'b', last: 1, keepEntries: 5, keepMs: 0 },
    ];
    t.same([await journalsOf(state), await journalsOf(state, 'a')], [all, all.slice(1)]);
    const reader = await call<SnapshotReader>((done) => state.openSnapshot(done));
    const other = await bootstrapped();
    await install(other, await readSnapshot(reader), reader.slot);
    t.same([other.contentHash, await journalsOf(other)], [hash, all]);
    for (const each of [state, other]) {
      await run(each, [delRange('', '')]);
      t.same(await numbersOf(each, append('a', 'three')), [3], 'also after everything was deleted');
    }
    t.equal(other.stateHash, state.stateHash);
  },
);

t.test('after a restore, a conditional append may name the last entry or the new floor', async (t) => {
  const state = await bootstrapped(9);
  await numbersOf(state, append('a', 'one'), append('b', 'one'));
  await flush(state);
  const copy = await restored(t, state);
  const { floor } = copy.model.journals;
  for (const [journal, ifLast] of Object.entries({ a: 1, b: floor, new: 0 })) {
    const operation = { type: 'append', journal, value: bytes('next'), ifLast } as const;
    t.same(await numbersOf(copy, operation), [floor + 1]);
    await t.rejects(numbersOf(copy, operation), /KVD_CONDITION_FALSE/);
  }
});

t.test('a restored cluster never reuses a number, nor one of an earlier restore', async (t) => {
  const state = await bootstrapped(CLUSTER_VERSION);
  await numbersOf(state, append('a', 'one'), append('a', 'two'));
  await flush(state);
  const numbers = [2];
  for (let restores = 0; restores < 2; restores++) {
    const copy = await restored(t, state);
    const next = copy.model.journals.floor + 1;
    t.same(await numbersOf(copy, append('a', 'three'), append('new', '1')), [next, next]);
    t.same(shown(await pageOf(copy, 2)), ['2 two', `${next} three`]);
    t.ok(next > Math.max(...numbers));
    for (let grants = 0; grants < 2; grants++) {
      const [granted] = await run(copy, [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 60_000 }]);
      t.match(granted, { lease: next + grants });
      await run(copy, [{ type: 'lease-revoke', origin: NO_ORIGIN, lease: next + grants }]);
      await flush(copy);
      await call<void>((done) => copy.reload(done));
    }
    numbers.push(next + 1);
  }
});

t.test('a restore with a wrong clock continues after a random step', async (t) => {
  for (const byClock of [-1, 5e13, 1e15]) {
    const table = new JournalTable();
    table.continueIn(CLUSTER, 6e13, 0);
    table.continueIn('ef'.repeat(16), byClock, 0.5);
    t.equal(table.floor, 6e13 + 1.5e12);
  }
});

t.test('a consumer that has read a lost entry is told so, also after a further restore', async (t) => {
  const state = await bootstrapped();
  await numbersOf(state, append('a', 'one'), append('a', 'two'));
  await flush(state);
  const lost = { code: 'KVD_COMPACTED', message: /entry \d+ .* restored or recovered/ };
  const [abandoned = 0] = await numbersOf(await restored(t, state), append('a', 'abandoned'));
  const copy = await restored(t, state);
  await t.rejects(pageOf(copy, 4), lost, 'before the first append');
  t.same(shown(await pageOf(copy, 3)), []);
  const [next] = await numbersOf(copy, append('a', 'new'));
  await flush(copy);
  for (const each of [copy, await restored(t, copy, '12'.repeat(16))]) {
    for (const from of [4, abandoned + 1]) await t.rejects(pageOf(each, from), lost);
    t.same(shown(await pageOf(each, 3)), [`${next} new`], 'one that has read only what was kept goes on');
  }
});

t.test(
  'a journal created after the backup does not restart its numbering in the restored cluster',
  async (t) => {
    const state = await bootstrapped();
    await run(state, [put('key', 'value')]);
    await flush(state);
    const copy = await restored(t, state);
    t.same(await numbersOf(state, append('a', 'one'), append('a', 'two')), [1, 2]);
    await run(copy, [put('key', 'other')]);
    const next = copy.model.journals.floor + 1;
    t.ok(next > RESTORE_STEP);
    t.same(await numbersOf(copy, append('a', 'three'), append('b', 'x')), [next, next]);
    const first = (slot: number): number => {
      const table = new JournalTable();
      table.beginSlot(CLUSTER, 1);
      table.beginSlot(CLUSTER, slot);
      return table.lastOf(A) + 1;
    };
    t.equal(first(RESTORE_STEP - 1), 1);
    for (const slot of [1, RESTORE_STEP - 1, 2 * RESTORE_STEP - 1])
      t.ok(first(slot + RESTORE_STEP) - first(slot + 1000) > 0.99 * RESTORE_STEP, `a backup of slot ${slot}`);
  },
);

t.test('numbering continues above entries that were written directly by key', async (t) => {
  const state = await bootstrapped();
  const key = (index: number): string => `kvd/journal/a/${String(index).padStart(16, '0')}`;
  await run(state, [put(key(7), 'loaded'), put('kvd/journal/a/8', 'no entry')]);
  t.same(await numbersOf(state, append('a', 'next')), [8]);
  await numbersOf(state, { type: 'put', key: bytes(key(20)), value: bytes('loaded'), lease: 0 });
  await run(state, [put(key(3), 'an earlier one')]);
  t.same(await numbersOf(state, append('a', 'next')), [21]);
  await run(state, [put('kvd/journal/a/9007199254740991', 'leaves no room')]);
  t.same(await numbersOf(state, append('a', 'next')), [22]);
});

t.test('an appended entry never overwrites an existing entry that the table does not track', async (t) => {
  const state = await bootstrapped(4);
  const key = (index: number): string => `kvd/journal/a/${String(index).padStart(16, '0')}`;
  for (let index = 1; index <= 100; index += 1) await run(state, [put(key(index), 'loaded')]);
  await raise(state, 1, 5);
  t.same(await numbersOf(state, append('a', 'next'), append('a', 'next'), append('b', 'x')), [101, 102, 1]);
  await run(state, [delRange('', '')]);
  t.same(await numbersOf(state, append('a', 'next')), [103]);
  const numbers = new SequenceAllocator(new JournalTable(), {
    owner: '',
    isReplica: false,
    clusterVersion: 5,
  });
  t.match(
    numbers.next(A, () => false),
    { code: 'KVD_BAD_REQUEST' },
    'or is refused',
  );
});

t.test('keys that are invalid for a journal or queue do not create one', async (t) => {
  const state = await bootstrapped();
  const names = ['a'.repeat(257), 'ä'.repeat(129), 'a\nb', 'ä'.repeat(128)];
  for (const name of names) await run(state, [put(`kvd/journal/${name}/${'1'.padStart(16, '0')}`, 'x')]);
  await run(state, [put(`kvd/journal/a/ready/${'1'.padStart(16, '0')}`, 'x')]);
  t.same(
    (await journalsOf(state)).map(({ name }) => name),
    ['ä'.repeat(128)],
  );
  const page = await listPage(state);
  t.doesNotThrow(() => encodeResponse(1, page), 'and the list can be sent');
});

t.test(
  'job numbering continues above jobs that were written directly by key, including delayed ones',
  async (t) => {
    const state = await bootstrapped();
    const place = (number: number): string => String(number).padStart(16, '0');
    const enqueue = { type: 'enqueue', queue: 'q', data: bytes('1'), id: '', delayMs: 0 } as const;
    const number = async (): Promise<string | undefined> => {
      await numbersOf(state, { ...enqueue, attempts: 1, backoffMs: 1 });
      const entries = await scanAll(state, {
        from: bytes('kvd/queue/q/ready/'),
        to: bytes('kvd/queue/q/ready0'),
      });
      return entries.map((each) => text(each.key)).at(-1);
    };
    await run(state, [put(`kvd/queue/q/later/${place(1_000)}-${place(7)}`, 'loaded')]);
    t.equal(await number(), `kvd/queue/q/ready/${place(8)}`);
    await run(state, [put(`kvd/queue/q/ready/${place(20)}`, 'loaded')]);
    t.equal(await number(), `kvd/queue/q/ready/${place(21)}`);
  },
);

t.test('a rejected transaction consumes no number', async (t) => {
  const state = await bootstrapped();
  await run(state, [put('text', 'no number')]);
  const add: TxnOperation = { type: 'add', key: bytes('text'), delta: 1n };
  await t.rejects(numbersOf(state, append('a', 'one'), add), /KVD_NOT_AN_INTEGER/);
  t.same(await numbersOf(state, append('a', 'one')), [1]);
});

t.test('pages list the entries in order, with their principal and time', async (t) => {
  const state = await bootstrapped();
  t.same(await pageOf(state), { type: 'journal', entries: [], last: 0, more: false, revision: 0 });
  for (let i = 1; i <= 700; i += 1) {
    if (i % 7 === 0) await run(state, [put(`other ${i}`, 'x')]);
    const command = {
      type: 'txn',
      origin: NO_ORIGIN,
      compares: [],
      success: [append('a', `${i}`)],
      failure: [],
    } as const;
    await run(state, [{ type: 'noted', principal: `p${i}`, reason: '', command: encodeCommand(command) }]);
    if (i % 100 === 0) await flush(state);
  }
  const page = await pageOf(state, 350, 200);
  t.same(
    page.entries.map(({ index, value, principal }) => `${index} ${text(value)} ${principal}`),
    Array.from({ length: 200 }, (_, i) => `${350 + i} ${350 + i} p${350 + i}`),
  );
  t.match(page, { last: 700, more: true, revision: state.revision });
  await run(state, [
    { type: 'compact', revision: page.entries[0]?.index ?? 0 },
    put('kvd/journal/a/x', 'by hand'),
  ]);
  t.same((await pageOf(state, 1, 1)).entries[0], { index: 1, value: bytes('1'), wallMs: 0, principal: '' });
  await run(state, [del(`kvd/journal/a/${'355'.padStart(16, '0')}`)]);
  t.same(shown(await pageOf(state, 355, 1)), ['356 356'], 'one that somebody deleted is left out');
  await run(state, [delRange('kvd/journal/a/', `kvd/journal/a/${'400'.padStart(16, '0')}`)]);
  await t.rejects(pageOf(state, 399), { code: 'KVD_COMPACTED', message: /entry 399 .* the oldest is 400/ });
  t.same(shown(await pageOf(state, 0, 1)), ['400 400']);
  await run(state, [delRange('kvd/journal/a/', 'kvd/journal/a0')]);
  t.match(await pageOf(state), { entries: [], last: 700 });
  await t.rejects(pageOf(state, 700), { code: 'KVD_COMPACTED' });
  t.match(await pageOf(state, 701), { entries: [], last: 700, more: false });
});

async function snapshotCopyOf(state: KvState): Promise<KvState> {
  const copy = createMemoryState();
  const snapshot = await call<SnapshotReader>((done) => state.openSnapshot(done));
  await install(copy, await readSnapshot(snapshot, 100_000), state.appliedThrough);
  return copy;
}

t.test(
  'entries keep their time and author through compaction, a reload, a snapshot and a backup',
  async (t) => {
    const state = await bootstrapped(versionOf('journal-metadata'));
    const expected = [
      { value: '', principal: '' },
      { value: 'small', principal: 'ä'.repeat(128) },
      { value: 'large'.repeat(1_000), principal: 'ann' },
    ].map((entry, i) => ({ ...entry, index: i + 1, wallMs: 1_800_000_000_000 + i }));
    for (const { value, principal, wallMs } of expected) {
      const command = encodeCommand({
        type: 'txn',
        origin: NO_ORIGIN,
        compares: [],
        success: [append('a', value)],
        failure: [],
      });
      const commands = [encodeCommand({ type: 'noted', principal, reason: '', command })];
      const ballot = { counter: 1, replicaId: 1 };
      await apply(state, { type: 'batch', bytes: encodeBatch({ ballot, clusterMs: 0, wallMs, commands }) });
    }
    await run(state, [{ type: 'compact', revision: state.revision }]);
    await flush(state);
    await call<void>((done) => state.reload(done));
    for (const each of [state, await snapshotCopyOf(state), await restored(t, state)]) {
      t.same(
        (await pageOf(each)).entries.map((entry) => ({ ...entry, value: text(entry.value) })),
        expected,
      );
      t.strictSame(
        (await scanAll(each)).map(({ value, lease, leaseId, expiresMs }) => [
          text(value),
          lease,
          leaseId,
          expiresMs,
        ]),
        expected.map(({ value }) => [value, 0, undefined, undefined]),
        'as keys, they have only their values',
      );
    }
    await run(state, [put(`${A}0000000000000003`, 'forged')]);
    t.equal(
      (await pageOf(state, 3)).entries[0]?.principal,
      '',
      'an overwritten entry loses its former author',
    );
  },
);

t.test('emptied journals that do not fit in memory are listed, and never repeat an index', async (t) => {
  const state = await bootstrapped(versionOf('reusable-names'));
  const names = Array.from({ length: CACHED_JOURNALS_MAX + 2_000 }, (_, i) => `j${100_000 + i}`);
  for (let i = 0; i < names.length; i += 1_000) {
    await numbersOf(state, ...names.slice(i, i + 1_000).map((name) => append(name, '')));
    await run(state, [delRange('kvd/', 'kvd0')]);
    await flush(state);
  }
  t.equal(state.model.journals.journals.size, CACHED_JOURNALS_MAX);
  const copy = await snapshotCopyOf(state);
  const appends = ['j100000', 'j111999', 'j111999', 'new'].map((name) => append(name, ''));
  for (const each of [state, copy]) {
    t.same(await numbersOf(each, ...appends), [2, 2, 3, 1]);
    const listed: string[] = [];
    for (let more = true; more;) {
      const page = await listPage(each, listed.at(-1));
      listed.push(...page.journals.map(({ name }) => name));
      more = page.more;
    }
    t.ok(listed.join() === [...names, 'new'].join());
  }
  t.equal(copy.contentHash, state.contentHash);
  await flush(state);
  const [afterRestore = 0] = await numbersOf(await restored(t, state), append('j111999', ''));
  t.ok(afterRestore > RESTORE_STEP);
});
