/** Damaged history is repaired from peers, or is a hole if none has it. No replica loses its vote, its state or other history for it. */
import { EventEmitter, once } from 'node:events';
import {
  closeSync,
  existsSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { type FileHandle, open as openFile } from 'node:fs/promises';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import {
  type Log,
  type OpenLogOptions,
  openLog,
  recoverLog,
  replayLog,
  storedEntries,
} from '@kvd/log-library';
import { type Test, test } from 'tap';
import { kvctl } from './support/admin.js';
import { filesOf as storedFiles } from './support/closed-logs.js';
import { logCluster, PATIENT, until } from './support/counter-logs.js';

class Texts {
  count = 0;
  apply(_text: string): number {
    return ++this.count;
  }
  snapshot(): Uint8Array[] {
    return [Buffer.from(JSON.stringify(this.count))];
  }
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.count = (await json(chunks)) as number;
  }
}

type TextLog = Log<string, number>;
/** A replica waits three election timeouts for a peer that might spare it a gap. */
const AWAITS_PEERS = { electionTimeoutMs: 10_000 };
const COUNT = 200;
const textOf = (index: number): string => `<command ${index}>`;
const ALL = Array.from({ length: COUNT }, (_, i) => textOf(i + 1));

async function filled(t: Test, size: number, settings: Partial<OpenLogOptions> = {}) {
  const cluster = await logCluster(t, size, {
    retainBytes: 2 ** 30,
    snapshotSlots: 10,
    alpha: 8,
    ...settings,
  });
  const open = (id = 1): Promise<TextLog> => cluster.open(new Texts(), id);
  const logs = await Promise.all(Array.from({ length: size }, (_, i) => open(i + 1)));
  for (const log of logs) await until(async () => (await log.status()).ready);
  for (const text of ALL) await logs[0]?.submit(text, PATIENT);
  for (const log of logs) await log.read(() => undefined, PATIENT);
  const filesOf = (id: number, part: string): string[] => storedFiles(cluster.dataOf(id), part, /./);
  const flip = (id: number, index: number): void => {
    for (const file of filesOf(id, 'log').filter((name) => name.endsWith('.wal')))
      for (let at = 0; (at = readFileSync(file).indexOf(textOf(index))) >= 0;) flipByte(file, at);
  };
  const flipSnapshot = (id: number): void => {
    for (const file of filesOf(id, 'snapshots'))
      if (path.basename(file).startsWith('snapshot-')) flipByte(file, 20);
  };
  return { ...cluster, open, flipSnapshot, logs: logs as [TextLog, TextLog, TextLog], filesOf, flip };
}

function flipByte(file: string, offset: number): void {
  const fd = openSync(file, 'r+');
  writeSync(fd, Buffer.of(readFileSync(file).readUInt8(offset) ^ 1), 0, 1, offset);
  closeSync(fd);
}

async function commandsOf(log: TextLog, from = 1): Promise<string[]> {
  const commands: string[] = [];
  for await (const { command } of log.entries({ from, follow: false })) commands.push(command);
  return commands;
}

/** Reads on after each hole, and notes where it was. */
async function textsAround(
  read: (from: number) => AsyncIterable<{ index: number; command: unknown }>,
): Promise<unknown[]> {
  const found: unknown[] = [];
  for (let from = 1; ;) {
    try {
      for await (const { index, command } of read(from)) {
        found.push(command);
        from = index + 1;
      }
      return found;
    } catch (error) {
      const { code, nextIndex } = error as { code: string; nextIndex?: number };
      if (code !== 'KVD_STORAGE' || nextIndex === undefined) throw error;
      found.push({ hole: [from, nextIndex] });
      from = nextIndex;
    }
  }
}

const historyOf = (log: TextLog): Promise<unknown[]> =>
  textsAround((from) => log.entries({ from, follow: false }));
const storedHistoryOf = (data: string): Promise<unknown[]> =>
  textsAround((from) => storedEntries({ data, from }));
/** All commands, but for a hole from `from` up to `nextIndex`. */
const allBut = (from: number, nextIndex = from + 1): unknown[] => [
  ...ALL.slice(0, from - 1),
  { hole: [from, nextIndex] },
  ...ALL.slice(nextIndex - 1),
];

async function repairsOf(log: TextLog, part: string): Promise<number> {
  return Number(new RegExp(`kvd_damage_repaired{part="${part}".* (\\d+)`).exec(await log.metrics())?.[1]);
}

