/** Damaged history is repaired from peers, or given up if none has it. No replica loses its vote or its state for it. */
import { once } from 'node:events';
import { closeSync, existsSync, openSync, readdirSync, readFileSync, rmSync, writeSync } from 'node:fs';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { type Log, type OpenLogOptions, recoverLog } from '@kvd/log-library';
import { type Test, test } from 'tap';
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
  const filesOf = (id: number, part: string): string[] => {
    const directory = path.join(cluster.dataOf(id), 'kvd-log', part);
    return readdirSync(directory).map((name) => path.join(directory, name));
  };
  const flip = (id: number, index: number): void => {
    for (const file of filesOf(id, 'log').filter((name) => name.endsWith('.wal')))
      for (let at = 0; (at = readFileSync(file).indexOf(textOf(index))) >= 0; ) flipByte(file, at);
  };
  return { ...cluster, open, logs: logs as [TextLog, TextLog, TextLog], filesOf, flip };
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

test('the scrubber repairs what nobody reads, and counts each repair', async (t) => {
  const { logs, flip } = await filled(t, 3, { scrubIntervalMs: 50 });
  for (let repairs = 1; repairs <= 22; repairs++) {
    flip(2, repairs);
    await until(async () => (await repairsOf(logs[1], 'log')) === repairs);
  }
  await Promise.all([logs[0].close(), logs[2].close()]);
  const reader = logs[1].entries({ from: 1 });
  for (const text of ALL.slice(0, 30)) t.equal((await reader.next()).value?.command, text);
});

test('a cluster of one loses only the history, even if the damage is in its last command', async (t) => {
  const { open, logs, flip, closeAll } = await filled(t, 1, { snapshotSlots: 10_000, scrubIntervalMs: 50 });
  const warned = once(process, 'warning');
  flip(1, COUNT);
  t.match((await warned)[0], { code: 'KVD_STORAGE', message: /no member had a copy/ });
  await t.rejects(commandsOf(logs[0], COUNT - 1), { code: 'KVD_COMPACTED' });
  await closeAll();
  const reopened = await open();
  t.equal(await reopened.submit('later'), COUNT + 1);
  t.strictSame(await commandsOf(reopened, COUNT + 1), ['later']);
});

test('a recovery drops damaged history, and keeps the rest', async (t) => {
  const { open, flip, closeAll, dataOf } = await filled(t, 1);
  await closeAll();
  flip(1, 50);
  t.match(await recoverLog({ data: dataOf(1) }), { index: COUNT });
  const log = await open();
  const { firstIndex } = await log.status();
  t.ok(firstIndex > 50 && firstIndex < COUNT, `it begins at ${firstIndex}`);
  t.strictSame(await commandsOf(log, firstIndex), ALL.slice(firstIndex - 1));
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
