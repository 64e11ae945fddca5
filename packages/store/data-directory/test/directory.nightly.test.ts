/**
 * Data directories on a real file system: formatting, reopening, rejection, and every kind of corruption that startup
 * must detect.
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import {
  chmodSync,
  closeSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { crc32 } from 'node:zlib';
import type { RecoveredLog } from '@kvd/paxos';
import { type Command, type Entry, CLUSTER_VERSION } from '@kvd/store-protocol';
import { type Done, WitnessState } from '@kvd/log-core';
import {
  DirectoryError,
  DiskAckFile,
  DiskWalFiles,
  LevelStore,
  type LoadedLog,
  loadLog,
  OrderedLogStore,
  type Pair,
  type StoreOp,
} from '@kvd/storage';
import { ALL_VALUES, generationPrefix, kvKey, LAST_VALUE_KEY, type LoadedState, loadState } from '@kvd/state';
import { decodeIdentity, encodeIdentity } from '@kvd/log-directory';
import { type OpenDirectoryOptions, type OpenedDirectory, openOnDisk } from '../src/kv-directory.js';
import { FileDisk, levelDbOptions, openDirectory } from '../src/kv-file-disk.js';
import { verifyInChild } from '../src/verify/state-checks.js';
import {
  kvStateOf,
  BALLOT,
  call,
  del,
  entry,
  INITIAL_CLUSTER,
  flush,
  kept,
  persist,
  put,
  run,
  scanAll,
  scratch,
  text,
} from '../../state/test/helpers.js';
import t, { type Test, test } from 'tap';
import { seededRandom, testSeed } from '../../../../test/support/random.js';

const random = seededRandom(testSeed());

const REQUEST = { replicaId: 1, initialCluster: INITIAL_CLUSTER };
const CLUSTER = 'cd'.repeat(16);

interface Used {
  readonly path: string;
  readonly incarnation: string;
}

let template: Used | null = null;

/**
 * A copy of a closed directory with 40 accepted slots, of which 30 are chosen and applied and the first 5 are
 * truncated.
 */
async function used(owner: Test): Promise<Used> {
  if (template === null) {
    const path = mkdtempSync(join(tmpdir(), 'kvd-store-'));
    t.teardown(() => rmSync(path, { recursive: true, force: true }));
    const opened = await openDirectory(path, REQUEST);
    await fill(opened);
    await opened.close();
    template = { path, incarnation: opened.identity.incarnation };
  }
  const path = join(scratch(owner), 'data');
  cpSync(template.path, path, { recursive: true });
  return { path, incarnation: template.incarnation };
}

async function fill({ log, state }: OpenedDirectory): Promise<void> {
  for (let slot = 1; slot <= 40; slot += 1) {
    const accepted = [entry(slot, `value ${slot} ${'x'.repeat(200)}`)];
    const chosenThrough = Math.min(slot - 1, 30);
    await call<number>((done) => log.write(persist(accepted, { promised: BALLOT, chosenThrough }), done));
    if (slot <= 30) await run(kvStateOf(state), [...smallPuts(slot), put(`key ${slot}`, valueOf(slot))]);
    if (slot % 3 === 0) await flush(kvStateOf(state));
  }
  await call<number>((done) => log.write(persist([], { truncatedThrough: 5 }), done));
}

const SMALL_PUTS = 6;

/**
 * Puts of small values, which are stored inline in their records. Together they fill more than one block of LevelDB's
 * log file.
 */
function smallPuts(slot: number): Command[] {
  return Array.from({ length: SMALL_PUTS }, (_, i) => put(`key ${slot}`, `${i} ${'v'.repeat(400)}`));
}

/** A value large enough to be stored out of line. Together these also fill more than one block. */
function valueOf(slot: number): string {
  return `${slot} ${'v'.repeat(4000)}`;
}

/** The largest file of `part` whose name matches. */
function fileOf(path: string, part: string, pattern: RegExp): string {
  const names = readdirSync(join(path, part)).filter((name) => pattern.test(name));
  const sized = names
    .map((name) => join(path, part, name))
    .sort((a, b) => statSync(b).size - statSync(a).size);
  const largest = sized[0];
  if (largest === undefined) throw new Error(`no file like ${pattern} in ${part}`);
  return largest;
}

function flip(file: string, offset: number): void {
  const content = readFileSync(file);
  content.writeUInt8(content.readUInt8(offset) ^ 0x10, offset);
  writeFileSync(file, content);
}

async function refused(promise: Promise<OpenedDirectory>): Promise<DirectoryError> {
  try {
    const opened = await promise;
    await opened.close();
  } catch (error) {
    if (error instanceof DirectoryError) return error;
    throw error;
  }
  throw new Error('the directory was opened');
}

