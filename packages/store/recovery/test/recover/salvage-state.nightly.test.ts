/**
 * Salvage: the only remaining state is corrupt, and its log is truncated. Compares the result of recovery with the
 * original data.
 */
import type { Configuration } from '@kvd/paxos';
import {
  type Command,
  encodeCommand,
  type JournalPage,
  CLUSTER_VERSION,
  tokenIdOf,
} from '@kvd/store-protocol';
import { closeSync, cpSync, openSync, readdirSync, readFileSync, truncateSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { KIND_VERSION, type KvState, RESTORE_STEP, STATE_HEAD_KEY, stateKey } from '@kvd/state';
import { LevelStore, numberKey, type Pair } from '@kvd/storage';
import { levelDbOptions, openDirectory } from '@kvd/data-directory';
import { openRecovery, type Recovery } from '../../src/recover/recovery.js';
import {
  apply,
  BALLOT,
  batch,
  bytes,
  call,
  del,
  flush,
  kept,
  keyed,
  put,
  randomFrom,
  run,
  scanAll,
  scratch,
  text,
} from '../../../state/test/helpers.js';

const KEYS = 300;
const CLUSTER = 'c'.repeat(32);
const NO_ORIGIN = { session: 0, sequence: 0, lowestUnanswered: 0 };
const MEMBER = { replicaId: 1, address: '127.0.0.1:1', role: 'voter' } as const;

interface Written {
  readonly directory: string;
  /** The original content, by key. */
  readonly truth: ReadonlyMap<string, string>;
}

/** A unique word that LevelDB's compression cannot shorten. */
function words(seed: number): (length: number) => string {
  const random = randomFrom(seed);
  return (length) =>
    Array.from({ length }, () => String.fromCharCode(33 + Math.floor(random() * 94))).join('');
}

/**
 * The data directory of a single-member cluster whose log is truncated. Its state has one table for each of `rounds`.
 * Every tenth value is stored out of line. Some keys were written twice, and some were deleted.
 */
async function written(
  t: Test,
  { rounds = 1, unflushed = 0, more = async (_state: KvState): Promise<void> => {} } = {},
): Promise<Written> {
  const directory = join(scratch(t), '1');
  const truth = new Map<string, string>();
  const word = words(7);
  let slot = 1;
  for (let round = 0; round < rounds; round += 1) {
    const opened = await openDirectory(directory, { replicaId: 1, initialCluster: '1=127.0.0.1:1' });
    const state = kept(opened.state);
    const member = { ...MEMBER, incarnation: opened.identity.incarnation };
    const configuration: Configuration = {
      clusterId: CLUSTER,
      alpha: 16,
      replaces: 0,
      members: [member],
      acceptQuorum: 0,
      level: CLUSTER_VERSION,
    };
    if (round === 0) {
      opened.setClusterId(CLUSTER);
      await apply(state, { type: 'configuration', configuration });
      await more(state);
    }
    const write = async (key: string, value: string): Promise<void> => {
      truth.set(key, value);
      await apply(state, batch([put(key, value)]));
    };
    for (let n = 0; n < KEYS / rounds; n += 1) {
      const key = `${word(8)}${round}-${n}`;
      if (n % 7 === 0) await write(key, word(20));
      await write(key, word(n % 10 === 0 ? 600 : 40));
      if (n % 25 !== 24) continue;
      truth.delete(key);
      await apply(state, batch([del(key)]));
    }
    await apply(state, batch([keyed(`once${round}`, put(`idempotent${round}`, 'x'))]));
    truth.set(`idempotent${round}`, 'x');
    await flush(state);
    slot = state.appliedThrough;
    const chosenThrough = slot + unflushed;
    const ballot = { ...BALLOT, ...opened.identity };
    const entries = Array.from({ length: unflushed }, (_, i) => ({
      slot: slot + i + 1,
      ballot,
      value: batch([put(`late${i}`, 'x')]),
      chosen: true,
    }));
    await call((done) =>
      opened.log.write(
        {
          entries,
          promised: ballot,
          chosenThrough,
          truncatedThrough: slot,
          configurations: [{ slot: 1, configuration }],
        },
        done,
      ),
    );
    await opened.close();
  }
  // Opening the directory writes LevelDB's WAL file out as a table.
  await (await openDirectory(directory, { replicaId: 1, initialCluster: null })).close();
  return { directory, truth };
}

const plain = written(t);

/** A copy of a directory that is created once, for tests that need only the default options. */
async function plainCopy(t: Test): Promise<Written> {
  const { directory, truth } = await plain;
  return { directory: copyOf(t, directory), truth };
}

function copyOf(t: Test, directory: string): string {
  const copy = join(scratch(t), '1');
  cpSync(directory, copy, { recursive: true, filter: (path) => !path.endsWith('reserve') });
  return copy;
}

/** Flips a bit in the middle of `word`, wherever it is in the tables. */
function flip(directory: string, word: string, part = 'state'): void {
  for (const { path, content } of tables(directory, part)) {
    const at = content.indexOf(word, 0, 'latin1');
    if (at >= 0) return flipAt(path, at + (word.length >> 1));
  }
  throw new Error(`no table has ${word}`);
}

function flipAt(path: string, at: number, bit = 1): void {
  const fd = openSync(path, 'r+');
  writeSync(fd, Buffer.of((readFileSync(path)[at] ?? 0) ^ bit), 0, 1, at);
  closeSync(fd);
}

function tables(directory: string, part: string): { readonly path: string; readonly content: Buffer }[] {
  const names = readdirSync(join(directory, part)).filter((name) => name.endsWith('.ldb'));
  return names.sort().map((name) => {
    const path = join(directory, part, name);
    return { path, content: readFileSync(path) };
  });
}

async function recovery(t: Test, directory: string): Promise<Recovery> {
  const opened = await openRecovery([directory], { scratch: scratch(t) });
  t.teardown(() => opened.close());
  return opened;
}

/** Creates a new cluster and returns its content, as read by its replica after a startup with all checks. */
async function contentOf(
  t: Test,
  opened: Recovery,
  look = async (_state: KvState): Promise<void> => {},
): Promise<Map<string, string>> {
  const directory = join(scratch(t), 'new');
  const seeded = await opened.bootstrap({ directory, members: [MEMBER], revisionStep: 1000 });
  const path = seeded.directories[0]?.path ?? '';
  const replica = await openDirectory(path, { replicaId: 1, initialCluster: null });
  const state: KvState = kept(replica.state);
  t.equal(seeded.contentHash, opened.plan.recovered?.contentHash);
  await call<void>((done) => state.scrub(done));
  const found = new Map((await scanAll(state)).map(({ key, value }) => [text(key), text(value)]));
  await look(state);
  // The new cluster accepts writes, also to salvaged keys.
  for (const key of [...found.keys()].slice(0, 3)) await apply(state, batch([put(key, 'new')]));
  await flush(state);
  await replica.close();
  return found;
}

const named = ({ plan }: Recovery): string[] => plan.salvaged?.lostKeys.map((key) => text(key)).sort() ?? [];

/** Asserts that every key found has its original value, and returns the missing keys. */
function missingIn(
  t: Test,
  found: ReadonlyMap<string, string>,
  truth: ReadonlyMap<string, string>,
): string[] {
  const wrong = [...found].filter(([key, value]) => truth.get(key) !== value);
  t.same(wrong, [], 'every key has its old value');
  return [...truth.keys()].filter((key) => !found.has(key)).sort();
}

t.test('a flipped bit in a value loses that key, and the plan lists it', async (t) => {
  const { directory, truth } = await plainCopy(t);
  const [key, value] = [...truth].find(([, { length }]) => length === 40) as [string, string];
  flip(directory, value);
  const opened = await recovery(t, directory);
  t.match(opened.plan, {
    nothingLost: false,
    outOfReach: null,
    safeThroughRevision: 0,
    recovered: { base: directory },
    salvaged: { directory, keys: truth.size - 1, keysBefore: truth.size, lost: 1 },
  });
  t.same(named(opened), [key]);
  t.same(missingIn(t, await contentOf(t, opened), truth), [key]);
});

t.test('a flipped bit in an out-of-line value loses that key, and the plan lists it', async (t) => {
  const { directory, truth } = await plainCopy(t);
  const [key, value] = [...truth].find(([, { length }]) => length === 600) as [string, string];
  flip(directory, value, 'values');
  const opened = await recovery(t, directory);
  t.same(named(opened), [key]);
  t.same(missingIn(t, await contentOf(t, opened), truth), [key]);
});

t.test('a key whose name has a flipped bit is still identified from the history', async (t) => {
  const { directory, truth } = await plainCopy(t);
  const once = [...truth.keys()].filter((each) => Number(each.split('-').at(-1)) % 7 > 0).sort();
  const key = once[100] as string;
  // LevelDB does not store the prefix that a key shares with the previous key.
  flip(directory, key.slice(3));
  const opened = await recovery(t, directory);
  t.match(opened.plan.salvaged, { keysBefore: truth.size });
  t.ok(named(opened).includes(key));
  t.same(missingIn(t, await contentOf(t, opened), truth), [key]);
});

t.test('with a corrupt state head every key is recovered, but the plan cannot guarantee it', async (t) => {
  const { directory, truth } = await plainCopy(t);
  await damageRecord(directory, STATE_HEAD_KEY);
  const opened = await recovery(t, directory);
  t.match(opened.plan, {
    nothingLost: false,
    salvaged: { keys: truth.size, keysBefore: null, lost: 0 },
    recovered: { slot: opened.plan.knownThrough },
  });
  t.same(missingIn(t, await contentOf(t, opened), truth), []);
});

t.test('a corrupt history loses no current data', async (t) => {
  const { directory, truth } = await written(t, { unflushed: 3 });
  await damageRecord(directory, await firstOf(directory, KIND_VERSION));
  const opened = await recovery(t, directory);
  t.match(opened.plan, { nothingLost: true, salvaged: null, outOfReach: null });
  t.type(opened.plan.directories[0]?.stateMended, 'string');
  for (const late of ['late0', 'late1', 'late2']) (truth as Map<string, string>).set(late, 'x');
  t.same(missingIn(t, await contentOf(t, opened), truth), [], 'the later slots of the log are applied');
});

t.test(
  'in a partially salvaged state, sessions are expired, lease TTLs restart, and stored results are kept',
  async (t) => {
    const leases: number[] = [];
    const { directory, truth } = await written(t, {
      more: async (state) => {
        await run(state, [{ type: 'open-session' }], 1000);
        for (const key of ['kept', 'ended']) {
          const [granted] = await run(
            state,
            [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 30_000 }],
            1000,
          );
          if (granted?.type !== 'lease') throw new Error('no lease');
          const { lease } = granted;
          leases.push(lease);
          const success = [{ type: 'put', key: bytes(key), value: bytes('leased'), lease } as const];
          await run(state, [{ type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] }], 20_000);
        }
      },
    });
    const [first = 0, second = 0] = leases;
    await damageRecord(directory, stateKey(1, numberKey('l', second)));
    const opened = await recovery(t, directory);
    t.same(named(opened), ['ended'], 'its lease cannot be read, so it has ended');
    const found = await contentOf(t, opened, async (state) => {
      t.match(state.leases({ type: 'leases', timeoutMs: 1, consistency: 'stale', lease: first, after: 0 }), {
        leases: [{ lease: first, remainingMs: 30_000, keys: [bytes('kept')] }],
      });
      const { revision } = state;
      const origin = { session: 131_072, sequence: 1, lowestUnanswered: 1 };
      const results = await run(state, [put('a', 'b', origin), keyed('once0', put('idempotent0', 'x'))]);
      t.match(results, [{ code: 'KVD_SESSION_EXPIRED' }, { type: 'put' }]);
      t.equal(state.revision, revision, 'neither command was applied');
    });
    t.same(missingIn(t, found, new Map([...truth, ['kept', 'leased'], ['ended', 'leased']])), ['ended']);
  },
);

