/** The archiver's writer, when the stream stalls or the disk is full, and the merging of what it has written. */
import { readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type Test, test } from 'tap';
import { until } from '../../../../test/support/kvd-process.js';
import { LogWriter } from '../src/archiver/log-writer.js';
import { ArchiveDirectory, baseName, type PendingArchiveFile } from '../src/files/archive-directory.js';
import { encodeLogItem, type LogItem } from '../src/files/log-format.js';
import { maintainArchive } from '../src/files/maintenance.js';
import { type BackupFormat, readArchive } from '../src/files/read-archive.js';
import { itemsAfter } from '../src/files/log-reader.js';

const CLUSTER = 'ab'.repeat(16);
const BASE = { slot: 0, revision: 0, wallMs: Date.now(), version: '1' };
const FORMAT: BackupFormat = { service: 'kvd/log', readHeader: async () => BASE, verify: async () => BASE };

class SmallDisk extends ArchiveDirectory {
  isFull = false;
  failures = 0;

  override async createFile(name: string): Promise<PendingArchiveFile> {
    if (!this.isFull) return super.createFile(name);
    this.failures += 1;
    throw new Error('no space');
  }
}

async function openWriter(t: Test) {
  const directory = new SmallDisk(t.testdir({}));
  await directory.initialize({ clusterId: CLUSTER, service: 'kvd/log' });
  await directory.write(baseName(0), []);
  const writer = new LogWriter(directory, null, null, 0);
  const send = (item: LogItem) => writer.consume({ item, bytes: encodeLogItem(item) });
  const connect = (firstSlot: number) =>
    send({ type: 'origin', clusterId: CLUSTER, replicaId: 1, version: '1', firstSlot });
  const sendSlot = (slot: number) =>
    send({ type: 'entry', slot, value: { type: 'noop' }, annotation: Buffer.from(`${slot}`) });
  const annotations = async (): Promise<string[]> => {
    const found: string[] = [];
    for (const window of (await readArchive(directory, FORMAT)).windows)
      for await (const item of itemsAfter(directory, { base: { name: '', slot: 0 }, window }))
        if (item.type === 'entry') found.push(Buffer.from(item.annotation ?? []).toString());
    return found;
  };
  await connect(1);
  return { directory, writer, send, connect, sendSlot, annotations };
}

test('entries are written although the stream has stalled, even before their state', async (t) => {
  const { writer, sendSlot, annotations } = await openWriter(t);
  await sendSlot(1);
  await until(() => writer.savedThrough === 1, 'the segment');
  t.strictSame(await annotations(), ['1']);
});

test('on a full disk, the writer keeps what it has, takes no more, and continues without a gap', async (t) => {
  const { directory, writer, send, connect, sendSlot, annotations } = await openWriter(t);
  directory.isFull = true;
  await sendSlot(1);
  await until(() => directory.failures > 0, 'a write to fail');
  await t.rejects(sendSlot(2), /no space/);
  await t.rejects(send({ type: 'complete', agoMs: 0 }), /no space/);
  await t.rejects(connect(2), /no space/);
  t.match(writer, { savedThrough: 0, nextSlot: 2, progress: null });
  directory.isFull = false;
  await connect(2);
  await sendSlot(2);
  await writer.flush();
  t.strictSame(await annotations(), ['1', '2']);
});

test('one maintenance merges all the segments that have piled up', async (t) => {
  const { directory, writer, send, sendSlot, annotations } = await openWriter(t);
  await send({ type: 'complete', agoMs: 0 });
  const slots = Array.from({ length: 200 }, (_, i) => i + 1);
  for (const slot of slots) {
    await sendSlot(slot);
    await writer.flush();
  }
  await maintainArchive(directory, await readArchive(directory, FORMAT), Number.POSITIVE_INFINITY);
  t.match((await directory.list()).segments, [
    { first: 1, last: 128 },
    { first: 129, last: 200 },
  ]);
  t.strictSame(await annotations(), slots.map(String));
});

test("the progress of release 0.9.0 is read until it is replaced, and so is a fast clock's", async (t) => {
  const directory = new ArchiveDirectory(t.testdir({}));
  const at = (completeMs: number) => ({ completeMs, slot: 7, revision: 5 });
  writeFileSync(path.join(directory.path, 'progress.json'), JSON.stringify(at(20)));
  t.strictSame(await directory.readProgress(), at(20));
  await directory.writeProgress(at(1_000));
  await directory.writeProgress(at(30));
  t.strictSame(await directory.readProgress(), at(1_000));
  await directory.replaceProgress(at(40));
  t.strictSame(await directory.readProgress(), at(40));
  t.equal(readdirSync(directory.path).length, 1);
});
