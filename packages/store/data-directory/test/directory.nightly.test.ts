/** Data directories on a real file system: formatting, reopening, older formats, and the directories that are refused. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { type Entry, CLUSTER_VERSION } from '@kvd/store-protocol';
import { DirectoryError, LevelStore, type Pair, type StoreOp } from '@kvd/storage';
import { ALL_VALUES, generationPrefix, kvKey, LAST_VALUE_KEY } from '@kvd/state';
import { decodeIdentity, encodeIdentity } from '@kvd/log-directory';
import type { OpenedDirectory } from '../src/kv-directory.js';
import { levelDbOptions, openDirectory } from '../src/kv-file-disk.js';
import { verifyInChild } from '../src/verify/state-checks.js';
import {
  kvStateOf,
  BALLOT,
  call,
  del,
  INITIAL_CLUSTER,
  flush,
  kept,
  put,
  run,
  scanAll,
  scratch,
  text,
} from '../../state/test/helpers.js';
import { test } from 'tap';
import { CLUSTER, REQUEST, SMALL_PUTS, used, valueOf } from './used-directory.js';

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
