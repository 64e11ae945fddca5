/** The acceptor's log, in memory and on LevelDB: what it persists, truncates and rejects, and how it fails. */
import type { Configuration, SlotEntry, Persist, RecoveredLog } from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { createMemoryLog, levelDbOptions, verifyLogPart } from '@kvd/data-directory';
import type { KeyRange, OrderedStore } from '../../src/database/ordered-store.js';
import { MemoryContent, MemoryStore } from '../../src/database/memory-store.js';
import { OrderedLogStore } from '../../src/log/log-store.js';
import { LevelStore } from '../../src/leveldb/level-store.js';
import { initialLogOps, emptyLog, type LoadedLog, loadLog } from '../../src/wal/log-loader.js';
import { MemoryWalFiles } from '../../src/wal/memory-wal-files.js';
import { entryKey, commitKey } from '../../src/records/log-records.js';
import { DiskAckFile, formatAckFile, MemoryAckFile, type AckFile } from '../../src/log/ack-file.js';
import {
  BALLOT,
  call,
  entry,
  IDENTITY,
  INCARNATION,
  persist,
  randomFrom,
  scratch,
} from '../../../../store/state/test/helpers.js';
import { writeWithoutWal } from '../../../../verify/sim/src/bugs/wal-bugs.js';
import { testSeed } from '../../../../../test/support/random.js';

const KINDS = ['a memory store', 'LevelDB'] as const;

interface Rig {
  readonly log: OrderedLogStore;
  readonly store: OrderedStore;
  readonly side: AckFile;
}

async function rig(t: Test, kind: (typeof KINDS)[number]): Promise<Rig> {
  if (kind === 'a memory store') return memoryRig();
  const path = scratch(t);
  const store = await LevelStore.open(join(path, 'log'), { ...levelDbOptions('log'), createIfMissing: true });
  t.teardown(() => call<void>((done) => store.close(done)));
  await call<void>((done) => store.batch(initialLogOps(IDENTITY), done));
  writeFileSync(join(path, 'side'), formatAckFile(1));
  const ackFile = new DiskAckFile(join(path, 'side'));
  const log = new OrderedLogStore(
    { store, ackFile, walFiles: new MemoryWalFiles(), verify: (done) => done(null, undefined) },
    emptyLog(IDENTITY),
  );
  return { log, store, side: ackFile };
}

function memoryRig(): Rig & { readonly content: MemoryContent; readonly side: MemoryAckFile } {
  const content = new MemoryContent();
  content.apply(initialLogOps(IDENTITY));
  const store = new MemoryStore(content);
  const ackFile = new MemoryAckFile(formatAckFile(1));
  const walFiles = new MemoryWalFiles();
  const verify = (done: Done<void>): void => verifyLogPart(new MemoryStore(content), ackFile, walFiles, done);
  return {
    content,
    store,
    side: ackFile,
    log: new OrderedLogStore({ store, ackFile, walFiles, verify }, emptyLog(IDENTITY)),
  };
}

/** For the tests of the database's records. Each write is a batch of its own, with its entries. */
function databaseRig(): ReturnType<typeof memoryRig> {
  const parts = memoryRig();
  writeWithoutWal(parts.log);
  return parts;
}

const write = (log: OrderedLogStore, batch: Persist): Promise<number> =>
  call<number>((done) => log.write(batch, done));
const reload = (log: OrderedLogStore): Promise<RecoveredLog> =>
  call<RecoveredLog>((done) => log.reload(done));
/** A replay changes the database, so the log must be reloaded before its next write. */
async function verify({ log, store, side }: Rig): Promise<void> {
  // One task may queue the next.
  for (let step = 0; step < 8; step += 1)
    await new Promise<void>((resolve) => log.wal.queue.whenIdle(resolve));
  await call<void>((done) => verifyLogPart(store, side, log.dependencies.walFiles, done));
}
const read = (log: OrderedLogStore, from: number, through: number, bytesMax = 1e6): Promise<SlotEntry[]> =>
  call<SlotEntry[]>((done) => log.read(from, through, bytesMax, done));
