/** Purging a real data directory after an erasure: the log with its WAL, the state, and the file `purged`. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { SlotEntry, Persist } from '@kvd/paxos';
import { CLUSTER_VERSION, type Command } from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { UnvacuumedSnapshotError } from '@kvd/store-service';
import { DEFAULT_STATE_OPTIONS, StateSnapshot } from '@kvd/state';
import { findMarkers } from '../../../../test/erasure/support/file-search.js';
import { until } from '../../../../test/support/kvd-process.js';
import {
  kvStateOf,
  apply,
  BALLOT,
  bytes,
  call,
  entry,
  flush,
  install,
  kept,
  put,
  readSnapshot,
  run,
  scanAll,
  scratch,
  text,
} from '../../state/test/helpers.js';
import type { OpenedDirectory } from '../src/kv-directory.js';
import { openDirectory } from '../src/kv-file-disk.js';
import { verifyInProcess } from './disk-stubs.js';
import t, { type Test, test } from 'tap';

const STATE = { ...DEFAULT_STATE_OPTIONS, cacheBytes: 1024 * 1024, spanRevisions: 4 };
const REQUEST = { replicaId: 1, initialCluster: '1=127.0.0.1:1', reserve: false, state: STATE };
const SECRET = 'secret-secret-secret';
const ERASE: Command = {
  type: 'erase',
  origin: { session: 0, sequence: 0, lowestUnanswered: 0 },
  target: { type: 'prefix', prefix: bytes('patient/17/') },
};

verifyInProcess(t);

const write = ({ log }: OpenedDirectory, batch: Persist): Promise<number> =>
  call<number>((done) => log.write(batch, done));
const purge = ({ purger }: OpenedDirectory, erasureId = 1): Promise<void> =>
  call<void>((done) => purger.purge({ erasureId, slot: 0 }, done));

/** A new directory. Unless it is a witness's, its cluster is at version 7. */
async function create(t: Test, witness = false): Promise<{ path: string; opened: OpenedDirectory }> {
  const path = join(scratch(t), 'data');
  const opened = await openDirectory(path, { ...REQUEST, witness });
  const members = [{ ...opened.identity, role: 'voter' as const, address: '127.0.0.1:1' }];
  const configuration = {
    clusterId: 'cd'.repeat(16),
    alpha: 16,
    replaces: 0,
    members,
    acceptQuorum: 0,
    level: witness ? CLUSTER_VERSION : 7,
  };
  const value = { type: 'configuration' as const, configuration };
  const entries = [{ ...entry(1, ''), value }];
  await write(opened, {
    entries,
    promised: BALLOT,
    chosenThrough: 1,
    configurations: [{ slot: 1, configuration }],
  });
  if (!witness) await apply(kvStateOf(opened.state), value);
  return { path, opened };
}

async function eraseAndVacuum({ state }: OpenedDirectory): Promise<void> {
  await run(kvStateOf(state), [ERASE]);
  await flush(kvStateOf(state));
  await until(() => kvStateOf(state).erasures.vacuumedThrough === 1, 'the vacuum');
}

test('the log and its WAL are purged, also beside writes', async (t) => {
  const { path, opened } = await create(t, true);
  for (let slot = 2; slot <= 9; slot += 1) await write(opened, { entries: [entry(slot, SECRET)] });
  await write(opened, { entries: [], chosenThrough: 9, truncatedThrough: 9 });
  await write(opened, { entries: [entry(10, 'only in the WAL')] });
  t.match(findMarkers(path, [SECRET]), [/log\/\d+\.wal$/]);

  // The purge arrives while a write is in flight, and another write follows at once.
  const written = call<number>((done) =>
    opened.log.write({ entries: [entry(11, 'during')] }, () =>
      opened.log.write({ entries: [entry(12, 'after')] }, done),
    ),
  );
  await Promise.all([written, purge(opened)]);
  t.same(findMarkers(path, [SECRET]), []);
  await opened.close();

  const contentsOf = async (directory: string): Promise<string[]> => {
    const reopened = await openDirectory(directory, REQUEST);
    const entries = await call<SlotEntry[]>((done) => reopened.log.read(10, 20, 1e6, done));
    await reopened.close();
    return entries.map(({ value }) => (value.type === 'batch' ? text(value.bytes) : value.type));
  };
  t.same(await contentsOf(path), ['only in the WAL', 'during', 'after']);
});

test('versions in all spans are purged, and so are values that history compaction deleted before', async (t) => {
  const { path, opened } = await create(t);
  const state = kept(opened.state);
  const markers = ['compacted', 'compacted-large', 'version', 'large', 'current'].map((name) => `<${name}>`);
  const large = (marker: string): string => marker.padEnd(2_000);
  const flushToTables = async (): Promise<void> => {
    await flush(state);
    await call<void>((done) => state.store.purge({ ranges: [] }, done));
  };
  await run(state, [put('patient/17/a', '<compacted>'), put('patient/17/b', large('<compacted-large>'))]);
  await run(state, [put('patient/18/b', large('kept'))]);
  await flushToTables();
  await run(state, [put('patient/17/a', '<version>'), put('patient/17/b', large('<large>'))]);
  for (let i = 0; i < 200; i += 1) await run(state, [put('other', String(i))]);
  await run(state, [{ type: 'compact', revision: state.revision }]);
  await flush(state);
  await until(() => state.diskHead.retainedHistory.compactedThrough > 5, 'the history compaction');
  await flushToTables();
  for (let i = 0; i < 9; i += 1) {
    await run(state, [put('patient/17/a', '<version>')]);
    await flush(state);
  }
  await run(state, [put('patient/17/a', '<current>')]);
  await flushToTables();
  await t.rejects(purge(opened), /not vacuumed/);
  t.notOk(existsSync(join(path, 'purged')));
  await eraseAndVacuum(opened);
  for (const marker of markers) t.not(findMarkers(path, [marker]).length, 0, `${marker} is still in a file`);

  await purge(opened);
  t.same(findMarkers(path, markers), []);
  t.same(
    (await scanAll(state)).map(({ key }) => text(key)),
    ['other', 'patient/18/b'],
  );
  await call<void>((done) => state.scrub(done));
  await opened.close();
});