test('replicas that were all damaged while they were down serve every command', async (t) => {
  const { open, closeAll, flip, dataOf } = await filled(t, 3);
  await closeAll();
  for (const id of [1, 2, 3]) flip(id, 20 * id);
  for (const log of await Promise.all([1, 2, 3].map(open))) {
    t.strictSame(await commandsOf(log), ALL);
    await until(async () => (await repairsOf(log, 'log')) === 1);
    t.notOk(existsSync(path.join(dataOf(log.id), 'kvd-log/set-aside')));
  }
});

test('a reader waits for the only member that has a copy, while commands go on', async (t) => {
  const events: string[] = [];
  const { open, logs, flip } = await filled(t, 3, { log: (line) => events.push(line) });
  await logs[2].close();
  for (const id of [1, 2]) flip(id, 50);
  const reading = commandsOf(logs[0]);
  const aborted = new AbortController();
  const waiting = logs[1].entries({ from: 50, signal: aborted.signal }).next();
  await until(() => events.filter((line) => line.includes('"log-damaged"')).length >= 2);
  t.equal(await logs[0].submit('later', PATIENT), COUNT + 1);
  aborted.abort();
  await t.rejects(waiting, { code: 'KVD_CLOSED' });
  await open(3);
  t.strictSame(await reading, ALL);
  t.notMatch(events.join(), /log-history-lost/);
});

test('kvctl status warns for as long as a repair waits for a member', async (t) => {
  const { open, logs, flip } = await filled(t, 3, { admin: true });
  const warns = async (): Promise<boolean> =>
    /log of replica 1 is damaged.*start any member that is down/.test(
      (await kvctl(logs[0], 'status')).stdout,
    );
  await logs[2].close();
  for (const id of [1, 2]) flip(id, 50);
  const reading = commandsOf(logs[0]);
  await until(warns);
  await open(3);
  t.strictSame(await reading, ALL);
  await until(async () => !(await warns()));
});

test('the scrubber repairs what nobody reads, and counts each repair', async (t) => {
  const { logs, flip } = await filled(t, 3, { scrubIntervalMs: 50 });
  for (let repairs = 1; repairs <= 5; repairs++) {
    flip(2, repairs);
    await until(async () => (await repairsOf(logs[1], 'log')) === repairs);
  }
  await Promise.all([logs[0].close(), logs[2].close()]);
  const reader = logs[1].entries({ from: 1 });
  for (const text of ALL.slice(0, 30)) t.equal((await reader.next()).value?.command, text);
});

test('a cluster of one loses only the damaged command, even if that is its last one', async (t) => {
  const { open, logs, flip, closeAll, dataOf } = await filled(t, 1, {
    snapshotSlots: 10_000,
    scrubIntervalMs: 50,
  });
  flip(1, COUNT);
  t.match((await once(process, 'warning'))[0], { code: 'KVD_STORAGE', message: /keep this replica running/ });
  t.match(await logs[0].metrics(), /^kvd_damage_unrepaired.* 1$/m);
  t.match((await once(process, 'warning'))[0], { code: 'KVD_STORAGE', message: /no member had a copy/ });
  t.strictSame(await historyOf(logs[0]), allBut(COUNT));
  await until(async () => /^kvd_damage_unrepaired.* 0$/m.test(await logs[0].metrics()));
  await closeAll();
  t.strictSame(await storedHistoryOf(dataOf(1)), allBut(COUNT));
  const reopened = await open();
  t.equal(await reopened.submit('later'), COUNT + 1);
  t.strictSame(await commandsOf(reopened, COUNT + 1), ['later']);
});

test('a cluster of one whose active segment is deleted goes on in another, and opens again', async (t) => {
  const { open, logs, filesOf, closeAll } = await filled(t, 1, { scrubIntervalMs: 50 });
  for (const file of filesOf(1, 'log').filter((name) => name.endsWith('.wal'))) rmSync(file);
  t.strictSame(await historyOf(logs[0]), allBut(1, COUNT + 1));
  await until(async () => /^kvd_damage_unrepaired.* 0$/m.test(await logs[0].metrics()));
  await closeAll();
  t.equal(await (await open()).submit('later'), COUNT + 1);
});