const slotsOf = (entries: readonly SlotEntry[]): number[] => entries.map(({ slot }) => slot);

function configuration(replaces: number): Configuration {
  const members = [{ ...IDENTITY, role: 'voter' as const, address: 'a:1' }];
  return { clusterId: 'cd'.repeat(16), alpha: 4, replaces, members, acceptQuorum: 0 };
}

for (const kind of KINDS) {
  test(`everything written is recovered, on ${kind}`, async (t) => {
    const { log } = await rig(t, kind);
    t.match(log.recovered, {
      identity: IDENTITY,
      writeNumber: 1,
      chosenThrough: 0,
      accepted: [],
      configurations: [],
    });
    t.equal(
      await write(log, persist([entry(1, 'one'), entry(2, 'two'), entry(4, 'four')], { promised: BALLOT })),
      2,
    );
    const configurations = [{ slot: 1, configuration: configuration(0) }];
    const higher = { counter: 9, replicaId: 2, incarnation: 'cd'.repeat(16) };
    const noop: SlotEntry = { slot: 2, ballot: higher, value: { type: 'noop' }, chosen: true };
    t.equal(await write(log, persist([noop], { promised: higher, chosenThrough: 2, configurations })), 3);
    const initialMembers: SlotEntry = {
      ...noop,
      slot: 5,
      value: { type: 'configuration', configuration: configuration(1) },
    };
    t.equal(await write(log, persist([initialMembers])), 4);

    const recovered = await reload(log);
    t.match(recovered, {
      identity: IDENTITY,
      writeNumber: 4,
      promised: higher,
      chosenThrough: 2,
      truncatedThrough: 0,
    });
    t.same(recovered.configurations, configurations);
    t.same(slotsOf(recovered.accepted), [4, 5]);
    t.same(recovered.accepted[1], initialMembers);
    t.equal(log.recovered, recovered);
    const [first, second] = await read(log, 1, 2);
    t.same(Buffer.from(first?.value.type === 'batch' ? first.value.bytes : []).toString(), 'one');
    t.same(second, noop);
    t.equal(await write(log, persist([], { promised: BALLOT })), 5, 'numbers go on');
  });

  test(`reads return pages without gaps, at least one entry each, on ${kind}`, async (t) => {
    const { log } = await rig(t, kind);
    await write(log, persist([1, 2, 3, 4, 5, 7].map((slot) => entry(slot, 'x'.repeat(500)))));
    t.same(slotsOf(await read(log, 1, 5)), [1, 2, 3, 4, 5]);
    t.same(slotsOf(await read(log, 2, 3)), [2, 3]);
    t.same(slotsOf(await read(log, 4, 9)), [4, 5], 'ends at a gap');
    t.same(slotsOf(await read(log, 6, 9)), []);
    t.same(slotsOf(await read(log, 1, 5, 1200)), [1, 2]);
    t.same(slotsOf(await read(log, 1, 5, 1)), [1]);
    t.same(slotsOf(await read(log, 3, 2)), []);
    await write(log, persist([], { chosenThrough: 5, truncatedThrough: 3 }));
    t.same(slotsOf(await read(log, 3, 5)), []);
    t.same(slotsOf(await read(log, 4, 5)), [4, 5]);
  });

  test(`after random writes, truncations and reloads the log matches a reference Map, on ${kind}`, async (t) => {
    const seed = testSeed(77);
    t.comment(`KVD_TEST_SEED=${seed}`);
    const random = randomFrom(seed);
    const pick = (n: number): number => Math.floor(random() * n);
    const parts = await rig(t, kind);
    const { log } = parts;
    const model = new Map<number, string>();
    let [chosen, cut, last, writes] = [0, 0, 0, 1];
    for (let step = 0; step < 300; step += 1) {
      const entries: SlotEntry[] = [];
      for (let i = pick(6); i > 0; i -= 1) {
        const slot = chosen + 1 + pick(20);
        const content = `${slot}.${step}.${i}`;
        entries.push(entry(slot, content));
        model.set(slot, content);
        last = Math.max(last, slot);
      }
      while (pick(2) === 0 && model.has(chosen + 1)) chosen += 1;
      if (pick(10) === 0) cut = Math.max(cut, chosen - pick(10));
      for (const slot of model.keys()) if (slot <= cut) model.delete(slot);
      const more = pick(8) === 0 ? { promised: { ...BALLOT, counter: step } } : {};
      writes += 1;
      const writeNumber = await write(
        log,
        persist(entries, { ...more, chosenThrough: chosen, truncatedThrough: cut }),
      );
      if (writeNumber !== writes) t.fail(`step ${step} has write number ${writeNumber}, not ${writes}`);
      if (step % 50 !== 49) continue;
      await verify(parts);
      const recovered = await reload(log);
      t.match(recovered, { chosenThrough: chosen, truncatedThrough: cut, writeNumber: writes });
      const kept = [...model.keys()].sort((a, b) => a - b);
      t.same(
        slotsOf(recovered.accepted),
        kept.filter((slot) => slot > chosen),
      );
      const wrong = (await read(log, cut + 1, last)).filter(
        ({ slot, value }) =>
          value.type !== 'batch' || Buffer.from(value.bytes).toString() !== model.get(slot),
      );
      t.same(wrong, []);
    }
  });
}