test('a state that a snapshot replaced is purged, and one that is being installed delays the purge', async (t) => {
  const [receiver, sender] = [await create(t), await create(t)];
  for (const { opened } of [receiver, sender]) {
    await run(kvStateOf(opened.state), [
      put('patient/17/a', SECRET),
      put('patient/17/b', SECRET.padEnd(2_000)),
    ]);
    await flush(kvStateOf(opened.state));
  }
  await eraseAndVacuum(sender.opened);
  const reader = await call<SnapshotReader>((done) => sender.opened.state.openSnapshot(done));
  const chunks = await readSnapshot(reader);
  reader.close();
  await install(kvStateOf(receiver.opened.state), chunks, sender.opened.state.appliedThrough);
  await until(
    () => kvStateOf(receiver.opened.state).erasures.vacuumedThrough === 1,
    'the old state to be deleted',
  );
  t.match(findMarkers(receiver.path, [SECRET]), [/in state\//, /in values\//]);
  await purge(receiver.opened);
  t.same(findMarkers(receiver.path, [SECRET]), []);

  const installer = sender.opened.state.createInstaller();
  for (const chunk of chunks) await call<void>((done) => installer.write(chunk, done));
  await t.rejects(purge(sender.opened), /a snapshot is being installed/);
  await Promise.all([receiver.opened.close(), sender.opened.close()]);
});

test('a snapshot that has not vacuumed a purged erasure is refused before any of it is written', async (t) => {
  const [receiver, { opened: sender }] = [await create(t), await create(t)];
  for (const { state } of [receiver.opened, sender]) {
    await run(kvStateOf(state), [put('patient/17/a', SECRET), put('patient/17/b', SECRET.padEnd(2_000))]);
    await flush(kvStateOf(state));
  }
  await eraseAndVacuum(receiver.opened);
  await purge(receiver.opened);
  // Without its state, the receiver knows the erasure only from the file `purged`.
  receiver.opened.markStateCorrupt('a test');
  await receiver.opened.close();
  const dropped = await openDirectory(receiver.path, REQUEST);
  const receive = async (reader: SnapshotReader): Promise<void> => {
    const installer = dropped.state.createInstaller(dropped.purger.purgedRevision);
    for (const chunk of await readSnapshot(reader)) await call<void>((done) => installer.write(chunk, done));
    await call<void>((done) => installer.finish(reader.slot, done));
  };
  const openSnapshot = (): Promise<SnapshotReader> =>
    call<SnapshotReader>((done) => sender.state.openSnapshot(done));

  const beforeErasure = await openSnapshot();
  await run(kvStateOf(sender.state), [ERASE]);
  sender.state.captureSnapshot();
  const beforeVacuum = await call<SnapshotReader>((done) =>
    sender.state.persistSnapshot(() => done(null, new StateSnapshot(kept(sender.state).store, 'all'))),
  );
  t.equal(beforeVacuum.slot, sender.state.appliedThrough, 'this snapshot has the erasure');
  const refusal = new UnvacuumedSnapshotError(0, kvStateOf(sender.state).revision);
  await t.rejects(receive(beforeErasure), refusal);
  await t.rejects(receive(beforeVacuum), refusal);
  await receive(await openSnapshot());
  t.equal(dropped.state.appliedThrough, sender.state.appliedThrough);
  t.same(findMarkers(receiver.path, [SECRET]), []);
  await Promise.all([dropped.close(), sender.close()]);
});

test('the result survives a restart and a dropped state, but not a quarantine', async (t) => {
  const { path, opened } = await create(t);
  await eraseAndVacuum(opened);
  t.equal(opened.purger.purgedThrough, 0);
  await purge(opened);
  t.same(opened.purger.quarantined, []);
  opened.markStateCorrupt('a test');
  await opened.close();

  const dropped = await openDirectory(path, REQUEST);
  t.equal(dropped.purger.purgedThrough, 1);
  t.same(dropped.purger.quarantined, ['state-dropped']);
  dropped.markLogCorrupt('a test');
  await dropped.close();

  const formatted = await openDirectory(path, REQUEST);
  t.equal(formatted.purger.purgedThrough, 0);
  t.notOk(existsSync(join(path, 'purged')));
  t.same(formatted.purger.quarantined, ['set-aside/1-log-lost', 'state-dropped']);
  await formatted.close();
});

test('a record of the purge with a flipped bit is ignored', async (t) => {
  const { path, opened } = await create(t);
  await eraseAndVacuum(opened);
  await purge(opened);
  const { purgedThrough, purgedRevision } = opened.purger;
  await opened.close();
  const file = join(path, 'purged');
  const intact = readFileSync(file, 'utf8');
  const readAs = async (text: string): Promise<number[]> => {
    writeFileSync(file, text);
    const reopened = await openDirectory(path, REQUEST);
    await reopened.close();
    return [reopened.purger.purgedThrough, reopened.purger.purgedRevision];
  };
  t.same(await readAs(intact), [purgedThrough, purgedRevision]);
  for (const [field, value] of Object.entries({ erasureId: purgedThrough, revision: purgedRevision }))
    t.same(await readAs(intact.replace(`"${field}":${value}`, `"${field}":${value ^ 4}`)), [0, 0], field);
});
