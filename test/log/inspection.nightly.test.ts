/** inspectLog() and storedEntries(), and what they share with replayLog(): damage, refusals, and an unchanged source. */
import { cpSync, createReadStream, readdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import {
  inspectLog,
  type OpenLogOptions,
  recoverLog,
  replayLog,
  restoreLog,
  storedEntries,
} from '@kvd/log-library';
import { OrderedLogStore } from '@kvd/storage';
import { type Test, test } from 'tap';
import {
  backupOf,
  collect,
  damageCommand,
  Digest,
  emptyDirectory,
  filesOf,
  fingerprintOf,
  flipByte,
  submitRange,
  textOf,
} from './support/closed-logs.js';
import { logCluster, PATIENT } from './support/counter-logs.js';

const SHORT_LOG = { snapshotSlots: 30, alpha: 8 };

/** A log of 100 commands, with a snapshot and a backup at index 90. */
async function closedLog(t: Test, settings: Partial<OpenLogOptions> = {}) {
  const { open, dataOf } = await logCluster(t, 1, settings);
  const log = await open(new Digest());
  await submitRange(log, 1, 90);
  const backup = await backupOf(log);
  await submitRange(log, 91, 100);
  const status = await log.status();
  const entries = await collect(log.entries({ follow: false }));
  await log.close();
  return { open, data: dataOf(1), backup, status, entries };
}

/** The indexes that storedEntries() delivers, and the error with which it ends. */
async function readable(data: string, from?: number): Promise<{ indexes: number[]; error: unknown }> {
  const indexes: number[] = [];
  try {
    for await (const { index, command } of storedEntries({ data, from }))
      indexes.push(command === textOf(index) ? index : Number.NaN);
    return { indexes, error: null };
  } catch (error) {
    return { indexes, error };
  }
}

const range = (first: number, last: number): number[] =>
  Array.from({ length: last - first + 1 }, (_, at) => first + at);

test('a directory and a backup are described, and nothing is changed or left behind', async (t) => {
  const { data, backup, status, entries } = await closedLog(t, SHORT_LOG);
  const { clusterId, firstIndex } = status;
  const scratch = emptyDirectory(t);
  const before = fingerprintOf(data);
  const common = { clusterId, version: 1, members: [{ id: 1, address: '', role: 'voter' }], damage: [] };
  t.ok(firstIndex > 1, 'the log is truncated');
  t.hasStrict(await inspectLog({ data, scratch }), {
    ...common,
    id: 1,
    snapshotIndex: 90,
    firstIndex,
    committedIndex: 100,
    index: 100,
  });
  t.hasStrict(await inspectLog({ backup }), {
    ...common,
    id: null,
    snapshotIndex: 90,
    firstIndex: 91,
    index: 90,
  });
  t.strictSame(await collect(storedEntries({ data, scratch })), entries);
  t.strictSame(await readable(data, firstIndex + 1), { indexes: range(firstIndex + 1, 100), error: null });
  t.strictSame(await readable(data, 101), { indexes: [], error: null });
  t.match(await readable(data, 1), { error: { code: 'KVD_COMPACTED' } });
  await replayLog({ data, backup, scratch, machine: new Digest(), toIndex: 95 });
  t.strictSame(fingerprintOf(data), before);
  t.strictSame(readdirSync(scratch), []);
});

test('an open directory is refused, and one that is being read cannot be opened', async (t) => {
  const { open, data } = await closedLog(t);
  for await (const _ of storedEntries({ data })) {
    await t.rejects(open(new Digest()), { code: 'KVD_STORAGE', message: /in use/ });
    t.equal((await inspectLog({ data })).index, 100, 'readers share it');
    break;
  }
  const log = await open(new Digest());
  const inUse = { code: 'KVD_STORAGE', message: /in use/ };
  await t.rejects(inspectLog({ data }), inUse);
  await t.rejects(collect(storedEntries({ data })), inUse);
  await t.rejects(replayLog({ data, machine: new Digest() }), inUse);
  t.equal(await log.submit('still working', PATIENT), 101);
});

test('a former leader has the highest index, but not the highest ballot', async (t) => {
  const { open, openThree, closeAll, dataOf } = await logCluster(t, 3);
  const logs = await openThree(() => new Digest());
  await logs[0].submit('first', PATIENT);
  const { leader } = await logs[0].status();
  const others = [1, 2, 3].filter((id) => id !== leader);
  const isolated = logs[leader - 1] as (typeof logs)[0];
  await isolated.read(() => undefined, PATIENT);
  await Promise.all(others.map((id) => logs[id - 1]?.close()));
  await Promise.allSettled(['a', 'b', 'c'].map((text) => isolated.submit(text, { timeoutMs: 500 })));
  await isolated.close();
  const [successor] = await Promise.all(others.map((id) => open(new Digest(), id)));
  await successor?.submit('acknowledged', PATIENT);
  await closeAll();

  const stale = await inspectLog({ data: dataOf(leader) });
  const current = await inspectLog({ data: dataOf(others[0] as number) });
  t.hasStrict(stale, { committedIndex: 1, index: 4 });
  t.equal(current.index, 2);
  t.ok(current.ballot.counter > stale.ballot.counter);
  const data = dataOf(leader);
  const incomplete = { code: 'KVD_STORAGE', message: /whether they were committed/ };
  const entries = storedEntries({ data });
  t.match((await entries.next()).value, { command: 'first' });
  await t.rejects(entries.next(), incomplete, 'only committed commands');
  await t.rejects(replayLog({ data, machine: new Digest() }), incomplete);
  await recoverLog({ data });
  const recovered = await collect(storedEntries({ data, unknownOutcomes: true }));
  t.match(recovered, [{ command: 'first', index: 1 }, { command: 'a' }, { command: 'b' }, { command: 'c' }]);
  t.ok((recovered[1]?.index ?? 0) > 1e15, 'the index 2 means the acknowledged command');
});

test('damaged history leaves the other commands and the snapshot usable', async (t) => {
  const { data } = await closedLog(t, { ...SHORT_LOG, retainBytes: 2 ** 30 });
  for (const index of [20, 21]) damageCommand(data, index);
  const before = fingerprintOf(data);
  t.match(await inspectLog({ data }), {
    index: 100,
    firstIndex: 1,
    recoverable: true,
    damage: [/fails its checksum/],
  });
  t.match(await readable(data), {
    indexes: range(1, 19),
    error: { code: 'KVD_STORAGE', message: /command 20 cannot be read.* index 22$/, nextIndex: 22 },
  });
  t.strictSame(await readable(data, 22), { indexes: range(22, 100), error: null });
  t.equal((await replayLog({ data, machine: new Digest() })).index, 100);
  await t.rejects(replayLog({ data, machine: new Digest(), toIndex: 20 }), {
    code: 'KVD_STORAGE',
    message: /toIndex can be 0 to 19, or 90 to 100$/,
  });
  t.strictSame(fingerprintOf(data), before);
  t.strictSame(await recoverLog({ data }), { index: 100 });
});

/** Leaves the log as a crash would before it has recorded any history. */
const keepAsVotes = (t: Test): void => void t.capture(OrderedLogStore.prototype, 'markHistory');

test('damage to a chosen slot that is not history yet leaves the end of the log known', async (t) => {
  keepAsVotes(t);
  const { open, data } = await closedLog(t);
  // A start moves the checkpoint past the damaged write.
  await (await open(new Digest())).close();
  damageCommand(data, 50);
  const found = await inspectLog({ data });
  t.hasStrict([found.index, found.damage.length, found.recoverable], [100, 1, false]);
  t.strictSame(await readable(data, 51), { indexes: range(51, 100), error: null });
  t.equal((await replayLog({ data, machine: new Digest() })).index, 100);
  await t.rejects(recoverLog({ data }), { code: 'KVD_STORAGE' });
});

test('a log with a damaged vote is read up to that vote', async (t) => {
  keepAsVotes(t);
  const { data, status } = await closedLog(t);
  damageCommand(data, 96);
  const before = fingerprintOf(data);
  t.match(await inspectLog({ data }), { clusterId: status.clusterId, id: 1, index: 95, damage: [/log\//] });
  t.match(await readable(data), { indexes: range(1, 95), error: { code: 'KVD_STORAGE' } });
  t.equal((await replayLog({ data, machine: new Digest(), toIndex: 95 })).index, 95);
  await t.rejects(replayLog({ data, machine: new Digest() }), { code: 'KVD_STORAGE', message: /0 to 95$/ });
  t.strictSame(fingerprintOf(data), before);
});

test('whichever other part is damaged, the rest is reported', async (t) => {
  const { data: intact, backup, status, entries } = await closedLog(t, SHORT_LOG);
  const all = entries.map(({ index }) => index);
  const remove = (part: string) => (data: string) =>
    rmSync(path.join(data, 'kvd-log', part), { recursive: true });
  const flip = (part: string, pattern: RegExp, offset: number) => (data: string) => {
    for (const file of filesOf(data, part, pattern)) flipByte(file, offset);
  };
  for (const [name, harm, index, indexes] of [
    ["the machine's bytes", flip('snapshots', /^snapshot-/, -30), 100, all],
    ['the head of the snapshot', flip('snapshots', /^snapshot-/, 12), 90, all.slice(0, -10)],
    ['one copy of the index', flip('snapshots', /^commands-/, -1), 100, all],
    ['the identity', flip('.', /^identity/, 12), 100, all],
    ['the ack file', remove('acknowledged'), 100, all],
    ["LevelDB's manifest", flip('log', /^MANIFEST/, 12), 90, []],
    ['the log', remove('log'), 90, []],
    ['the snapshots', remove('snapshots'), 90, all.slice(0, -10)],
  ] as const) {
    const data = emptyDirectory(t);
    cpSync(intact, data, { recursive: true, filter: (file) => path.basename(file) !== 'reserve' });
    harm(data);
    const before = fingerprintOf(data);
    const found = await inspectLog({ data });
    t.hasStrict(found, { clusterId: status.clusterId, id: 1, index }, name);
    t.ok(found.damage.length > 0, found.damage.join('; '));
    t.strictSame((await readable(data)).indexes, indexes);
    t.equal((await replayLog({ data, backup, machine: new Digest(), toIndex: 90 })).index, 90);
    t.strictSame(fingerprintOf(data), before);
    t.equal(found.recoverable, await recoverLog({ data }).then(Boolean, () => false));
  }
});

test('a damaged backup is described, and never reaches a machine', async (t) => {
  const { backup } = await closedLog(t);
  const bytes = backup[0] as Buffer;
  const flipped = Buffer.from(bytes).fill(0xff, bytes.length - 30, bytes.length - 29);
  for (const damaged of [flipped, bytes.subarray(0, -1)]) {
    t.match(await inspectLog({ backup: [damaged] }), { index: 90, damage: [/the backup is damaged/] });
    const machine = new Digest();
    await t.rejects(replayLog({ backup: [damaged], machine }), { code: 'KVD_STORAGE' });
    t.equal(machine.restoredAt, null);
  }
});

test('bad arguments and files of another kind are refused, and leave nothing behind', async (t) => {
  const root = emptyDirectory(t);
  const [file, missing] = [path.join(root, 'notes'), path.join(root, 'missing')];
  writeFileSync(file, 'These notes are not a backup.');
  const machine = new Digest();
  for (const call of [
    () => inspectLog(undefined as never),
    () => inspectLog({}),
    () => inspectLog({ data: root, backup: [] }),
    () => inspectLog({ data: 7 as never }),
    () => inspectLog({ backup: file as never }),
    () => inspectLog({ data: root, scratch: '' }),
    () => collect(storedEntries({ data: root, from: 0 })),
    () => collect(storedEntries({ backup: [] } as never)),
    () => replayLog({ machine }),
    () => replayLog({ data: root } as never),
    () => replayLog({ data: root, machine, toIndex: 1.5 }),
    () => replayLog({ data: root, machine, toIndex: 1, toTimeMs: 1 }),
    () => replayLog({ data: root, machine, toTimeMs: new Date() as never }),
    () => replayLog({ data: root, machine, onApplied: true as never }),
    () => restoreLog({ from: [], data: missing, id: 0 }),
  ])
    await t.rejects<unknown>(call, { code: 'KVD_BAD_REQUEST' }, String(call));
  for (const [source, message] of [
    [() => ({ data: root }), /has no log/],
    [() => ({ data: missing }), /does not exist/],
    [() => ({ data: file }), /not a directory/],
    [() => ({ backup: createReadStream(file) }), /not a backup of kvd\/log/],
    [() => ({ backup: [] }), /not a backup of kvd\/log/],
    [() => ({ backup: createReadStream(missing) }), /ENOENT/],
  ] as const) {
    await t.rejects(inspectLog({ ...source(), scratch: root }), { code: 'KVD_STORAGE', message });
    await t.rejects(replayLog({ ...source(), scratch: root, machine }), { code: 'KVD_STORAGE', message });
  }
  t.strictSame(readdirSync(root), ['notes']);
});
