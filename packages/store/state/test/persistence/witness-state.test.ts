/** The data directory and the state of a witness, whose durable position is that of its log on disk. */
import type { Configuration, ConfigurationAt, SlotEntry, Value } from '@kvd/paxos';
import { type SnapshotReader, WitnessState } from '@kvd/log-core';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import {
  decodeIdentity,
  encodeIdentity,
  MemoryDisk,
  openDirectory,
  type OpenedDirectory,
  openMemoryDirectory,
} from '@kvd/data-directory';
import { StoreError } from '@kvd/storage';
import { KvState } from '../../src/kv-state.js';
import { SMALL_CACHE } from '../fresh-store.js';
import {
  BALLOT,
  batch,
  bytes,
  call,
  entry,
  INITIAL_CLUSTER,
  IDENTITY,
  persist,
  put,
  scratch,
} from '../helpers.js';

const REQUEST = { replicaId: 1, initialCluster: INITIAL_CLUSTER, reserve: false, state: SMALL_CACHE };
const ALPHA = 4;
const NOOP: Value = { type: 'noop' };
const REFUSED = { code: 'KVD_UNAVAILABLE', message: 'a witness keeps no state' };

/** Opens the directory as kvd does at startup. The previous instance was closed, or its process crashed. */
type Open = (witness?: boolean) => Promise<OpenedDirectory>;

function asked(witness: boolean | undefined): { readonly witness?: boolean } {
  return witness === undefined ? {} : { witness };
}

function onDisk(t: Test): { readonly open: Open } {
  const path = join(scratch(t), 'data');
  return { open: (witness) => openDirectory(path, { ...REQUEST, ...asked(witness) }) };
}

function inMemory(): { readonly disk: MemoryDisk; readonly open: Open } {
  const disk = new MemoryDisk();
  let count = 0;
  const newIncarnation = (): string => `${++count}`.padStart(32, '0');
  return {
    disk,
    open: (witness) => openMemoryDirectory(disk, { ...REQUEST, ...asked(witness), newIncarnation }),
  };
}

function configuration(replaces: number): Configuration {
  const members = [{ ...IDENTITY, role: 'witness' as const, address: 'a:1' }];
  return { clusterId: 'cd'.repeat(16), alpha: ALPHA, replaces, members, acceptQuorum: 0 };
}

function change(replaces: number): Value {
  return { type: 'configuration', configuration: configuration(replaces) };
}

function at(slot: number, replaces: number): ConfigurationAt {
  return { slot, configuration: configuration(replaces) };
}

function witnessOf({ state }: OpenedDirectory): WitnessState {
  if (state instanceof WitnessState) return state;
  throw new Error('the directory keeps a state');
}

/** Accepts slots `from` to `through`, and records the slots through `mark` as chosen. */
async function accept(
  { log }: OpenedDirectory,
  from: number,
  through: number,
  mark = through,
): Promise<void> {
  const entries: SlotEntry[] = [];
  for (let slot = from; slot <= through; slot += 1) entries.push(entry(slot, `value ${slot}`));
  await call<number>((done) => log.write(persist(entries, { promised: BALLOT, chosenThrough: mark }), done));
}

async function witness(): Promise<OpenedDirectory> {
  return inMemory().open(true);
}

const slotsOf = (list: readonly ConfigurationAt[]): number[] => list.map(({ slot }) => slot);