test('a snapshot far ahead removes all earlier entries', async (t) => {
  const parts = memoryRig();
  const { log } = parts;
  await write(log, persist([entry(1, 'a'), entry(2, 'b'), entry(9, 'c')]));
  await write(
    log,
    persist([entry(3, 'late'), entry(1_000_001, 'new')], {
      chosenThrough: 1_000_000,
      truncatedThrough: 1_000_000,
    }),
  );
  await verify(parts);
  const recovered = await reload(log);
  t.match(recovered, { chosenThrough: 1_000_000, truncatedThrough: 1_000_000 });
  t.same(slotsOf(recovered.accepted), [1_000_001]);
});

test('old commit records are removed even when no entries are truncated', async (t) => {
  const parts = databaseRig();
  const { log, content } = parts;
  const commits = (): number => content.keys().filter((key) => key[0] === commitKey(1)[0]).length;
  for (let slot = 1; slot <= 500; slot += 1) {
    const truncatedThrough = slot % 100 === 0 ? slot - 10 : 0;
    await write(log, persist([entry(slot, 'x')], { chosenThrough: slot, truncatedThrough }));
  }
  t.ok(commits() < 150, `${commits()} commit records are kept`);
  await verify(parts);
  // Write only promises, while an old entry remains in the log.
  for (let counter = 1; counter <= 5000; counter += 1)
    await write(log, persist([], { promised: { ...BALLOT, counter } }));
  t.ok(commits() < 4500, `${commits()} commit records are kept`);
  await verify(parts);
  t.same(slotsOf(await read(log, 491, 500)).length, 10);
});

test('truncated entries that were resurrected are ignored', async (t) => {
  const parts = databaseRig();
  const { log, content } = parts;
  await write(log, persist([entry(1, 'one'), entry(2, 'two')]));
  const old = [entryKey(1), commitKey(1)].map((key) => ({ key, value: content.get(key) ?? null }));
  for (let slot = 3; slot <= 300; slot += 1)
    await write(log, persist([entry(slot, 'x')], { chosenThrough: slot, truncatedThrough: slot - 10 }));
  for (const { key } of old) t.equal(content.get(key), undefined, 'it was deleted');
  // LevelDB could resurrect them like this under an earlier release.
  content.apply(old);
  await verify(parts);
  t.match(await reload(log), { truncatedThrough: 290, chosenThrough: 300 });
  t.same(slotsOf(await read(log, 291, 300)).length, 10);
});

