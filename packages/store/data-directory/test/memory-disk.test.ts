/**
 * A complete in-memory data directory, corrupted the way a simulator does it and opened with the same code as a real
 * one.
 */
import { test } from 'tap';
import type { OpenDirectoryOptions, OpenedDirectory } from '../src/kv-directory.js';
import { MemoryDisk, openMemoryDirectory } from '../src/memory-disk.js';
import { SMALL_CACHE } from '../../state/test/fresh-store.js';
import {
  kvStateOf,
  BALLOT,
  call,
  entry,
  INITIAL_CLUSTER,
  flush,
  persist,
  put,
  run,
  text,
} from '../../state/test/helpers.js';

const REQUEST: OpenDirectoryOptions = { replicaId: 1, initialCluster: INITIAL_CLUSTER, state: SMALL_CACHE };

/** Returns a function that opens the disk. Incarnations are numbered so that they can be distinguished. */
function opener(disk: MemoryDisk): (request?: Partial<OpenDirectoryOptions>) => Promise<OpenedDirectory> {
  let incarnations = 0;
  const newIncarnation = (): string => {
    incarnations += 1;
    return `${incarnations}`.padStart(32, '0');
  };
  return (request = {}) => openMemoryDirectory(disk, { ...REQUEST, ...request, newIncarnation });
}

async function fill({ log, state }: OpenedDirectory): Promise<void> {
  for (let slot = 1; slot <= 10; slot += 1) {
    await call<number>((done) =>
      log.write(persist([entry(slot, 'x')], { promised: BALLOT, chosenThrough: slot - 1 }), done),
    );
    await run(kvStateOf(state), [put(`key ${slot}`, 'v')]);
  }
  await flush(kvStateOf(state));
}

test('a crash loses only what was not synced', async (t) => {
  const disk = new MemoryDisk();
  const open = opener(disk);
  const first = await open();
  await fill(first);
  await run(kvStateOf(first.state), [put('not flushed', '')]);
  let acknowledged = false;
  first.log.write(persist([entry(11, 'lost')]), () => (acknowledged = true));
  disk.crash();
  const second = await open();
  t.equal(acknowledged, false);
  t.equal(second.identity.incarnation, first.identity.incarnation);
  t.same(
    second.log.recovered.accepted.map(({ slot }) => slot),
    [10],
  );
  t.same(second.log.recovered.promised, BALLOT);
  t.equal(second.state.appliedThrough, 10);
  t.equal(text(kvStateOf(second.state).get(Buffer.from('key 3'))?.value ?? Buffer.of()), 'v');
  t.same(second.repairNotices, []);
});

test('an open disk is locked, and a wiped disk opens as new', async (t) => {
  const disk = new MemoryDisk();
  const open = opener(disk);
  const first = await open();
  await t.rejects(open(), { name: 'DirectoryError', kind: 'locked' });
  await first.close();
  await t.rejects(open({ replicaId: 2 }), { name: 'DirectoryError', kind: 'foreign' });
  const second = await open({ initialCluster: null });
  disk.wipe();
  const third = await open();
  t.match(third, { isNew: true, mayBootstrap: true, repairNotices: [] });
  t.not(third.identity.incarnation, second.identity.incarnation);
});

test('a replica loses its vote if its log or ack file is corrupt, but not if its state is lost', async (t) => {
  const damages: Record<string, (disk: MemoryDisk) => void> = {
    'a sync that lied': (disk) => disk.wal?.loseTail(1),
    'a flipped bit': (disk) => disk.log?.corrupt(disk.log.keys()[4] ?? Buffer.of(), 20),
    'no ack file': (disk) => (disk.ackFile = null),
    'no log': (disk) => disk.stores.delete('log'),
  };
  for (const [name, damage] of Object.entries(damages)) {
    const disk = new MemoryDisk();
    const open = opener(disk);
    const first = await open();
    await fill(first);
    disk.crash();
    damage(disk);
    const second = await open({ initialCluster: null });
    t.match(second, { isNew: true, mayBootstrap: false, initialCluster: INITIAL_CLUSTER }, name);
    t.equal(second.state.appliedThrough, 0);
    t.equal(disk.quarantined.length, 1);
  }
  const disk = new MemoryDisk();
  const open = opener(disk);
  const first = await open();
  await fill(first);
  disk.crash();
  disk.state?.corrupt(disk.state.keys()[2] ?? Buffer.of(), 45);
  const second = await open();
  t.match(second, { isNew: false, mayBootstrap: true });
  t.match(second.repairNotices, [/the state was dropped/]);
  t.equal(second.state.appliedThrough, 0);
  t.equal(second.log.recovered.chosenThrough, 9);
});

test('corruption while the directory is being opened has the same effect as earlier corruption', async (t) => {
  let late = 0;
  for (const part of ['log', 'state'] as const) {
    for (let at = 0, reads = Number.POSITIVE_INFINITY; at < reads; at += 1) {
      const disk = new MemoryDisk();
      const first = await opener(disk)();
      await fill(first);
      disk.crash();
      const content = disk[part];
      reads = 0;
      const second = await openMemoryDirectory(
        disk,
        { ...REQUEST, newIncarnation: () => 'e'.repeat(32) },
        (task) =>
          queueMicrotask(() => {
            if (reads === at) for (const key of content?.keys() ?? []) content?.corrupt(key, 20);
            reads += 1;
            task();
          }),
      );
      const noticed = second.repairNotices.length > 0;
      t.equal(second.isNew, noticed && part === 'log', `${part}, read ${at}`);
      t.equal(second.state.appliedThrough, noticed ? 0 : 10);
      if (noticed) late += 1;
    }
  }
  t.ok(late > 4, `${late} of the openings noticed`);
});
