/** Purging an archive after an erasure: what remains in its files, and what can be restored after a crash. */
import { ArchiveDirectory, baseName, type PendingArchiveFile, segmentName } from '@kvd/archive';
import type { Value } from '@kvd/paxos';
import { versionOf } from '@kvd/store-protocol';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test, test } from 'tap';
import { useSmallCache } from '../../../data-directory/test/disk-stubs.js';
import { put } from '../../../state/test/helpers.js';
import { listRedacted, redactedBaseName } from '../../src/archive/redaction/redacted-files.js';
import { ArchivePurger } from '../../src/archive/archive-purger.js';
import { checkStoreArchive, readStoreArchive } from '../../src/archive/archive.js';
import { restoreFromArchive, unpurgedErasures } from '../../src/archive/point-in-time.js';
import { reapplyErasures, restorePointOf } from '../../src/erasure/reapply-erasures.js';
import { contentOf, erase, filesWith, follow, type Followed, HOUR, maintain } from './followed.js';

useSmallCache(t);

/** Two base backups and two segments have the secret. The second segment spans the base backup at slot 6. */
async function archiveWithErasure(t: Test): Promise<Followed> {
  const followed = await follow(t, versionOf('erasure'));
  await followed.do(5, HOUR, [put('p/1', 'SECRET'), put('other', '1')]);
  await followed.base(HOUR);
  await followed.do(5, HOUR + 1, [put('other', '2')]);
  await followed.base(HOUR + 1);
  await followed.save(HOUR + 1);
  await followed.do(5, HOUR + 2, [put('p/2', 'SECRET')]);
  await followed.do(5, HOUR + 3, [erase('p/')]);
  await followed.do(5, HOUR + 4, [put('other', '3')]);
  await followed.base(HOUR + 4);
  await followed.do(5, HOUR + 5, [put('p/1', 'new')]);
  followed.mark();
  await followed.save(HOUR + 6);
  return followed;
}

/** Fails every change after the first few, as if the process had been killed. */
class CrashingDirectory extends ArchiveDirectory {
  changesLeft = Number.POSITIVE_INFINITY;

  override async createFile(name: string): Promise<PendingArchiveFile> {
    this.#beforeChange();
    return super.createFile(name);
  }

  override async remove(names: readonly string[]): Promise<void> {
    for (const name of names) {
      this.#beforeChange();
      await super.remove([name]);
    }
  }

  #beforeChange(): void {
    this.changesLeft -= 1;
    if (this.changesLeft < 0) throw new Error('crashed');
  }
}

async function restoredContent(path: string, revision: number): Promise<string[]> {
  const restored = await restoreFromArchive(path, { revision });
  const { state, wallMs } = restored;
  await reapplyErasures(
    state,
    restorePointOf(state, wallMs),
    (await unpurgedErasures(path, state.appliedThrough)).erasures,
  );
  const content = await contentOf(state);
  await restored.close();
  return content;
}

test('a purge that crashes at any step leaves a restorable archive, and the next run finishes it', async (t) => {
  const { folder, state } = await archiveWithErasure(t);
  t.equal(filesWith(folder.path, 'SECRET').length, 4);
  const directory = new CrashingDirectory(folder.path);
  const original = new Map(
    filesWith(folder.path, '').map((name) => [name, readFileSync(join(folder.path, name))]),
  );
  let crashes = 0;
  for (let hasCrashed = true; hasCrashed; crashes += 1) {
    await folder.remove(filesWith(folder.path, ''));
    for (const [name, bytes] of original) writeFileSync(join(folder.path, name), bytes);
    directory.changesLeft = Number.POSITIVE_INFINITY;
    const purger = await ArchivePurger.open(directory);
    directory.changesLeft = crashes;
    hasCrashed = await purger.purge().then(
      () => false,
      () => true,
    );

    const { windows } = await readStoreArchive(folder);
    t.match(windows, { length: 1, 0: { revision: state.revision } }, `no gap after ${crashes} steps`);
    t.same(await restoredContent(folder.path, 2), ['other=1']);
    const next = await ArchivePurger.open(folder);
    t.equal(next.isOutstanding, hasCrashed);
    await next.purge();
    t.same(filesWith(folder.path, 'SECRET'), []);
    t.match((await readStoreArchive(folder)).windows, { length: 1, 0: { bases: [{ slot: 2 }] } });
    t.match(next, { isOutstanding: false, purgedThrough: 1 });
  }
  t.ok(crashes > 10);
  t.match(await checkStoreArchive(folder, () => undefined), {
    damagedFiles: { length: 0 },
    bases: [{ slot: 2 }, { slot: 6 }],
    segments: [
      { first: 3, last: 6 },
      { first: 7, last: 7, completeMs: HOUR + 6 },
    ],
  });
  const latest = await restoreFromArchive(folder.path, {});
  t.match([latest.state.stateHash, latest.comparedThrough], [state.stateHash, 7]);
  await latest.close();
});

