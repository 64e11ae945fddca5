/** Every kind of corruption of a real data directory that startup must detect, and crashes while it is quarantined. */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import {
  closeSync,
  cpSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import type { RecoveredLog } from '@kvd/paxos';
import { type Done, WitnessState } from '@kvd/log-core';
import {
  DiskAckFile,
  DiskWalFiles,
  LevelStore,
  type LoadedLog,
  loadLog,
  OrderedLogStore,
} from '@kvd/storage';
import { type LoadedState, loadState } from '@kvd/state';
import { type OpenDirectoryOptions, openOnDisk } from '../src/kv-directory.js';
import { FileDisk, levelDbOptions, openDirectory } from '../src/kv-file-disk.js';
import { verifyInChild } from '../src/verify/state-checks.js';
import {
  kvStateOf,
  call,
  entry,
  INITIAL_CLUSTER,
  flush,
  persist,
  put,
  run,
  scratch,
} from '../../state/test/helpers.js';
import { test } from 'tap';
import { seededRandom, testSeed } from '../../../../test/support/random.js';
import { CLUSTER, REQUEST, used } from './used-directory.js';

const random = seededRandom(testSeed());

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