/** Reports a given size, and records the ranges that it was asked to compact. */
class SizedStore extends MemoryStore {
  size = 0;
  readonly compacted: KeyRange[] = [];

  override bytes(_range: KeyRange | null, done: Done<number>): void {
    this.defer(() => done(null, this.size));
  }

  override compact(range: KeyRange, done: Done<void>): void {
    this.compacted.push(range);
    this.size /= 2;
    this.defer(() => done(null, undefined));
  }
}

test('truncated entries are compacted once the log has grown enough', async (t) => {
  const content = new MemoryContent();
  content.apply(initialLogOps(IDENTITY));
  const store = new SizedStore(content);
  const ackFile = new MemoryAckFile(formatAckFile(1));
  const verify = (done: Done<void>): void => done(null, undefined);
  const log = new OrderedLogStore(
    { store, ackFile, walFiles: new MemoryWalFiles(), verify, deadBytesMax: 100 },
    emptyLog(IDENTITY),
  );
  writeWithoutWal(log);
  let slot = 0;
  const cutAt = async (size: number): Promise<number> => {
    slot += 1;
    store.size = size;
    await write(log, persist([entry(slot, 'a')], { chosenThrough: slot, truncatedThrough: slot - 1 }));
    await new Promise((soon) => setImmediate(soon));
    return store.compacted.length;
  };
  t.equal(await cutAt(1_000), 0, 'nothing is cut yet');
  t.equal(await cutAt(99), 0);
  t.equal(await cutAt(1_000), 1);
  t.same(store.compacted[0], { gte: entryKey(0), lt: entryKey(slot) }, 'only the removed slots');
  t.equal(await cutAt(849), 1, '500 bytes were left');
  t.equal(await cutAt(850), 2);
  store.size = 10_000;
  await write(log, persist([entry(slot + 1, 'a')]));
  await new Promise((soon) => setImmediate(soon));
  t.equal(store.compacted.length, 2, 'a write that removes nothing compacts nothing');
});

function failNextFrame({ dependencies: { store, walFiles } }: OrderedLogStore, error: Error): void {
  const writeFrame = walFiles.write.bind(walFiles);
  walFiles.write = (_frame, done) => {
    walFiles.write = writeFrame;
    store.defer(() => done(error, undefined));
  };
}

test('after a write error the log refuses writes until it is reloaded', async (t) => {
  const { log } = memoryRig();
  await write(log, persist([entry(1, 'a')]));
  failNextFrame(log, new Error('disk on fire'));
  await t.rejects(write(log, persist([entry(2, 'b')])), {
    code: 'KVD_STORAGE',
    kind: 'io',
    message: /disk on fire/,
  });
  await t.rejects(write(log, persist([entry(2, 'b')])), /disk on fire/, 'even if the disk works again');
  t.same(slotsOf(await read(log, 1, 2)), [1], 'reads still work');
  const recovered = await reload(log);
  t.same(slotsOf(recovered.accepted), [1]);
  t.equal(await write(log, persist([entry(2, 'b')])), 3);
});

test('a reload after a failed write verifies the disk', async (t) => {
  const { log, content } = memoryRig();
  for (let slot = 1; slot <= 5; slot += 1)
    await write(log, persist([entry(slot, 'x')], { chosenThrough: slot }));
  failNextFrame(log, new Error('no space left on device'));
  await t.rejects(write(log, persist([entry(6, 'x')])), { name: 'StoreError', kind: 'no-space' });
  content.corrupt(entryKey(1), 20);
  await t.rejects(reload(log), { name: 'StoreError', kind: 'damaged' });
  await t.rejects(
    write(log, persist([entry(6, 'x')])),
    { name: 'StoreError', kind: 'damaged' },
    'and refuses writes from then on',
  );
});