test('replicas replay with copies from each other what no snapshot covers', async (t) => {
  const { open, closeAll, flip, dataOf } = await filled(t, 3, { snapshotSlots: 10_000 });
  await closeAll();
  for (const id of [1, 2, 3]) flip(id, 20 * id);
  for (const log of await Promise.all([1, 2, 3].map(open))) {
    await log.read(() => undefined, PATIENT);
    t.strictSame(await commandsOf(log), ALL);
    t.notOk(existsSync(path.join(dataOf(log.id), 'kvd-log/set-aside')));
  }
});

test('replicas that all need the same lost command say so, and a replay saves what precedes it', async (t) => {
  const { open, closeAll, flip, dataOf } = await filled(t, 3, { snapshotSlots: 10_000 });
  await closeAll();
  for (const id of [1, 2, 3]) flip(id, 50);
  for (const log of await Promise.all([1, 2, 3].map(open)))
    t.match(await log.status(), { ready: false, reason: /from index 50 on.*restoreLog/ });
  await closeAll();
  t.match(await replayLog({ data: dataOf(1), machine: new Texts(), toIndex: 49 }), { index: 49 });
});

test('a cluster of one that needs a lost command refuses to open, and keeps what precedes it', async (t) => {
  const { open, closeAll, flip, dataOf } = await filled(t, 1, { snapshotSlots: 10_000 });
  await closeAll();
  flip(1, COUNT - 2);
  await t.rejects(open(), { code: 'KVD_STORAGE', message: /from index 198 on.*restoreLog/ });
  t.match(await replayLog({ data: dataOf(1), machine: new Texts(), toIndex: COUNT - 3 }), {
    index: COUNT - 3,
  });
});

test("a replica keeps its history when a peer's snapshot replaces a damaged one", async (t) => {
  const { open, logs, flipSnapshot, filesOf } = await filled(t, 3, { retainBytes: 1500 });
  await until(async () => (await logs[2].status()).firstIndex > 1);
  await logs[2].close();
  flipSnapshot(3);
  // As after a crash, the latest commands are not indexed.
  const slotOf = (file: string): number => Number(/commands-(\d+)$/.exec(file)?.[1] ?? 0);
  const slots = [...new Set(filesOf(3, 'snapshots').map(slotOf))].sort((a, b) => b - a);
  for (const file of filesOf(3, 'snapshots')) if (slots.slice(0, 3).includes(slotOf(file))) rmSync(file);
  const log = await open(3);
  await log.read(() => undefined, PATIENT);
  // The last 90 commands are within the retention. How many more it keeps depends on when snapshots were taken.
  t.strictSame(await commandsOf(log, COUNT - 89), ALL.slice(-90));
});

test('the only replica with a retention keeps its history when it has fallen behind the others', async (t) => {
  const { open, optionsOf, dataOf, closeAll } = await logCluster(t, 3, { snapshotSlots: 10, alpha: 8 });
  const openKeeper = (): Promise<TextLog> =>
    openLog({ ...optionsOf(3), machine: new Texts(), retainBytes: 2 ** 30 });
  const [first, second] = await Promise.all([open(new Texts(), 1), open(new Texts(), 2)]);
  let keeper = await openKeeper();
  t.teardown(() => keeper.close());
  for (const text of ALL.slice(0, 50)) await keeper.submit(text, PATIENT);
  await keeper.close();
  for (const text of ALL.slice(50, 190)) await first.submit(text, PATIENT);
  for (const log of [first, second]) await until(async () => (await log.status()).firstIndex > 100);
  keeper = await openKeeper();
  for (const text of ALL.slice(190)) await keeper.submit(text, PATIENT);
  const history = await historyOf(keeper);
  const [from, nextIndex] = (history.find((each) => typeof each === 'object') as { hole: [number, number] })
    .hole;
  t.ok(from >= 50 && nextIndex <= 191, `the hole is from ${from} up to ${nextIndex}`);
  t.strictSame(history, allBut(from, nextIndex));
  // Its outcomes of the commands that it has missed are agreed only while a peer can be asked.
  await keeper.close();
  await closeAll();
  const data = dataOf(3);
  t.strictSame(await storedHistoryOf(data), history);
  t.match(await replayLog({ data, machine: new Texts(), toIndex: 40 }), { index: 40 });
  await recoverLog({ data });
  keeper = await openLog({ data, machine: new Texts(), retainBytes: 2 ** 30 });
  t.strictSame(await historyOf(keeper), history, 'a recovery keeps both parts');
});