test('a nonexistent directory is formatted and may bootstrap a cluster', async (t) => {
  const path = join(scratch(t), 'a', 'b');
  const opened = await openDirectory(path, REQUEST);
  t.match(opened, {
    isNew: true,
    mayBootstrap: true,
    repairNotices: [],
    clusterId: '',
    initialCluster: INITIAL_CLUSTER,
  });
  t.match(opened.identity.incarnation, /^[0-9a-f]{32}$/);
  t.match(opened.log.recovered, { chosenThrough: 0, writeNumber: 1, accepted: [] });
  t.equal(opened.state.appliedThrough, 0);
  opened.setClusterId(CLUSTER);
  t.throws(() => opened.setClusterId('ef'.repeat(16)), { name: 'DirectoryError', kind: 'foreign' });
  await opened.close();

  const again = await openDirectory(path, { replicaId: 1, initialCluster: null });
  t.match(again, {
    isNew: false,
    mayBootstrap: true,
    repairNotices: [],
    clusterId: CLUSTER,
    initialCluster: INITIAL_CLUSTER,
  });
  t.equal(again.identity.incarnation, opened.identity.incarnation);
  await again.close();
});

test('a directory is readable only by its owner, whatever its mode was', async (t) => {
  const rightsOf = (path: string): string => (statSync(path).mode & 0o777).toString(8);
  const place = scratch(t);
  const create = async (name: string, mode?: number): Promise<string> => {
    const path = join(place, name);
    if (mode !== undefined) {
      mkdirSync(path);
      chmodSync(path, mode);
    }
    await (await openDirectory(path, REQUEST)).close();
    return path;
  };
  const path = await create('parent/made-by-kvd');
  t.equal(rightsOf(path), '700');
  t.equal(
    rightsOf(join(place, 'parent')),
    (0o777 & ~process.umask()).toString(8),
    'its parent is an ordinary one',
  );
  t.equal(rightsOf(await create('made-for-kvd', 0o755)), '700');
  t.equal(rightsOf(await create('shared-with-a-group', 0o750)), '700');
  t.equal(rightsOf(await create('for-all', 0o777)), '700');
  chmodSync(path, 0o755);
  t.equal(rightsOf(await create('parent/made-by-kvd')), '700', 'somebody has opened it');
});

test('promises and accepted, chosen and applied slots survive a restart', async (t) => {
  const { path, incarnation } = await used(t);
  const opened = await openDirectory(path, REQUEST);
  const { log, state, identity, repairNotices } = opened;
  t.same(repairNotices, []);
  t.equal(identity.incarnation, incarnation);
  t.same(log.recovered.promised, BALLOT);
  t.equal(log.recovered.chosenThrough, 30);
  t.same(
    log.recovered.accepted.map(({ slot }) => slot),
    [31, 32, 33, 34, 35, 36, 37, 38, 39, 40],
  );
  t.equal(state.appliedThrough, 30);
  t.equal(kvStateOf(state).revision, 30 * (1 + SMALL_PUTS));
  t.equal(text(kvStateOf(state).get(Buffer.from('key 7'))?.value ?? Buffer.of()), valueOf(7));
  await call<void>((done) => kept(state).scrub(done));
  await opened.close();
});

