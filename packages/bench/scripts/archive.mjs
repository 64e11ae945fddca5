// Measures how long an archive takes to bring a moment back: a base, and the log after it.
//
//   node packages/bench/scripts/archive.mjs [keys] [writes]      default: 300,000 keys, 180,000 writes
//
// Batches have ten puts of 100 B, as under the load of a few hundred clients.
import { encodeCommand, NO_ORIGIN } from '@kvd/protocol';
import { encodeBatch } from '@kvd/replica';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import {
  ArchiveDirectory,
  BackupWriter,
  baseName,
  bringBack,
  encodeLogItem,
  SegmentBuilder,
} from '@kvd/recovery';
import { openDirectory } from '@kvd/directory';

const [keys = 300_000, writes = 180_000] = process.argv.slice(2).map(Number);
const CLUSTER = 'cd'.repeat(16);
const PUTS = 10;
const member = { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' };
const founded = {
  type: 'configuration',
  configuration: { clusterId: CLUSTER, alpha: 16, replaces: 0, members: [member], acceptQuorum: 0 },
};
const place = mkdtempSync(path.join(tmpdir(), 'kvd-bench-archive-'));
process.once('exit', () => rmSync(place, { recursive: true, force: true }));

const promised = (start) =>
  new Promise((resolve, reject) =>
    start((error, result) => (error === null ? resolve(result) : reject(error))),
  );
const puts = (count, next) => {
  const commands = Array.from({ length: count }, () =>
    encodeCommand({
      type: 'put',
      origin: NO_ORIGIN,
      key: Buffer.from(`key/${next()}`),
      value: Buffer.alloc(100, 7),
    }),
  );
  const bytes = encodeBatch({ ballot: { counter: 1, replicaId: 1 }, clusterMs: 1, wallMs: 1, commands });
  return { type: 'batch', bytes };
};
const timed = async (what, work) => {
  const startMs = performance.now();
  const before = process.cpuUsage();
  const result = await work();
  const { user, system } = process.cpuUsage(before);
  const seconds = ((performance.now() - startMs) / 1000).toFixed(1);
  console.log(`${what}: ${seconds} s, ${((user + system) / 1e6).toFixed(1)} s of processor time`);
  return result;
};

const founding = '1=127.0.0.1:1';
const opened = await openDirectory(path.join(place, 'replica'), { replicaId: 1, founding });
const { state } = opened;
const apply = async (value) => {
  state.prepare(value, () => undefined);
  state.apply(state.appliedThrough + 1, value);
  if (state.dirtyKeys < 20_000) return;
  state.freeze();
  await promised((done) => state.writeFrozen(done));
};
const folder = new ArchiveDirectory(path.join(place, 'archive'));
await folder.create();
await folder.found(CLUSTER);

await timed(`${keys} keys written`, async () => {
  await apply(founded);
  let key = 0;
  for (let i = 0; i < keys / 1000; i += 1) await apply(puts(1000, () => key++));
  state.freeze();
  await promised((done) => state.writeFrozen(done));
});
await timed('base taken', async () => {
  const snapshot = await promised((done) => state.openDurable('present', done));
  const writer = new BackupWriter(
    snapshot,
    { version: '1', clusterId: CLUSTER, replicaId: 1, wallMs: 1 },
    true,
  );
  const file = await folder.begin('base');
  for (;;) {
    const part = await promised((done) => writer.next(128 * 1024, done));
    if (part === null) break;
    await file.write(part);
  }
  await file.commit(baseName(writer.slot));
});
await timed(`${writes} writes logged`, async () => {
  const origin = {
    type: 'origin',
    clusterId: CLUSTER,
    replicaId: 1,
    version: '1',
    firstSlot: state.appliedThrough + 1,
  };
  let part = new SegmentBuilder(encodeLogItem(origin));
  for (let i = 0; i < writes / PUTS; i += 1) {
    const value = puts(PUTS, () => Math.floor(Math.random() * keys));
    await apply(value);
    const entry = { type: 'entry', slot: state.appliedThrough, value };
    part.add({ item: entry, bytes: encodeLogItem(entry) });
    if (i % 1500 < 1499) continue;
    const { appliedThrough: slot, revision, stateHash } = state;
    const mark = { type: 'state', slot, revision, stateHash };
    part.add({ item: mark, bytes: encodeLogItem(mark) });
    await part.write(folder, 2);
    part = part.next();
  }
  if (!part.isEmpty) await part.write(folder, 2);
});
await opened.close();
await timed('newest moment brought back', async () => {
  const startMs = performance.now();
  const onProgress = (done, of) => {
    if (done === of) console.log(`of these the base: ${((performance.now() - startMs) / 1000).toFixed(1)} s`);
  };
  await (await bringBack(folder.path, {}, { onProgress })).close();
});