t.test('a journal whose last index is lost continues far above all known indexes', async (t) => {
  const append = (state: KvState, journal: string) => {
    const success = [{ type: 'append', journal, value: bytes('entry') }] as const;
    return run(state, [{ type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] }]);
  };
  const { directory } = await written(t, {
    more: async (state) => {
      for (const journal of ['kept', 'lost', 'lost']) await append(state, journal);
    },
  });
  await damageRecord(directory, stateKey(1, Buffer.from('nkvd/journal/lost/')));
  await contentOf(t, await recovery(t, directory), async (state) => {
    const { floor } = state.model.journals;
    t.ok(floor > RESTORE_STEP);
    for (const journal of ['kept', 'lost', 'new'])
      t.match(await append(state, journal), [{ results: [{ index: floor + 1 }] }], journal);
  });
  for (const key of [
    stateKey(1, Buffer.from('nkvd/journal/kept/')),
    stateKey(1, Buffer.from('n')),
    STATE_HEAD_KEY,
  ])
    await damageRecord(directory, key);
  await contentOf(t, await recovery(t, directory), async (state) => {
    await run(state, [put('first', 'slot')]);
    const asked = { type: 'journal', timeoutMs: 1, consistency: 'stale', from: 0, limit: 1 } as const;
    const page = await call<JournalPage>((done) => state.journal({ ...asked, journal: 'lost' }, done));
    t.ok(page.last > 2 + RESTORE_STEP, 'also if only the entries are left');
  });
});