test('a reload waits for the write in flight', async (t) => {
  const { log } = memoryRig();
  const written = write(log, persist([entry(1, 'a')]));
  t.throws(() => log.write(persist([]), () => {}), /S1/, 'one write at a time');
  const recovered = await reload(log);
  t.equal(await written, 2);
  t.same(slotsOf(recovered.accepted), [1]);
});

for (const kind of KINDS) {
  test(`a reload does not interrupt reads, ${kind}`, async (t) => {
    const { log } = await rig(t, kind);
    const slots = [1, 2, 3, 4, 5];
    const entries = slots.map((slot) => entry(slot, 'x'));
    await write(log, persist(entries, { chosenThrough: 5 }));
    for (let i = 0; i < 5; i += 1) {
      let reloading = true;
      const reads = [read(log, 1, 5), read(log, 1, 5)];
      const reloaded = reload(log).finally(() => {
        reloading = false;
      });
      while (reloading) {
        reads.push(read(log, 1, 5));
        // Slows down, so that a slow disk does not pile up thousands of reads.
        await new Promise((soon) => (reads.length < 50 ? setImmediate(soon) : setTimeout(soon, 1)));
      }
      await reloaded;
      const results = new Set((await Promise.all(reads)).map((found) => slotsOf(found).join()));
      t.same([...results], [slots.join()]);
    }
  });
}

test('a chosen entry that is damaged or missing is an error, not the end of the log', async (t) => {
  const { log, content } = databaseRig();
  await write(
    log,
    persist(
      [1, 2, 3, 4].map((slot) => entry(slot, 'x')),
      { chosenThrough: 4 },
    ),
  );
  content.corrupt(entryKey(2), 30);
  t.same(slotsOf(await read(log, 1, 4)), [1], 'a read ends before it');
  await t.rejects(read(log, 2, 4), { name: 'StoreError', kind: 'damaged' });
  content.drop(entryKey(2));
  await t.rejects(read(log, 2, 4), /slot 2 is chosen, but its record is missing/);
  t.same(slotsOf(await read(log, 3, 4)), [3, 4]);
});

test('verification detects every kind of data loss', async (t) => {
  const damages: Record<string, (content: MemoryContent) => void> = {
    'a lost tail': (content) => content.loseTail(1),
    'a commit record gone': (content) => content.drop(commitKey(4)),
    'an entry gone': (content) => content.drop(entryKey(3)),
    'the last entry gone': (content) => content.drop(entryKey(6)),
    'an entry damaged': (content) => content.corrupt(entryKey(2), 3),
    'a commit record damaged': (content) => content.corrupt(commitKey(5), 20),
    'the head damaged': (content) => content.corrupt(Buffer.from('h'), 20),
    'the head gone': (content) => content.drop(Buffer.from('h')),
    'the identity gone': (content) => content.drop(Buffer.from('i')),
    'the configurations gone': (content) => content.drop(Buffer.from('c')),
  };
  for (const [name, damage] of Object.entries(damages)) {
    const parts = databaseRig();
    for (let slot = 1; slot <= 6; slot += 1) {
      const configurations =
        slot === 1 ? { configurations: [{ slot: 1, configuration: configuration(0) }] } : {};
      await write(parts.log, persist([entry(slot, 'x')], { chosenThrough: slot - 1, ...configurations }));
    }
    await verify(parts);
    damage(parts.content);
    await t.rejects(verify(parts), { name: 'StoreError', kind: 'damaged' }, name);
  }
});

test('an entry overwritten by an older version of itself is detected', async (t) => {
  const parts = databaseRig();
  await write(parts.log, persist([entry(1, 'old')]));
  const old = parts.content.get(entryKey(1));
  await write(parts.log, persist([entry(1, 'new')]));
  await verify(parts);
  parts.content.apply([{ key: entryKey(1), value: old ?? null }]);
  await t.rejects(verify(parts), /slot 1 was last written by commit record 3, not 2/);
});