test("a replica whose snapshot is damaged fetches the commands that it has missed before it installs a peer's", async (t) => {
  const { optionsOf, logs, flipSnapshot } = await filled(t, 3, { retainBytes: 1500 });
  await until(async () => (await logs[2].status()).firstIndex > 1);
  await logs[2].close();
  flipSnapshot(3);
  const missed = Array.from({ length: 40 }, (_, i) => textOf(COUNT + 1 + i));
  for (const text of missed) await logs[0].submit(text, PATIENT);
  const log = await openLog({ ...optionsOf(3), machine: new Texts(), ...AWAITS_PEERS });
  t.teardown(() => log.close());
  await log.read(() => undefined, PATIENT);
  t.strictSame(await commandsOf(log, COUNT + 1), missed);
});

test('a replica that has fallen behind fetches its history from the only peer that retains it', async (t) => {
  const { open, optionsOf } = await logCluster(t, 3, { snapshotSlots: 10, alpha: 8 });
  const openKeeper = (id: number, settings = {}): Promise<TextLog> =>
    openLog({ ...optionsOf(id), machine: new Texts(), retainBytes: 2 ** 30, ...settings });
  const keepers = await Promise.all([openKeeper(2), openKeeper(3)]);
  t.teardown(() => Promise.all(keepers.map((log) => log.close())));
  const first = await open(new Texts(), 1);
  await until(async () => (await first.status()).ready);
  for (const text of ALL.slice(0, 20)) await keepers[1].submit(text, PATIENT);
  await keepers[1].close();
  for (const text of ALL.slice(20, 100)) await first.submit(text, PATIENT);
  await until(async () => (await first.status()).firstIndex > 30);
  // The leader is the first peer that a replica asks.
  await first.transferLeadership(1, PATIENT);
  keepers[1] = await openKeeper(3, AWAITS_PEERS);
  await keepers[1].read(() => undefined, PATIENT);
  t.strictSame(await historyOf(keepers[1]), ALL.slice(0, 100));
});

test('close() takes a snapshot if the last one has been deleted', async (t) => {
  const { open, logs, dataOf, closeAll } = await filled(t, 1, { retainBytes: 0 });
  await until(async () => (await logs[0].status()).firstIndex > 1);
  await (await logs[0].backup(PATIENT)).toArray();
  renameSync(path.join(dataOf(1), 'kvd-log/snapshots'), `${dataOf(1)}.snapshots`);
  await closeAll();
  t.equal(await (await open()).submit('later', PATIENT), COUNT + 1);
});

test('close() takes a snapshot if the next start would need a command that is known to be damaged', async (t) => {
  const { open, flip, closeAll } = await filled(t, 1, { snapshotSlots: 10_000, scrubIntervalMs: 50 });
  flip(1, 50);
  t.match((await once(process, 'warning'))[0], { message: /keep this replica running/ });
  await closeAll();
  t.equal(await (await open()).submit('later', PATIENT), COUNT + 1);
});

test('a deleted folder of snapshots is made again, with the snapshot and the index of commands', async (t) => {
  const { open, logs, dataOf, closeAll } = await filled(t, 1);
  // Unlike a recursive deletion, this cannot collide with a snapshot that is being written.
  renameSync(path.join(dataOf(1), 'kvd-log/snapshots'), `${dataOf(1)}.snapshots`);
  await (await logs[0].backup(PATIENT)).toArray();
  t.strictSame(await commandsOf(logs[0]), ALL);
  await closeAll();
  t.equal(await (await open()).submit('later'), COUNT + 1);
});

test('a cluster of one that has deleted its first commands keeps the others readable without that folder', async (t) => {
  const { open, logs, dataOf, closeAll } = await filled(t, 1, { retainBytes: 1500 });
  await until(async () => (await logs[0].status()).firstIndex > 1);
  await (await logs[0].backup(PATIENT)).toArray();
  renameSync(path.join(dataOf(1), 'kvd-log/snapshots'), `${dataOf(1)}.snapshots`);
  const from = COUNT - 80;
  t.strictSame(await commandsOf(logs[0], from), ALL.slice(from - 1));
  await closeAll();
  t.strictSame(await commandsOf(await open(), from), ALL.slice(from - 1));
});