test('nothing is deleted while the base backup with the erasure is damaged', async (t) => {
  const { folder } = await archiveWithErasure(t);
  const purger = await ArchivePurger.open(folder);
  const file = join(folder.path, baseName(6));
  writeFileSync(file, readFileSync(file).subarray(0, -1));
  const before = await folder.list();
  t.same(await purger.purge(), { type: 'needs-base' });
  t.same(await folder.list(), before);
  t.ok(purger.isOutstanding);
});

const purge = async (folder: ArchiveDirectory) => (await ArchivePurger.open(folder)).purge();

/** Erases the prefix, and purges as the archiver does. */
async function eraseAndPurge(followed: Followed, prefix: string) {
  await followed.do(5, 2 * HOUR, [erase(prefix)]);
  return followed.purge(2 * HOUR);
}

function damage(folder: ArchiveDirectory, name: string): void {
  const bytes = readFileSync(join(folder.path, name));
  bytes.writeUInt8(bytes.readUInt8(bytes.length - 1) ^ 1, bytes.length - 1);
  writeFileSync(join(folder.path, name), bytes);
}

test('a purge replays across a damaged base backup', async (t) => {
  const { folder } = await archiveWithErasure(t);
  damage(folder, baseName(3));
  t.match(await purge(folder), { losses: [/base-0+3.backup is damaged/] });
  t.same(await restoredContent(folder.path, 4), ['other=2']);
  t.same(filesWith(folder.path, 'SECRET'), []);
});

test('a log whose replay differs from the replicas is kept only as far as it was verified', async (t) => {
  const followed = await archiveWithErasure(t);
  await followed.do(5, HOUR + 7, [put('other', 'unverified')]);
  followed.mark('0'.repeat(16));
  t.match(await eraseAndPurge(followed, 'q/'), { losses: [/slot 8 to 9 is unusable/] });
  t.same(await restoredContent(followed.folder.path, 7), ['other=3', 'p/1=new']);
  await t.rejects(restoredContent(followed.folder.path, 8), { kind: 'out-of-range', message: /./ });
});

test('a damaged redacted file is reported, and the next purge keeps what does not depend on it', async (t) => {
  const followed = await archiveWithErasure(t);
  const { folder } = followed;
  await purge(folder);
  damage(folder, redactedBaseName(2));
  t.match((await checkStoreArchive(folder, () => undefined)).damagedFiles, [{ name: redactedBaseName(2) }]);
  await t.rejects(restoredContent(folder.path, 4), { kind: 'damaged', message: /./ });
  t.match(await eraseAndPurge(followed, 'other'), { losses: { length: 1 } });
  t.same(await restoredContent(folder.path, 7), ['p/1=new']);
});

test('without the list of erasures, a restore refuses to return placeholders until the list is rebuilt', async (t) => {
  const { folder } = await archiveWithErasure(t);
  await purge(folder);
  await folder.remove(['erasures.redacted']);
  await t.rejects(restoredContent(folder.path, 4), /erasures.redacted is missing/);
  await purge(folder);
  t.same(await restoredContent(folder.path, 4), ['other=2']);
});

test('the points before a gap are redacted too, and retention deletes them', async (t) => {
  const { folder } = await archiveWithErasure(t);
  await folder.remove([segmentName(4, 7)]);
  await purge(folder);
  t.same(filesWith(folder.path, 'SECRET'), []);
  await maintain(folder, HOUR);
  t.same(await restoredContent(folder.path, 3), ['other=2']);
  await maintain(folder, 0);
  t.same(await listRedacted(folder), { bases: [], segments: [] });
});

test('neither a restart nor a later erasure postpones a purge', async (t) => {
  const followed = await archiveWithErasure(t);
  await purge(followed.folder);
  for (const wallMs of [2 * HOUR, 3 * HOUR]) {
    await followed.do(5, wallMs, [erase('q/')]);
    await (await ArchivePurger.open(followed.folder)).onEntry(
      followed.log.length,
      followed.log.at(-1) as Value,
    );
  }
  const purger = await ArchivePurger.open(followed.folder);
  t.same(
    [3 * HOUR, 4 * HOUR].map((nowMs) => purger.mayWait(4 * HOUR, nowMs)),
    [true, false],
  );
  t.same(
    [5 * HOUR, 7 * HOUR].map((nowMs) => purger.overdueMs(4 * HOUR, nowMs)),
    [0, HOUR],
  );
});