test('the ack file survives one torn sector, but not two', (t) => {
  const side = new MemoryAckFile(formatAckFile(1));
  for (const writeNumber of [2, 3, 4]) side.write(writeNumber);
  t.equal(side.read(), 4);
  side.bytes.fill(0x55, 0, 100);
  t.equal(side.read(), 3, 'the number before');
  side.write(4);
  t.equal(side.read(), 4);
  side.bytes.fill(0, 0, 512);
  side.bytes.fill(0, 512, 1024);
  t.throws(() => side.read(), { name: 'StoreError', kind: 'damaged' });
  t.end();
});

test('the memory store never invokes a callback synchronously', async (t) => {
  const log = createMemoryLog({ replicaId: 2, incarnation: INCARNATION });
  let completed = false;
  const done = write(log, persist([entry(1, 'a')])).then(() => (completed = true));
  t.equal(completed, false);
  await done;
  t.equal(completed, true);
});

test('a last batch of the database that is torn at any byte is dropped, and everything acknowledged is kept', async (t) => {
  const path = scratch(t);
  const live = join(path, 'log');
  const options = levelDbOptions('log');
  const store = await LevelStore.open(live, { ...options, createIfMissing: true });
  await call<void>((done) => store.batch(initialLogOps(IDENTITY), done));
  const sidePath = join(path, 'side');
  writeFileSync(sidePath, formatAckFile(1));
  const log = new OrderedLogStore(
    {
      store,
      walFiles: new MemoryWalFiles(),
      ackFile: new DiskAckFile(sidePath),
      verify: (done) => done(null, undefined),
    },
    emptyLog(IDENTITY),
  );
  writeWithoutWal(log);
  for (let slot = 1; slot <= 3; slot += 1)
    await write(log, persist([entry(slot, `value ${slot}`)], { chosenThrough: slot - 1 }));
  const walName = readdirSync(live).find((name) => name.endsWith('.log')) ?? '';
  const acknowledged = { size: statSync(join(live, walName)).size, side: readFileSync(sidePath) };
  await write(log, persist([entry(4, 'the last one')], { promised: { ...BALLOT, counter: 9 } }));
  const wal = readFileSync(join(live, walName));
  await call<void>((done) => log.close(done));

  const files = readdirSync(live).map((name) => ({ name, bytes: readFileSync(join(live, name)) }));
  let [kept, lost] = [0, 0];
  for (let end = acknowledged.size; end <= wal.length; end += 1) {
    const copy = join(path, `copy-${end}`);
    mkdirSync(copy);
    for (const { name, bytes } of files)
      writeFileSync(join(copy, name), name === walName ? wal.subarray(0, end) : bytes);
    const torn = await LevelStore.open(copy, options);
    // This write was never acknowledged: the ack file does not have its number.
    const side = new MemoryAckFile(acknowledged.side);
    await call<void>((done) => verifyLogPart(torn, side, new MemoryWalFiles(), done));
    const loaded = await call<LoadedLog | null>((done) => loadLog(torn, new MemoryWalFiles(), done));
    const slots = slotsOf(loaded?.recovered.accepted ?? []);
    const whole = slots.length === 2;
    const found = `slots ${slots.join()}, promised ${loaded?.recovered.promised.counter}`;
    if (found !== (whole ? 'slots 3,4, promised 9' : 'slots 3, promised 0'))
      t.fail(`cut at ${end}: ${found}`);
    if (whole) kept += 1;
    else lost += 1;
    // With the newer ack file the write counts as acknowledged, so its loss must be detected.
    const ahead = new MemoryAckFile(readFileSync(sidePath));
    const verdict = call<void>((done) => verifyLogPart(torn, ahead, new MemoryWalFiles(), done));
    if (whole) await verdict;
    else {
      const reason = await verdict.then(() => 'the loss was not detected', String);
      if (!reason.includes('was acknowledged')) t.fail(`cut at ${end}: ${reason}`);
    }
    await call<void>((done) => torn.close(done));
  }
  t.equal(kept, 1);
  t.equal(lost, wal.length - acknowledged.size);
});