test('a page that is damaged in both copies of the index costs only its own commands', async (t) => {
  const { open, logs, flip, filesOf, closeAll } = await filled(t, 1, { snapshotSlots: 10_000 });
  await (await logs[0].backup(PATIENT)).toArray();
  // Two of these fill a page.
  for (let count = 0; count < 6; count++) await logs[0].submit('x'.repeat(600_000), PATIENT);
  await (await logs[0].backup(PATIENT)).toArray();
  await closeAll();
  // The commands cannot be numbered from the start either.
  flip(1, 50);
  const slotOf = (file: string): number => Number(/commands-(\d+)$/.exec(file)?.[1] ?? 0);
  const lastSlot = Math.max(...filesOf(1, 'snapshots').map(slotOf));
  for (const file of filesOf(1, 'snapshots'))
    if (slotOf(file) === lastSlot) flipByte(file, readFileSync(file).length - 1);
  const history = await historyOf(await open());
  t.strictSame(history.slice(0, COUNT), allBut(50));
  t.strictSame(history.slice(COUNT + 4), [{ hole: [COUNT + 5, COUNT + 7] }]);
});

test('a damaged index keeps its intact pages, and counts as unrepaired while a member that is down may have the rest', async (t) => {
  const { open, logs, filesOf, closeAll } = await filled(t, 3, { snapshotSlots: 10_000 });
  // Two of these fill a page.
  for (let count = 0; count < 3; count++) await logs[0].submit('x'.repeat(600_000), PATIENT);
  for (const log of logs) await (await log.backup(PATIENT)).toArray();
  await closeAll();
  const indexOf = (id: number): string[] =>
    filesOf(id, 'snapshots').filter((file) => /commands-\d+$/.test(file));
  for (const file of indexOf(1)) flipByte(file, readFileSync(file).length - 1);
  for (const file of indexOf(2)) rmSync(file);
  const [first] = await Promise.all([open(1), open(2)]);
  const isUnrepaired = async (): Promise<boolean> =>
    /^kvd_damage_unrepaired\S* 1$/m.test(await first.metrics());
  const reading = commandsOf(first);
  await until(isUnrepaired);
  for await (const { command } of first.entries({ from: 1 })) if (command === ALL.at(-1)) break;
  await open(3);
  t.equal((await reading).length, COUNT + 3);
  await until(async () => !(await isUnrepaired()));
});

test('the scrubber continues where it has stopped, and then begins anew', async (t) => {
  const events: string[] = [];
  const { open, logs, closeAll, flip, dataOf } = await filled(t, 1, { log: (line) => events.push(line) });
  // On a slow disk the latest snapshot may be far behind, and the start would need a damaged command.
  await (await logs[0].backup(PATIENT)).toArray();
  await closeAll();
  for (const index of [20, 150]) flip(1, index);
  const position = path.join(dataOf(1), 'kvd-log/scrubbed');
  writeFileSync(position, '100');
  await open();
  const found = (): number[] =>
    events
      .map((line) => JSON.parse(line))
      .flatMap(({ event, slot }) => (event === 'log-damaged' ? slot : []));
  await until(() => found().length === 2);
  t.strictSame(
    found().map((slot) => slot > 100),
    [true, false],
  );
  t.notOk(existsSync(position));
});

test('a log that retains all commands is replayed from its beginning if its snapshot is damaged', async (t) => {
  const { open, flipSnapshot, closeAll } = await filled(t, 1);
  await closeAll();
  flipSnapshot(1);
  const log = await open();
  t.equal(await log.submit('later', PATIENT), COUNT + 1);
  t.strictSame(await commandsOf(log), [...ALL, 'later']);
});

test('a recovery leaves a hole for damaged history, and keeps the rest', async (t) => {
  const { open, flip, closeAll, dataOf } = await filled(t, 1);
  await closeAll();
  flip(1, 50);
  t.match(await recoverLog({ data: dataOf(1) }), { index: COUNT });
  t.strictSame(await historyOf(await open()), allBut(50));
});