test('a directory in use is refused', async (t) => {
  const { path } = await used(t);
  const opened = await openDirectory(path, REQUEST);
  const error = await refused(openDirectory(path, REQUEST));
  t.equal(error.kind, 'locked');
  await opened.close();
  t.notOk(existsSync(join(path, 'set-aside')));

  // Another process opens the directory. When that process exits, the lock is released.
  const script =
    "import('level').then(({ Level }) => new Level(process.argv[1]).open()).then(() => console.log('open'))";
  const other = spawn(process.execPath, ['-e', `${script}; setInterval(() => {}, 1000)`, join(path, 'log')], {
    cwd: new URL('../../../log/storage', import.meta.url),
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(other.stdout, 'data');
  t.equal((await refused(openDirectory(path, REQUEST))).kind, 'locked');
  other.kill('SIGKILL');
  await once(other, 'exit');
  await (await openDirectory(path, REQUEST)).close();
});

test('a directory in a format that was never released is refused and left unchanged', async (t) => {
  const { path } = await used(t);
  const file = join(path, 'identity.json');
  const present = readFileSync(file, 'utf8');
  for (const format of [1, 2, 5]) {
    const older = encodeIdentity({ ...decodeIdentity(present), format });
    writeFileSync(file, older);
    const before = readdirSync(path, { recursive: true });
    const { kind, message } = await refused(openDirectory(path, REQUEST));
    t.equal(kind, 'older-format');
    t.match(message, new RegExp(`has format ${format}, which no release of kvd wrote.*nothing was changed`));
    t.equal(readFileSync(file, 'utf8'), older);
    t.strictSame(readdirSync(path, { recursive: true }), before);
  }
  writeFileSync(file, present);
  const directory = await openDirectory(path, REQUEST);
  t.strictSame(directory.repairNotices, [], 'nothing was lost');
  await directory.close();
});

/**
 * Converts the directory to the older layout, as relabeled by release 0.1.0: values are stored in the state database
 * along with the records.
 */
async function toOlderDirectory(path: string): Promise<void> {
  const open = (part: 'state' | 'values'): Promise<LevelStore> =>
    LevelStore.open(join(path, part), levelDbOptions(part));
  const [state, values] = [await open('state'), await open('values')];
  const pairs = await call<readonly Pair[]>((done) => values.range(ALL_VALUES).next(1000, done));
  const ops: StoreOp[] = pairs.map(([key, value]) => ({ key, value }));
  await call<void>((done) => state.batch([...ops, { key: LAST_VALUE_KEY, value: null }], done));
  for (const store of [state, values]) await call<void>((done) => store.close(done));
  rmSync(join(path, 'values'), { recursive: true });
}

test('an older state that stores values in the state database remains usable, and compaction removes those values', async (t) => {
  const { path } = await used(t);
  await toOlderDirectory(path);
  const opened = await openDirectory(path, REQUEST);
  t.strictSame(opened.repairNotices, [], 'nothing was lost');
  const state = kept(opened.state);
  const read = (slot: number): string => text(state.get(Buffer.from(`key ${slot}`))?.value ?? Buffer.of());
  const whole = async (what: string): Promise<void> => {
    await call<void>((done) => state.scrub(done));
    for (let slot = 2; slot <= 30; slot += 1) t.equal(read(slot), valueOf(slot), `${what}: ${slot}`);
    const found = (await scanAll(state)).map(({ key, value }) => `${text(key)} = ${text(value)}`);
    t.ok(found.includes(`key 7 = ${valueOf(7)}`), `${what}: a scan`);
  };
  await whole('at first');
  const { revision } = state;
  await run(state, [put('key 1', valueOf(31))]);
  await flush(state);
  await whole('with one of its own');
  const before = await call<Entry | null>((done) =>
    state.getAt(
      { type: 'get', timeoutMs: 1, consistency: 'stale', key: Buffer.from('key 1'), revision },
      done,
    ),
  );
  t.equal(text(before?.value ?? Buffer.of()), valueOf(1), 'an earlier version is read too');
  await run(state, [{ type: 'compact', revision: state.revision }]);
  await flush(state);
  await call<void>((done) => state.persistSnapshot(done));
  await whole('compacted');
  await opened.close();

  const store = await LevelStore.open(join(path, 'state'), levelDbOptions('state'));
  const left = await call<readonly Pair[]>((done) => store.range(ALL_VALUES).next(1000, done));
  t.equal(left.length, 29, 'the value of key 1 is deleted');
  await call<void>((done) => store.close(done));
  const again = await openDirectory(path, REQUEST);
  t.strictSame(again.repairNotices, []);
  t.equal(text(kvStateOf(again.state).get(Buffer.from('key 1'))?.value ?? Buffer.of()), valueOf(31));
  await again.close();
});

/**
 * Makes the databases look as if they were written by an earlier release, which did not prevent LevelDB from
 * resurrecting deleted values.
 */
function toEarlierRelease(path: string): void {
  for (const part of ['log', 'state', 'values']) rmSync(join(path, part, 'IN-ORDER'));
}

test('a deleted key that was resurrected under an earlier release is detected at the first start', async (t) => {
  const { path } = await used(t);
  const readState = async <T>(task: (store: LevelStore) => Promise<T>): Promise<T> => {
    const store = await LevelStore.open(join(path, 'state'), levelDbOptions('state'));
    try {
      return await task(store);
    } finally {
      await call<void>((done) => store.close(done));
    }
  };
  const key = kvKey(generationPrefix(1), 'key 7');
  const value = (await readState(async (store) => store.get(key))) ?? null;
  t.not(value, null);
  const opened = await openDirectory(path, REQUEST);
  await run(kept(opened.state), [del('key 7')]);
  await flush(kept(opened.state));
  await opened.close();
  await readState((store) => call<void>((done) => store.batch([{ key, value }], done)));
  // Makes the state too large to be verified record by record at every start.
  const ballast = join(path, 'state', 'ballast');
  writeFileSync(ballast, '');
  truncateSync(ballast, 17 * 1024 * 1024);

  t.equal(
    (await verifyInChild(path, ['state'])).stateDamage,
    null,
    'the records of a large state are not read at the start',
  );
  toEarlierRelease(path);
  const again = await openDirectory(path, REQUEST);
  t.match(again.repairNotices, [
    /^the state was dropped and is being rebuilt: .*(keys with hash|out-of-line values)/,
  ]);
  t.equal(kvStateOf(again.state).get(Buffer.from('key 7')), null);
  await again.close();
  t.ok(existsSync(join(path, 'state', 'IN-ORDER')));
});

test('a directory of another replica, with other founding members, or in a newer format is refused and left unchanged', async (t) => {
  const { path } = await used(t);
  const before = readFileSync(join(path, 'identity.json'), 'utf8');
  const foreign = await refused(openDirectory(path, { replicaId: 2, initialCluster: INITIAL_CLUSTER }));
  t.equal(foreign.kind, 'foreign');
  t.match(foreign.message, /belongs to replica 1, this is replica 2/);
  const differs = await refused(
    openDirectory(path, { replicaId: 1, initialCluster: '1=127.0.0.1:1,2=127.0.0.1:2' }),
  );
  t.equal(differs.kind, 'founding-differs');
  t.match(differs.message, /3=127\.0\.0\.1:3/);
  writeFileSync(join(path, 'identity.json'), encodeIdentity({ ...decodeIdentity(before), format: 8 }));
  t.equal((await refused(openDirectory(path, REQUEST))).kind, 'newer-format');
  t.throws(
    () => decodeIdentity(before.replace('"format":7', '"format":8')),
    /fails its checksum/,
    'a flipped bit',
  );
  const older = encodeIdentity({ ...decodeIdentity(before), format: 2 });
  t.throws(
    () => decodeIdentity(older.replace('"format":2', '"format":8')),
    /fails its checksum/,
    'a flipped bit in an older format',
  );
  t.throws(
    () =>
      decodeIdentity(before.replace('"format":7', '"format":8').replace('"replicaId":1', '"replicaId":3')),
    /fails its checksum/,
    'two flipped bits are not taken for a later version',
  );
  const later = { ...JSON.parse(before), format: 8, more: [1], check: undefined };
  const check = crc32(JSON.stringify(later)).toString(16).padStart(8, '0');
  t.equal(
    decodeIdentity(JSON.stringify({ ...later, check })).format,
    8,
    'a later version with unknown fields',
  );
  writeFileSync(
    join(path, 'identity.json'),
    encodeIdentity({ ...decodeIdentity(before), format: 7, level: 99 }),
  );
  const { message } = await refused(openDirectory(path, REQUEST));
  t.ok(
    message.endsWith(`requires cluster version 99, but this release supports only up to ${CLUSTER_VERSION}`),
    message,
  );
  writeFileSync(join(path, 'identity.json'), before);
  t.notOk(existsSync(join(path, 'set-aside')));

  const moved = await openDirectory(path, {
    replicaId: 1,
    initialCluster: INITIAL_CLUSTER.replaceAll('127.0.0.1', 'db'),
  });
  t.equal(moved.initialCluster, INITIAL_CLUSTER, 'other addresses do not make it another cluster');
  await moved.close();
  const empty = await refused(openDirectory(join(scratch(t), 'x'), { replicaId: 1, initialCluster: null }));
  t.equal(empty.kind, 'founding-missing');
});

test('a directory created to join a cluster never bootstraps one, whatever founding list is given later', async (t) => {
  const path = join(scratch(t), 'joined');
  const opened = await openDirectory(path, { replicaId: 4, initialCluster: '' });
  t.match(opened, { isNew: true, mayBootstrap: false, initialCluster: '' });
  await opened.close();
  for (const initialCluster of ['', null]) {
    const again = await openDirectory(path, { replicaId: 4, initialCluster });
    t.match(again, { isNew: false, mayBootstrap: false, initialCluster: '' });
    t.equal(again.identity.incarnation, opened.identity.incarnation);
    await again.close();
  }
  const initialMember = await refused(openDirectory(path, { replicaId: 4, initialCluster: '4=127.0.0.1:4' }));
  t.equal(initialMember.kind, 'founding-differs');
  t.match(
    initialMember.message,
    /joined an existing cluster, but the initial members given are '4=127\.0\.0\.1:4'/,
  );

  const bootstrapped = await used(t);
  const joins = await openDirectory(bootstrapped.path, { replicaId: 1, initialCluster: '' });
  t.match(joins, { mayBootstrap: true, initialCluster: INITIAL_CLUSTER }, 'a founding member stays one');
  await joins.close();
  rmSync(join(bootstrapped.path, 'log', 'CURRENT'));
  const lost = await openDirectory(bootstrapped.path, { replicaId: 1, initialCluster: '' });
  t.match(lost, { isNew: true, mayBootstrap: false, initialCluster: INITIAL_CLUSTER });
  await lost.close();
});

test('the founding list check compares member roles but ignores addresses', async (t) => {
  const path = join(scratch(t), 'd');
  const initialCluster = '1=a:1,2=b:2,3=c:3/witness';
  await (await openDirectory(path, { replicaId: 1, initialCluster })).close();
  await (await openDirectory(path, { replicaId: 1, initialCluster: '1=x:1,2=y:2,3=z:3/witness' })).close();
  const differs = await refused(openDirectory(path, { replicaId: 1, initialCluster: '1=a:1,2=b:2,3=c:3' }));
  t.equal(differs.kind, 'founding-differs');

  const witness = join(scratch(t), 'w');
  await (await openDirectory(witness, { replicaId: 3, initialCluster, witness: true })).close();
  await (await openDirectory(witness, { replicaId: 3, initialCluster: null })).close();
  t.ok(existsSync(join(witness, 'log')) && !existsSync(join(witness, 'state')), 'it stays a witness');
  t.equal(
    (await refused(openDirectory(witness, { replicaId: 3, initialCluster, witness: false }))).kind,
    'foreign',
  );
});

test('the directory of a removed replica is refused, damaged or not', async (t) => {
  const { path } = await used(t);
  const opened = await openDirectory(path, REQUEST);
  opened.recordRemoval('replica 1 was removed from the cluster (configuration of slot 17)');
  await opened.close();
  const removed = /^replica 1 was removed from the cluster \(configuration of slot 17\)$/;
  t.match(await refused(openDirectory(path, REQUEST)), { kind: 'removed', message: removed });
  t.equal((await refused(openDirectory(path, { ...REQUEST, replicaId: 2 }))).kind, 'foreign');
  rmSync(join(path, 'log'), { recursive: true });
  t.match(await refused(openDirectory(path, REQUEST)), { kind: 'removed', message: removed });
  t.notOk(existsSync(join(path, 'set-aside')));
});

const LOG_DAMAGES: Record<string, (path: string) => void> = {
  'a byte flipped in the middle of its LevelDB log file': (path) => {
    const file = fileOf(path, 'log', /\.log$/);
    flip(file, Math.floor(statSync(file).size / 2));
  },
  'the last 100 bytes of its LevelDB log file cut off': (path) => {
    const file = fileOf(path, 'log', /\.log$/);
    truncateSync(file, statSync(file).size - 100);
  },
  'CURRENT removed': (path) => rmSync(join(path, 'log', 'CURRENT')),
  'CURRENT naming nothing': (path) => writeFileSync(join(path, 'log', 'CURRENT'), 'MANIFEST-999999\n'),
  'its MANIFEST removed': (path) => rmSync(fileOf(path, 'log', /^MANIFEST/)),
  'its MANIFEST overwritten': (path) => writeFileSync(fileOf(path, 'log', /^MANIFEST/), 'x'.repeat(100)),
  'its LevelDB log file removed': (path) => rmSync(fileOf(path, 'log', /\.log$/)),
  'log/ removed': (path) => rmSync(join(path, 'log'), { recursive: true }),
  'log/ emptied': (path) => {
    for (const name of readdirSync(join(path, 'log'))) rmSync(join(path, 'log', name));
  },
  'both sectors of the ack file damaged': (path) => {
    flip(join(path, 'acknowledged'), 7);
    flip(join(path, 'acknowledged'), 512 + 7);
  },
  'the ack file removed': (path) => rmSync(join(path, 'acknowledged')),
  'the ack file ahead of the log': (path) => {
    const ahead = join(path, '..', 'ahead');
    cpSync(join(path, 'log'), ahead, { recursive: true });
    rmSync(join(path, 'log'), { recursive: true });
    cpSync(ahead, join(path, 'log'), { recursive: true });
    const file = fileOf(path, 'log', /\.log$/);
    truncateSync(file, Math.floor(statSync(file).size / 3));
  },
  'the identity file removed': (path) => rmSync(join(path, 'identity.json')),
  'a bit flipped in the identity file': (path) => flip(join(path, 'identity.json'), 14),
};

for (const [name, damage] of Object.entries(LOG_DAMAGES)) {
  test(`${name}: everything is quarantined, and the new directory never bootstraps a cluster`, async (t) => {
    const { path, incarnation } = await used(t);
    damage(path);
    const opened = await openDirectory(path, REQUEST);
    t.match(opened, { isNew: true, mayBootstrap: false, initialCluster: INITIAL_CLUSTER });
    t.equal(opened.repairNotices.length, 1);
    t.match(opened.repairNotices[0], /set-aside/);
    t.not(opened.identity.incarnation, incarnation);
    t.equal(opened.log.recovered.writeNumber, 1);
    t.equal(opened.state.appliedThrough, 0);
    const [place] = readdirSync(join(path, 'set-aside'));
    t.ok(existsSync(join(path, 'set-aside', place ?? '', 'REASON')));
    t.ok(existsSync(join(path, 'set-aside', place ?? '', 'state', 'CURRENT')), 'nothing was deleted');
    const repairs = opened.repairs();
    t.match(repairs, [{ part: 'log', atMs: Number }]);
    await opened.close();

    const again = await openDirectory(path, { replicaId: 1, initialCluster: null });
    t.match(again, { isNew: false, mayBootstrap: false, repairNotices: [] });
    t.strictSame(again.repairs(), repairs);
    t.equal(again.identity.incarnation, opened.identity.incarnation);
    await again.close();
  });
}

test('a replica remembers that it lost its log even after the quarantine directory (set-aside) is removed', async (t) => {
  const { path } = await used(t);
  rmSync(join(path, 'log'), { recursive: true });
  await (await openDirectory(path, REQUEST)).close();
  rmSync(join(path, 'set-aside'), { recursive: true });
  const tidied = await openDirectory(path, REQUEST);
  t.equal(tidied.mayBootstrap, false);
  await tidied.close();
});

test('a flipped bit in a table file of the log is detected, unless it is in data that is no longer read', async (t) => {
  const { path, incarnation } = await used(t);
  // The first open writes LevelDB's WAL file out as a table.
  const before = await openDirectory(path, REQUEST);
  const { recovered } = before.log;
  await before.close();
  const table = fileOf(path, 'log', /\.(ldb|sst)$/);
  const size = statSync(table).size;
  let noticed = 0;
  for (const at of [0.2, 0.4, 0.6, 0.7, 0.97]) {
    const copy = join(scratch(t), 'copy');
    cpSync(path, copy, { recursive: true });
    flip(join(copy, 'log', basename(table)), Math.floor(size * at));
    const opened = await openDirectory(copy, REQUEST);
    if (opened.identity.incarnation === incarnation) t.same(opened.log.recovered, recovered, `at ${at}`);
    else noticed += 1;
    await opened.close();
  }
  t.ok(noticed >= 2, `${noticed} of 5 were noticed`);
});

const STATE_DAMAGES: Record<string, (path: string) => void> = {
  'state/ removed': (path) => rmSync(join(path, 'state'), { recursive: true }),
  'CURRENT of state/ removed': (path) => rmSync(join(path, 'state', 'CURRENT')),
  'a byte flipped in the LevelDB log file of state/': (path) => {
    const file = fileOf(path, 'state', /\.log$/);
    flip(file, Math.floor(statSync(file).size / 2));
  },
  'values/ removed': (path) => rmSync(join(path, 'values'), { recursive: true }),
  'CURRENT of values/ removed': (path) => rmSync(join(path, 'values', 'CURRENT')),
  'CURRENT of values/ naming nothing': (path) =>
    writeFileSync(join(path, 'values', 'CURRENT'), 'MANIFEST-999999\n'),
  'a byte flipped in the LevelDB log file of values/': (path) => {
    const file = fileOf(path, 'values', /\.log$/);
    flip(file, Math.floor(statSync(file).size / 2));
  },
  'the last 100 bytes of the LevelDB log file of values/ cut off': (path) => {
    const file = fileOf(path, 'values', /\.log$/);
    truncateSync(file, statSync(file).size - 100);
  },
  'all of values/ overwritten': (path) => overwrite(join(path, 'values')),
  'all of state/ overwritten': (path) => overwrite(join(path, 'state')),
};

function overwrite(folder: string): void {
  for (const name of readdirSync(folder)) {
    const file = join(folder, name);
    const fd = openSync(file, 'r+');
    writeSync(fd, Buffer.alloc(statSync(file).size, 0x55));
    closeSync(fd);
  }
}

for (const [name, damage] of Object.entries(STATE_DAMAGES)) {
  test(`${name}: the state is rebuilt, and the replica keeps its vote`, async (t) => {
    const { path, incarnation } = await used(t);
    damage(path);
    const opened = await openDirectory(path, REQUEST);
    t.match(opened, { isNew: false, mayBootstrap: true });
    t.match(opened.repairNotices, [/the state was dropped/]);
    t.match(opened.repairs(), [{ part: 'state', atMs: Number }]);
    t.equal(opened.identity.incarnation, incarnation);
    t.equal(opened.log.recovered.chosenThrough, 30);
    t.equal(opened.state.appliedThrough, 0);
    t.notOk(existsSync(join(path, 'set-aside')));
    await opened.close();
  });
}

for (const size of ['small', 'large'] as const) {
  test(`a flipped bit in a table file of a ${size} state is detected before the state serves requests`, async (t) => {
    const { path } = await used(t);
    const filled = await openDirectory(path, REQUEST);
    // More data than startup verifies record by record.
    for (let i = 0; size === 'large' && i < 45; i += 1) {
      const puts = Array.from({ length: 1000 }, (_, k) => put(`${i} ${k}`, randomBytes(200).toString('hex')));
      await run(kvStateOf(filled.state), puts);
      await flush(kvStateOf(filled.state));
    }
    await filled.close();
    // Opening the directory writes LevelDB's WAL files out as tables.
    const whole = await openDirectory(path, REQUEST);
    t.strictSame(whole.repairNotices, []);
    await whole.close();
    for (const part of ['state', 'values']) {
      const copy = join(scratch(t), 'copy');
      cpSync(path, copy, { recursive: true });
      const table = fileOf(copy, part, /\.ldb$/);
      flip(table, Math.floor(random() * (statSync(table).size - 48)));
      const opened = await openDirectory(copy, REQUEST);
      t.match(opened.repairNotices, [/the state was dropped .*\.ldb: the block at \d+ fails its checksum/]);
      t.equal(opened.state.appliedThrough, 0);
      await opened.close();
    }
  });
}

test('a state marked as corrupt is dropped once, at the next start', async (t) => {
  const { path, incarnation } = await used(t);
  const opened = await openDirectory(path, REQUEST);
  opened.markStateCorrupt("its hash is not the majority's");
  await opened.close();
  const again = await openDirectory(path, REQUEST);
  t.equal(again.state.appliedThrough, 0);
  t.equal(again.identity.incarnation, incarnation);
  t.match(again.repairNotices, [/majority/]);
  await again.close();
  const third = await openDirectory(path, REQUEST);
  t.same(third.repairNotices, []);
  await third.close();
});

test('a damaged state is not dropped if nothing can rebuild it', async (t) => {
  const member = (replicaId: number, role: 'voter' | 'witness') => ({
    replicaId,
    incarnation: `${replicaId}`.repeat(32),
    address: `127.0.0.1:${replicaId}`,
    role,
  });
  for (const [others, isDropped] of [
    [[], false],
    [[member(2, 'witness')], false],
    [[member(2, 'witness'), member(3, 'voter')], true],
  ] as const) {
    const { path } = await used(t);
    const opened = await openDirectory(path, REQUEST);
    const members = [{ ...member(1, 'voter'), incarnation: opened.identity.incarnation }, ...others];
    const configuration = { clusterId: CLUSTER, alpha: 4, replaces: 0, members, acceptQuorum: 0 };
    const configurations = [{ slot: 1, configuration }];
    await call<number>((done) => opened.log.write(persist([], { configurations }), done));
    await opened.close();
    const current = join(path, 'state', 'CURRENT');
    rmSync(current);
    if (isDropped) {
      const again = await openDirectory(path, REQUEST);
      t.match(again.repairNotices, [/the state was dropped/]);
      await again.close();
      continue;
    }
    const before = readdirSync(join(path, 'state')).filter(
      (name) => name.endsWith('.ldb') || name.endsWith('.log'),
    );
    await t.rejects(openDirectory(path, REQUEST), {
      name: 'StoreError',
      message: /no other member keeps a state/,
    });
    t.strictSame(
      readdirSync(join(path, 'state')).filter((name) => before.includes(name)),
      before,
      'nothing was changed',
    );
    t.notOk(existsSync(join(path, 'state-dropped')));
  }
});

test('a directory with unrelated content is refused and left unchanged', async (t) => {
  for (const folders of [['log', 'state'], ['log'], ['photos'], ['log', 'photos']]) {
    const path = scratch(t);
    for (const folder of folders) {
      mkdirSync(join(path, folder));
      writeFileSync(join(path, folder, 'syslog.log'), 'keep');
    }
    const { kind, message } = await refused(openDirectory(path, REQUEST));
    t.equal(kind, 'foreign');
    t.match(message, new RegExp(`is not a kvd data directory: .*${folders[0]}`));
    t.strictSame(readdirSync(path).sort(), [...folders].sort());
    for (const folder of folders) t.strictSame(readdirSync(join(path, folder)), ['syslog.log']);
  }
  const path = scratch(t);
  mkdirSync(join(path, 'lost+found'));
  writeFileSync(join(path, 'kvd.out'), 'what was printed');
  const opened = await openDirectory(path, REQUEST);
  t.ok(opened.isNew, 'files and lost+found do not matter');
  await opened.close();
});

test('interrupted formatting starts over', async (t) => {
  const { path } = await used(t);
  // Simulates a crash before the identity file was written.
  rmSync(join(path, 'identity.json'));
  writeFileSync(join(path, 'formatting'), '');
  const opened = await openDirectory(path, REQUEST);
  t.match(opened, { isNew: true, mayBootstrap: true, repairNotices: [] });
  t.equal(opened.log.recovered.writeNumber, 1);
  t.notOk(existsSync(join(path, 'formatting')));
  await opened.close();
});

test('a log copied from another data directory is detected', async (t) => {
  const mine = await used(t);
  const other = join(scratch(t), 'other');
  const stranger = await openDirectory(other, REQUEST);
  await stranger.close();
  rmSync(join(mine.path, 'log'), { recursive: true });
  cpSync(join(other, 'log'), join(mine.path, 'log'), { recursive: true });
  cpSync(join(other, 'acknowledged'), join(mine.path, 'acknowledged'));
  const opened = await openDirectory(mine.path, REQUEST);
  t.equal(opened.mayBootstrap, false);
  t.match(opened.repairNotices, [/were not formatted together/]);
  t.notOk([mine.incarnation, stranger.identity.incarnation].includes(opened.identity.incarnation));
  await opened.close();
});

test('a log is verified by a child process after a failed write, and can be written again', async (t) => {
  const { path } = await used(t);
  // This replays the WAL.
  await verifyInChild(path, ['log']);
  const store = await LevelStore.open(join(path, 'log'), levelDbOptions('log'));
  const walFiles = new DiskWalFiles(join(path, 'log'));
  const loaded = await call<LoadedLog | null>((done) => loadLog(store, walFiles, done));
  if (loaded === null) throw new Error('nothing was loaded');
  const parts = {
    store,
    walFiles,
    ackFile: new DiskAckFile(join(path, 'acknowledged')),
    verify(done: Done<void>) {
      verifyInChild(path, ['log']).then(
        ({ logDamage }) => done(logDamage === null ? null : new Error(logDamage), undefined),
        (error: unknown) => done(error instanceof Error ? error : new Error(String(error)), undefined),
      );
    },
  };
  const log = new OrderedLogStore(parts, loaded);
  const write = (slot: number): Promise<number> =>
    call<number>((done) => log.write(persist([entry(slot, 'x')]), done));
  const writeNumber = await write(41);
  const writeFrame = walFiles.write.bind(walFiles);
  const failNext = (): void => {
    walFiles.write = (_frame, done) => {
      walFiles.write = writeFrame;
      store.defer(() => done(new Error('no space left on device'), undefined));
    };
  };
  failNext();
  await t.rejects(write(42), { name: 'StoreError', kind: 'no-space' });
  await t.rejects(write(42), { name: 'StoreError', kind: 'no-space' });
  const recovered = await call<RecoveredLog>((done) => log.reload(done));
  t.equal(recovered.writeNumber, writeNumber);
  t.equal(recovered.accepted.at(-1)?.slot, 41);
  t.equal(await write(42), writeNumber + 1);
  failNext();
  await t.rejects(write(43));
  parts.ackFile.write(writeNumber + 9);
  await t.rejects(
    call<RecoveredLog>((done) => log.reload(done)),
    /was acknowledged/,
  );
  await call<void>((done) => log.close(done));
});

test('running out of memory during verification is not treated as corruption', async (t) => {
  const { path } = await used(t);
  const stopping = new AbortController();
  const waits: (string | null)[] = [];
  const diskWait = {
    signal: stopping.signal,
    onWait: (reason: string | null) => {
      waits.push(reason);
      stopping.abort();
    },
  };
  await t.rejects(verifyInChild(path, ['log', 'state'], diskWait, { heapMib: 4 }), { name: 'AbortError' });
  t.match(waits, [/ended early \(.*out of memory/]);
});

test('the disk space reserve can be released and allocated again', async (t) => {
  const { path } = await used(t);
  const opened = await openDirectory(path, REQUEST);
  t.ok(existsSync(join(path, 'reserve')));
  t.equal(opened.hasReserve(), true);
  opened.setReserve(false);
  t.equal(opened.hasReserve(), false);
  t.notOk(existsSync(join(path, 'reserve')));
  opened.setReserve(true);
  const { size } = statSync(join(path, 'reserve'));
  t.ok(size > 0);
  writeFileSync(join(path, 'reserve'), 'a part of it');
  opened.setReserve(true);
  t.equal(statSync(join(path, 'reserve')).size, size, 'an incomplete reserve is filled');
  await opened.close();
});

/** Opens the directory with a disk on which `method` throws after `times` successful calls. */
async function crashAt(
  path: string,
  request: OpenDirectoryOptions,
  method: keyof FileDisk,
  times = 0,
): Promise<void> {
  const disk = new FileDisk(path);
  const real = disk[method] as (...args: unknown[]) => unknown;
  let left = times;
  const dies = (...args: unknown[]): unknown => {
    if (left === 0) throw new Error('the process dies');
    left -= 1;
    return real.apply(disk, args);
  };
  Object.defineProperty(disk, method, { value: dies });
  await openOnDisk(disk, request).then(
    () => {
      throw new Error('it was to die');
    },
    (error: Error) => {
      if (error.message !== 'the process dies') throw error;
    },
  );
}

test('a crash while a directory is quarantined and reformatted preserves its replica identity and cluster id', async (t) => {
  const asWritten = { replicaId: 1, initialCluster: null };
  for (const method of ['writeText', 'openLog', 'createAckFile', 'setReserve'] as const) {
    const path = join(scratch(t), 'data');
    const first = await openDirectory(path, { ...REQUEST, witness: true });
    first.setClusterId(CLUSTER);
    first.markLogCorrupt('it forgot a promise');
    await first.close();
    // At createAckFile and setReserve the log is already open, and only a process exit would unlock it.
    if (method === 'writeText' || method === 'openLog') await crashAt(path, asWritten, method);
    else await crashInChild(path, method);
    const opened = await openDirectory(path, asWritten);
    t.match(
      opened,
      { isNew: true, clusterId: CLUSTER, initialCluster: INITIAL_CLUSTER, mayBootstrap: false },
      method,
    );
    t.type(opened.state, WitnessState, 'a witness stays one');
    const { incarnation } = opened.identity;
    await opened.close();
    const again = await openDirectory(path, asWritten);
    t.match(
      again,
      { isNew: false, repairNotices: [], mayBootstrap: false },
      'the new directory is used from then on',
    );
    t.equal(again.identity.incarnation, incarnation);
    await again.close();
  }
});

test('a crash while a state is being dropped preserves the copy of the dropped state', async (t) => {
  for (const method of ['writeText', 'openState'] as const) {
    const { path } = await used(t);
    const opened = await openDirectory(path, REQUEST);
    opened.markStateCorrupt("its hash is not the majority's");
    await opened.close();
    // Startup crashes once before it has written anything, and once between dropping the state and creating a new one.
    await crashAt(path, REQUEST, method);
    for (let start = 0; start < 2; start += 1) {
      const again = await openDirectory(path, REQUEST);
      t.equal(again.state.appliedThrough, 0);
      await again.close();
      t.equal(await keysOf(join(path, 'state-dropped')), 30, 'the dropped state is kept');
    }
    t.notOk(existsSync(join(path, 'state-condemned')));
  }
});

/** The number of keys in a state database that is not open. */
async function keysOf(path: string): Promise<number> {
  const store = await LevelStore.open(path, levelDbOptions('state'));
  const loaded = await call<LoadedState | null>((done) => loadState(store, done));
  await call<void>((done) => store.close(done));
  return loaded?.head.keys ?? 0;
}

/** Crashes a child process, because LevelDB's lock is released only when the process exits. */
async function crashInChild(path: string, method: keyof FileDisk): Promise<void> {
  const store = new URL('../dist/', import.meta.url).href;
  const script = `
    const { FileDisk } = await import('${store}kv-file-disk.js');
    const { openOnDisk } = await import('${store}kv-directory.js');
    const disk = new FileDisk(${JSON.stringify(path)});
    disk[${JSON.stringify(method)}] = () => process.kill(process.pid, 'SIGKILL');
    await openOnDisk(disk, { replicaId: 1, initialCluster: null });`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], { stdio: 'inherit' });
  const [, signal] = (await once(child, 'exit')) as [number | null, NodeJS.Signals | null];
  if (signal !== 'SIGKILL') throw new Error('it was to die');
}
