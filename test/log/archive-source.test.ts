/** The inspection tools read an archive while it grows, while its files are replaced, and after damage. */
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { Readable } from 'node:stream';
import { ArchiveDirectory, baseName, maintainArchive, mergeSegments } from '@kvd/archive';
import { inspectLog, type LogEntry, replayLog, storedEntries } from '@kvd/log-library';
import { ARCHIVED_LOG } from '@kvd/log-library/archive';
import t from 'tap';
import { Archiver } from '../backup/support/archiver.js';
import { jsonLines, kvctlBin, runProgram } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { Counter } from './support/counter-logs.js';
import { Counters, freeAddress, PATIENT } from './support/counters.js';

const logs = new Counters(t);
const log = await logs.open('1', { listen: await freeAddress(), admin: true, machine: new Counter() });
const archiver = new Archiver(t, [log.address ?? ''], [], logs.path(''));

/** Submits each command once the one before it is archived, so that each has a segment of its own. */
async function archiveInTurn(...amounts: number[]): Promise<void> {
  for (const amount of amounts) {
    await log.submit(amount, { id: `add ${amount}`, ...PATIENT }).catch(() => undefined);
    await archiver.until((await log.status()).index);
  }
}

async function listed(entries: AsyncIterable<LogEntry>): Promise<string[]> {
  const found: string[] = [];
  for await (const { index, id, rejected } of entries)
    found.push(`${index}: ${id}${rejected === false ? '' : ` ${rejected}`}`);
  return found;
}

async function totalOf(
  options: Omit<Parameters<typeof replayLog>[0], 'machine' | 'onApplied'>,
): Promise<number> {
  const machine = new Counter();
  await replayLog({ ...options, machine });
  return machine.state.total;
}

function copyOfArchive(name: string): ArchiveDirectory {
  cpSync(archiver.directory, logs.path(name), { recursive: true });
  return new ArchiveDirectory(logs.path(name));
}

function flipByte(directory: ArchiveDirectory, name: string, position: number): void {
  const bytes = readFileSync(path.join(directory.path, name));
  const at = position < 0 ? bytes.length + position : position;
  bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
  writeFileSync(path.join(directory.path, name), bytes);
}

const ALL = ['2: add 20', '3: add -3 true', '4: add 400', '5: add 5000'];

t.test('an archive is read while the archiver runs', async (t) => {
  const archive = archiver.directory;
  await log.submit(1, PATIENT);
  archiver.start();
  await archiver.until(1);
  await archiveInTurn(20, -3, 400);
  const earlier = storedEntries({ archive, from: 2 });
  await earlier.next();
  await archiveInTurn(5_000);
  t.strictSame(await listed(earlier), ALL.slice(1, 3), 'a call ends where the archive did when it began');
  t.strictSame(await listed(storedEntries({ archive, from: 2 })), ALL);
  t.match(await inspectLog({ archive }), {
    index: 5,
    committedIndex: 5,
    recoverable: true,
    damage: { length: 0 },
  });
  t.equal(await totalOf({ archive, skip: [4] }), 5_021);
  t.equal(await totalOf({ archive, toIndex: 4 }), 421);

  const idleMs = Date.now() + 1;
  const directory = new ArchiveDirectory(archive);
  await until(
    async () => ((await directory.readProgress())?.completeMs ?? 0) > idleMs,
    'the archive to cover the time',
  );
  t.equal(await totalOf({ archive, toTimeMs: idleMs }), 5_421, 'an idle period belongs to the archive');
  await t.rejects(totalOf({ archive, toTimeMs: idleMs + 3_600_000 }), { code: 'KVD_BAD_REQUEST' });
  await archiver.end('SIGTERM');
});