t.test('a lost key no longer counts toward the quota of its token', async (t) => {
  const token = tokenIdOf('app');
  const rights = { admin: true, grants: [], endsMs: 0, rate: 0 };
  const asApp = (key: string): Command => ({ type: 'asked', token, command: encodeCommand(put(key, 'x')) });
  const { directory } = await written(t, {
    more: async (state) => {
      // A configuration takes effect 16 slots later.
      for (let slot = 0; slot < 16; slot += 1) await run(state, []);
      await run(state, [{ type: 'token-create', origin: NO_ORIGIN, name: 'app', token, rights }]);
      await run(state, [asApp('kept'), asApp('lost')]);
    },
  });
  await damageRecord(directory, stateKey(1, Buffer.from('klost')));
  await contentOf(t, await recovery(t, directory), async (state) => {
    t.same(state.authReport(token, 0, false).tokens[0]?.used, { keys: 1, bytes: 5 });
  });
});

t.test('the log is not applied to a state with missing keys, and the plan reports this', async (t) => {
  const { directory, truth } = await written(t, { unflushed: 3 });
  const [key, value] = [...truth].find(([, { length }]) => length === 40) as [string, string];
  flip(directory, value);
  const opened = await recovery(t, directory);
  const { knownThrough } = opened.plan;
  t.match(opened.plan, {
    nothingLost: false,
    outOfReach: { first: knownThrough - 2, last: knownThrough },
    recovered: { slot: knownThrough - 3 },
  });
  t.same(missingIn(t, await contentOf(t, opened), truth), [key]);
});