for (const [kind, opener] of [
  ['LevelDB', onDisk],
  ['its twin', inMemory],
] as const) {
  test(`a witness restarts at the last slot that its log knows to be chosen, on ${kind}`, async (t) => {
    const { open } = opener(t);
    const first = await open(true);
    t.match(first, { isNew: true, mayBootstrap: true, repairNotices: [] });
    t.match(witnessOf(first), { appliedThrough: 0, durableThrough: 0, configurations: [] });
    await accept(first, 1, 12, 9);
    const { state } = first;
    for (let slot = 1; slot <= 12; slot += 1) state.apply(slot, NOOP);
    t.match(state, { appliedThrough: 12, durableThrough: 9 });
    await first.close();

    const second = await open(true);
    t.match(second, { isNew: false, mayBootstrap: true, repairNotices: [] });
    t.match(witnessOf(second), { appliedThrough: 9, durableThrough: 9 });
    t.same(
      second.log.recovered.accepted.map(({ slot }) => slot),
      [10, 11, 12],
    );
    await second.close();
  });

  test(`a witness refuses the directory of a non-witness replica, and vice versa, on ${kind}`, async (t) => {
    const { open } = opener(t);
    for (const witness of [true, false]) {
      const mine = opener(t);
      const first = await mine.open(witness);
      await accept(first, 1, 3);
      await first.close();
      const refused = await mine.open(!witness).catch((error: unknown) => error);
      t.match(refused, { name: 'DirectoryError', kind: 'foreign', message: /witness/ });
      const again = await mine.open(witness);
      t.match(again, { isNew: false, repairNotices: [], identity: first.identity });
      t.equal(again.log.recovered.chosenThrough, 3);
      await again.close();
    }
    const plain = await open();
    t.ok(plain.state instanceof KvState, 'by default there is a state');
    await plain.close();
  });
}

test('a witness has no state/ directory, and only its identity file marks it as a witness', async (t) => {
  const path = join(scratch(t), 'data');
  await (await openDirectory(path, { ...REQUEST, witness: true })).close();
  t.notOk(existsSync(join(path, 'state')));
  const text = readFileSync(join(path, 'identity.json'), 'utf8');
  const identity = decodeIdentity(text);
  t.equal(identity.witness, true);
  const plain = encodeIdentity({ ...identity, witness: false });
  t.notMatch(plain, /witness/);
  t.equal(decodeIdentity(plain).witness, false);
  t.throws(() => decodeIdentity(text.replace('"witness":true,', '')), /fails its checksum/);
});

test('a witness with a corrupt log starts over as a witness, without a vote', async (t) => {
  const { disk, open } = inMemory();
  const first = await open(true);
  await accept(first, 1, 5);
  disk.crash();
  disk.log?.loseTail(1);
  const second = await open(true);
  t.match(second, { isNew: true, mayBootstrap: false, repairNotices: [/acknowledged/] });
  t.equal(witnessOf(second).appliedThrough, 0);
  t.not(second.identity.incarnation, first.identity.incarnation);
  t.equal(disk.state, undefined);
});

test('a witness skips slots in order, with an empty result for each command', async (t) => {
  const { state } = await witness();
  const value = batch([put('a', '1'), put('b', '2')]);
  t.strictSame(state.apply(1, value), [null, null]);
  t.same(state.apply(2, NOOP), []);
  t.same(state.apply(3, { type: 'batch', bytes: bytes('no batch') }), []);
  t.throws(() => state.apply(5, NOOP), /S6/);
  t.match(state, { appliedThrough: 3, stateHash: '', clusterMs: 0 });
});

test('a witness serves no snapshots', async (t) => {
  const { state } = await witness();
  await t.rejects(
    call<SnapshotReader>((done) => state.openSnapshot(done)),
    REFUSED,
  );
});

test('a flush writes nothing, and a slot is durable when the log has it', async (t) => {
  const opened = await witness();
  const { state } = opened;
  await accept(opened, 1, 6, 2);
  for (let slot = 1; slot <= 5; slot += 1) state.apply(slot, NOOP);
  t.equal(state.captureSnapshot(), 5);
  t.equal(state.durableThrough, 2);
  await call<number>((done) => opened.log.write(persist([], { chosenThrough: 6 }), done));
  await call<void>((done) => state.persistSnapshot(done));
  t.equal(state.durableThrough, 5, 'slot 6 was not applied yet');
});