test('a recovered log is replayed from its start, and a new member gets its state and history', async (t) => {
  const events: string[] = [];
  const { closeAll, dataOf, optionsOf } = await filled(t, 3);
  await closeAll();
  const data = dataOf(1);
  await recoverLog({ data });
  t.match(await replayLog({ data, machine: new Texts(), toIndex: 5 }), { index: 5 });
  const { 1: first, 2: second } = optionsOf(1).peers as Record<number, string>;
  const settings = { retainBytes: 2 ** 30, log: (line: string) => events.push(line) };
  rmSync(dataOf(2), { recursive: true });
  const survivor = await openLog({ data, listen: first, join: first, machine: new Texts(), ...settings });
  const joiner = await openLog({
    id: 2,
    data: dataOf(2),
    listen: second,
    join: [first as string],
    machine: new Texts(),
    ...settings,
  });
  t.teardown(() => Promise.all([survivor.close(), joiner.close()]));
  await survivor.addMember(2, PATIENT);
  await joiner.submit('later', PATIENT);
  await joiner.close();
  // A replica that starts serves only once the states have been compared.
  const again = await openLog({ data: dataOf(2), listen: second, machine: new Texts(), ...settings });
  await again.read(() => undefined, PATIENT);
  t.strictSame(await commandsOf(again), [...ALL, 'later']);
  t.notMatch(events.join(), /state-diverged|state-contested/);
  await Promise.all([again.close(), survivor.close()]);
});

test('a damaged snapshot is replaced, and so is either copy of the index of commands', async (t) => {
  const { open, filesOf, closeAll } = await filled(t, 1, { scrubIntervalMs: 50 });
  await closeAll();
  const log = await open();
  const named = (prefix: string) =>
    filesOf(1, 'snapshots').filter((file) => path.basename(file).startsWith(prefix));
  const [first, second] = named('commands-') as [string, string];
  const intact = readFileSync(first);
  flipByte(first, intact.length - 1);
  rmSync(second);
  t.strictSame(await commandsOf(log), ALL);
  await until(async () => (await repairsOf(log, 'log')) === 2);
  t.ok(readFileSync(first).equals(intact) && existsSync(second));
  flipByte(named('snapshot-')[0] as string, 20);
  await until(async () => (await repairsOf(log, 'state')) === 1);
  await closeAll();
  t.equal(await (await open()).submit('later'), COUNT + 1);
});

/** Makes this process's reads of files fail, until the returned function is called. */
async function failReads(t: Test): Promise<() => void> {
  const file = await openFile(process.execPath);
  await file.close();
  const fail = () => Promise.reject(Object.assign(new Error('EIO: i/o error, read'), { code: 'EIO' }));
  return t.capture(Object.getPrototypeOf(file) as FileHandle, 'read', fail).restore;
}

test('a read error that passes costs no history, however many readers meet it', async (t) => {
  const events: string[] = [];
  const { logs } = await filled(t, 1, { snapshotSlots: 10_000, log: (line) => events.push(line) });
  const restore = await failReads(t);
  const readers = [1, 2, 3].map(() => commandsOf(logs[0]));
  await until(() => events.some((line) => line.includes('"log-damaged"')));
  for (let more = 0; more < 30; more++) await logs[0].submit('more', PATIENT);
  restore();
  t.strictSame(await Promise.all(readers), [ALL, ALL, ALL]);
});

test('a read error in the index of commands fails that read, and gives up nothing', async (t) => {
  const { logs } = await filled(t, 1);
  const restore = await failReads(t);
  await t.rejects(commandsOf(logs[0]), { code: 'KVD_STORAGE' });
  restore();
  t.strictSame(await commandsOf(logs[0]), ALL);
});

test('close() ends the readers that wait for a peer to send a copy', async (t) => {
  const damaged = new EventEmitter();
  const log = (line: string) => line.includes('"log-damaged"') && damaged.emit('damaged');
  const { logs, flip } = await filled(t, 3, { log });
  flip(1, 50);
  const ended = [1, 2, 3].map(() => commandsOf(logs[0], 50).catch(({ code }) => code));
  await once(damaged, 'damaged');
  await logs[0].close();
  for (const outcome of await Promise.all(ended)) t.ok(outcome === 'KVD_CLOSED' || Array.isArray(outcome));
});

test('a start reads no history', async (t) => {
  const { open, logs, filesOf, closeAll } = await filled(t, 1, { snapshotSlots: 2 });
  let index = COUNT;
  while (filesOf(1, 'snapshots').length < 80) index = await logs[0].submit('more', PATIENT);
  await closeAll();
  const slotOf = (file: string): number => Number(/commands-(\d+)$/.exec(file)?.[1]);
  const indexFiles = filesOf(1, 'snapshots')
    .filter(slotOf)
    .sort((a, b) => slotOf(a) - slotOf(b));
  // A start that read these would find both copies damaged, and begin after them.
  for (const file of indexFiles.slice(2, 4)) flipByte(file, 5);
  t.match(await (await open()).status(), { firstIndex: 1, index });
});