t.test('an error says what is wrong with the target', async (t) => {
  const archive = archiver.directory;
  await t.rejects(totalOf({ archive, skip: [1] }), {
    code: 'KVD_COMPACTED',
    message: /command 1 is part of the earliest snapshot or backup, which has index 1;/,
  });
  await t.rejects(totalOf({ archive, toTimeMs: Date.UTC(2200, 0) }), {
    message: /\(2200-01-01T00:00:00.000Z\) cannot be reached: the source ends at the time \d+ \(\d{4}-/,
  });
  await t.rejects(totalOf({ archive, toTimeMs: 1e16 }), { code: 'KVD_BAD_REQUEST' });
});

t.test('status and check report a copy without its last files', async (t) => {
  const directory = copyOfArchive('unfinished');
  const run = (verb: string) => runProgram(kvctlBin, ['-o', 'json', 'archive', verb, directory.path]);
  t.match(await run('check'), { code: 0 });
  const { segments } = await ARCHIVED_LOG.read(directory);
  await directory.remove(segments.filter(({ revision }) => revision >= 5).map(({ name }) => name));
  for (const verb of ['status', 'check']) {
    const result = await run(verb);
    t.equal(result.code, 1);
    t.match(jsonLines(result), [{ index: 4, gaps: [{ afterRevision: 4, beforeRevision: null }] }]);
  }
});

t.test('the retention deletes files under a reader', async (t) => {
  const directory = copyOfArchive('expiring');
  const archive = directory.path;
  const entries = storedEntries({ archive, from: 2 });
  await entries.next();
  const backup: Buffer[] = await (await log.backup(PATIENT)).toArray();
  const { slot } = await ARCHIVED_LOG.backups.verify(Readable.from(backup));
  await directory.write(baseName(slot), backup);
  await maintainArchive(
    directory,
    await ARCHIVED_LOG.read(directory),
    0,
    Date.now() + 60_000,
    Date.now() + 60_000,
  );
  await t.rejects(listed(entries), { code: 'KVD_STORAGE', message: /command 3 .*retention/ });
  t.match(await inspectLog({ archive }), { firstIndex: 6, index: 5, damage: { length: 0 } });
  await t.rejects(totalOf({ archive, skip: [4] }), { code: 'KVD_COMPACTED' });
});

t.test('a reader follows segments that are replaced', async (t) => {
  const directory = copyOfArchive('merging');
  const entries = storedEntries({ archive: directory.path, from: 2 });
  await entries.next();
  await mergeSegments(directory, (await ARCHIVED_LOG.read(directory)).segments);
  t.strictSame(await listed(entries), ALL.slice(1));
});

for (const [name, harm] of Object.entries({
  damaged: (directory: ArchiveDirectory, file: string) => flipByte(directory, file, 20),
  missing: (directory: ArchiveDirectory, file: string) => rmSync(path.join(directory.path, file)),
}))
  t.test(`a ${name} segment is reported, and only what precedes it is replayed`, async (t) => {
    const directory = copyOfArchive(name);
    const archive = directory.path;
    const { segments } = await ARCHIVED_LOG.read(directory);
    harm(directory, segments.find(({ revision }) => revision === 4)?.name ?? '');
    t.match(await inspectLog({ archive }), { index: 3, recoverable: false, damage: { length: 1 } });
    await t.rejects(listed(storedEntries({ archive })), {
      code: 'KVD_STORAGE',
      message: /command 4 cannot be read/,
    });
    const machine = new Counter();
    await t.rejects(replayLog({ archive, machine }), { code: 'KVD_STORAGE' });
    t.match(machine, { restores: 0, applied: { length: 0 } });
    t.equal(await totalOf({ archive, toIndex: 3 }), 21);
  });

t.test("damage after a segment's last slot is reported too", async (t) => {
  const directory = copyOfArchive('end');
  const name = (await directory.list()).segments.at(-1)?.name ?? '';
  flipByte(directory, name, -1);
  t.match(await inspectLog({ archive: directory.path }), { index: 5, damage: [name] });
});

t.test('a copy that lacks the last segments does not pass for the whole archive', async (t) => {
  const directory = copyOfArchive('interrupted');
  const archive = directory.path;
  const { segments } = await ARCHIVED_LOG.read(directory);
  await directory.remove(segments.filter(({ revision }) => revision >= 5).map(({ name }) => name));
  t.match(await inspectLog({ archive }), { index: 4, recoverable: false, damage: { length: 1 } });
  await t.rejects(listed(storedEntries({ archive })), { code: 'KVD_STORAGE', message: /command 5 / });
  await t.rejects(totalOf({ archive }), { code: 'KVD_STORAGE', message: /toIndex can be 1 to 4/ });
  t.equal(await totalOf({ archive, toIndex: 4 }), 421);
});

t.test('a list does not pass over the commands after a damaged first base backup', async (t) => {
  const directory = copyOfArchive('first');
  const archive = directory.path;
  const backup: Buffer[] = await (await log.backup(PATIENT)).toArray();
  await directory.write(baseName((await ARCHIVED_LOG.backups.verify(Readable.from(backup))).slot), backup);
  flipByte(directory, (await directory.list()).bases[0]?.name ?? '', 20);
  for (const from of [undefined, 3])
    await t.rejects(listed(storedEntries({ archive, from })), { code: 'KVD_STORAGE', nextIndex: 6 });
  t.strictSame(await listed(storedEntries({ archive, from: 6 })), []);
});

t.test('other directories are refused', async (t) => {
  const store = new ArchiveDirectory(logs.path('store'));
  const empty = new ArchiveDirectory(logs.path('empty'));
  for (const directory of [store, empty]) mkdirSync(directory.path);
  await store.initialize({ clusterId: 'ab'.repeat(16), service: 'kvd' });
  await empty.initialize({ clusterId: 'ab'.repeat(16), service: 'kvd/log' });
  const refusals = [
    [{ archive: store.path }, 'KVD_WRONG_CLUSTER'],
    [{ archive: empty.path }, 'KVD_STORAGE'],
    [{ archive: logs.path('1') }, 'KVD_STORAGE'],
    [{ archive: logs.path('nothing') }, 'KVD_STORAGE'],
    [{ archive: '' }, 'KVD_BAD_REQUEST'],
    [{ archive: archiver.directory, data: logs.path('1') }, 'KVD_BAD_REQUEST'],
  ] as const;
  for (const [source, code] of refusals) {
    await t.rejects(inspectLog(source), { code });
    await t.rejects(listed(storedEntries(source)), { code });
    await t.rejects(totalOf(source), { code });
  }
});