t.test('a truncated table loses only its own keys', async (t) => {
  const { directory, truth } = await written(t, { rounds: 3 });
  const [oldest] = tables(directory, 'state');
  t.ok(tables(directory, 'state').length > 1);
  truncateSync(oldest?.path ?? '', 3000);
  const opened = await recovery(t, directory);
  const missing = missingIn(t, await contentOf(t, opened), truth);
  t.match(opened.plan.salvaged, { keysBefore: truth.size, keys: truth.size - missing.length });
  t.ok(missing.length > 50 && missing.length < truth.size - 50);
});

t.test('if the newest table is lost, an earlier state is recovered', async (t) => {
  const { directory, truth } = await written(t, { rounds: 3 });
  truncateSync(tables(directory, 'state').at(-1)?.path ?? '', 3000);
  const opened = await recovery(t, directory);
  const { knownThrough, recovered } = opened.plan;
  t.match(opened.plan, {
    nothingLost: false,
    salvaged: null,
    outOfReach: { first: (recovered?.slot ?? 0) + 1, last: knownThrough },
  });
  const missing = missingIn(t, await contentOf(t, opened), truth);
  t.ok(missing.length > 50 && missing.length < truth.size - 50);
});

t.test(
  'randomly flipped bits add no wrong data to the state, and the originals are not modified',
  async (t) => {
    const { directory, truth } = await written(t, { rounds: 2 });
    const random = randomFrom(11);
    for (let round = 1; round <= 5; round += 1) {
      const copy = copyOf(t, directory);
      for (let n = 0; n < round; n += 1) {
        const files = [...tables(copy, 'state'), ...tables(copy, 'values')];
        const { path, content } = files[Math.floor(random() * files.length)] as (typeof files)[0];
        flipAt(path, Math.floor(random() * content.length), 1 << Math.floor(random() * 8));
      }
      const before = tables(copy, 'state');
      const opened = await recovery(t, copy);
      t.same(tables(copy, 'state'), before);
      const { salvaged, nothingLost, recovered } = opened.plan;
      if (recovered === null) {
        t.comment(`${round} bits: nothing can be read`);
        continue;
      }
      const missing = missingIn(t, await contentOf(t, opened), truth);
      t.equal(nothingLost, salvaged === null);
      if (nothingLost) t.same(missing, []);
      t.comment(
        `${round} bits: ${missing.length} of ${truth.size} keys missing, ${salvaged?.lost ?? 0} named`,
      );
    }
  },
);

t.test('no cluster can be created if nothing is left of the state', async (t) => {
  const { directory } = await plainCopy(t);
  for (const { path } of tables(directory, 'state')) truncateSync(path, 10);
  const opened = await recovery(t, directory);
  t.match(opened.plan, { nothingLost: false, recovered: null, salvaged: null });
});

/** Flips a bit in the record. The LevelDB database itself remains intact. */
async function damageRecord(directory: string, key: Buffer): Promise<void> {
  await inState(directory, async (store) => {
    const value = Buffer.from(store.get(key) ?? '');
    value.writeUInt8(value.readUInt8(value.length - 1) ^ 1, value.length - 1);
    await call<void>((done) => store.batch([{ key, value }], done));
  });
}

/** The disk key of the first record of a kind. */
function firstOf(directory: string, kind: number): Promise<Buffer> {
  return inState(directory, async (store) => {
    const range = { gte: stateKey(1, Buffer.of(kind)), lt: stateKey(1, Buffer.of(kind + 1)) };
    const [pair] = await call<readonly Pair[]>((done) => store.range(range).next(1, done));
    return pair?.[0] ?? Buffer.alloc(0);
  });
}

async function inState<T>(directory: string, work: (store: LevelStore) => Promise<T>): Promise<T> {
  const store = await LevelStore.open(join(directory, 'state'), levelDbOptions('state'));
  try {
    return await work(store);
  } finally {
    await call<void>((done) => store.close(done));
  }
}