test('a failed write makes nothing durable', async (t) => {
  const { disk, open } = inMemory();
  const opened = await open(true);
  const { log, state } = opened;
  await accept(opened, 1, 3);
  for (let slot = 1; slot <= 3; slot += 1) state.apply(slot, NOOP);
  disk.wal?.failWrites(new StoreError('no-space', 'full'), 'always');
  const failing = call<number>((done) => {
    log.write(persist([entry(4, 'x')], { chosenThrough: 4, configurations: [at(4, 0)] }), done);
  });
  await t.rejects(failing, { name: 'StoreError', kind: 'no-space' });
  state.apply(4, change(0));
  t.match(state, { appliedThrough: 4, durableThrough: 3 });
  disk.wal?.heal();
  await call((done) => log.reload(done));
  await call<void>((done) => state.reload(done));
  t.match(state, { appliedThrough: 3, durableThrough: 3, configurations: [] });
});

test('the state has the configurations that S9 requires', async (t) => {
  const opened = await witness();
  const { log, state } = opened;
  const upTo = (through: number): void => {
    while (state.appliedThrough < through) state.apply(state.appliedThrough + 1, NOOP);
  };
  state.apply(1, change(0));
  upTo(4);
  state.apply(5, change(1));
  state.apply(6, change(1));
  t.same(state.configurations, [at(1, 0), at(5, 1)], 'one that does not replace the latest is a no-op');
  upTo(5 + ALPHA - 2);
  t.same(slotsOf(state.configurations), [1, 5]);
  upTo(5 + ALPHA - 1);
  t.same(slotsOf(state.configurations), [5], 'in force from the next slot on');

  // Configurations in the log come first, then newer ones that were applied.
  const configurations = [at(1, 0), at(5, 1)];
  await call<number>((done) => log.write(persist([], { chosenThrough: 8, configurations }), done));
  t.same(state.configurations, [at(5, 1)]);
  upTo(9);
  state.apply(10, change(5));
  t.same(state.configurations, [at(5, 1), at(10, 5)]);
  await call<number>((done) =>
    log.write(persist([], { chosenThrough: 12, configurations: [at(5, 1), at(10, 5), at(12, 10)] }), done),
  );
  t.same(slotsOf(state.configurations), [5, 10], 'not those of slots that were not applied yet');
  await call<void>((done) => state.reload(done));
  t.equal(state.appliedThrough, 12);
  t.same(slotsOf(state.configurations), [5, 10, 12]);
});

test('a witness skips ahead to a head-only snapshot, and takes its configurations from the log', async (t) => {
  const opened = await witness();
  const { log, state } = opened;
  state.apply(1, change(0));
  const installer = state.createInstaller();
  await call<void>((done) => installer.write(Buffer.alloc(0), done));
  await call<void>((done) => installer.finish(1000, done));
  t.match(state, { appliedThrough: 1000, durableThrough: 0 });
  const configurations = [at(990, 800), at(999, 990)];
  const mark = { chosenThrough: 1000, truncatedThrough: 1000, configurations };
  await call<number>((done) => log.write(persist([], mark), done));
  t.match(state, { appliedThrough: 1000, durableThrough: 1000, configurations });
  state.apply(1001, change(999));
  t.same(slotsOf(state.configurations), [990, 999, 1001]);
});

test('a skip that was not persisted in the log is undone by a crash or a reload', async (t) => {
  const { disk, open } = inMemory();
  const first = await open(true);
  await accept(first, 1, 3);
  await call<void>((done) => first.state.createInstaller().finish(1000, done));
  disk.crash();
  const second = await open(true);
  t.match(second.state, { appliedThrough: 3, durableThrough: 3 });
  await call<void>((done) => second.state.createInstaller().finish(1000, done));
  await call<void>((done) => second.state.reload(done));
  t.equal(second.state.appliedThrough, 3);
});

test('a witness does not skip to a snapshot with records, or after an abort or a reload', async (t) => {
  const { state } = await witness();
  const withRecords = state.createInstaller();
  await t.rejects(
    call<void>((done) => withRecords.write(bytes('records'), done)),
    /has no records/,
  );
  const aborted = state.createInstaller();
  aborted.abort();
  const overtaken = state.createInstaller();
  await call<void>((done) => state.reload(done));
  for (const installer of [withRecords, aborted, overtaken])
    await t.rejects(
      call<void>((done) => installer.finish(7, done)),
      /has no records|has ended|was reloaded/,
    );
  t.equal(state.appliedThrough, 0);
});
