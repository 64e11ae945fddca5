/** Purging an archive after an erasure: what remains in its files, and what can be restored after a crash. */
import { versionOf } from '@kvd/protocol';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test, test } from 'tap';
import { useSmallCache } from '../../../data-directory/test/disk-stubs.js';
import { put } from '../../../state/test/helpers.js';
import { ArchiveDirectory, baseName } from '../../src/archive/archive-directory.js';
import { ArchivePurger } from '../../src/archive/archive-purger.js';
import { checkArchive, readArchive } from '../../src/archive/archive.js';
import { restoreFromArchive, unpurgedErasures } from '../../src/archive/point-in-time.js';
import { reapplyErasures, restorePointOf } from '../../src/erasure/reapply-erasures.js';
import { contentOf, erase, filesWith, follow, type Followed, HOUR } from './followed.js';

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

  override async write(name: string, chunks: readonly Uint8Array[]): Promise<void> {
    this.#beforeChange();
    await super.write(name, chunks);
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
    await unpurgedErasures(path, state.appliedThrough),
  );
  const content = await contentOf(state);
  await restored.close();
  return content;
}

test('a purge that crashes at any step leaves a restorable archive, and the next run finishes it', async (t) => {
  const { folder, state } = await archiveWithErasure(t);
  t.equal(filesWith(folder.path, 'SECRET').length, 4);
  const oldestContent: Record<number, string[]> = { 2: ['other=1'], 3: ['other=2'], 6: ['other=3'] };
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

    const { windows } = await readArchive(folder);
    t.match(windows, { length: 1, 0: { revision: state.revision } }, `no gap after ${crashes} steps`);
    const oldest = windows[0]?.bases[0]?.revision ?? 0;
    t.same(await restoredContent(folder.path, oldest), oldestContent[oldest]);
    const next = await ArchivePurger.open(folder);
    t.equal(next.isOutstanding, hasCrashed);
    await next.purge();
    t.same(filesWith(folder.path, 'SECRET'), []);
    t.match(next, { isOutstanding: false, purgedThrough: 1 });
  }
  t.equal(crashes, 8);
  t.match(await checkArchive(folder, () => undefined), {
    damagedFiles: { length: 0 },
    bases: [{ slot: 6 }],
    segments: [{ first: 7, last: 7, completeMs: HOUR + 6 }],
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

test('a truncated log is put down to an erasure only if that is new or recent', async (t) => {
  const { folder, state } = await archiveWithErasure(t);
  const purger = await ArchivePurger.open(folder);
  await purger.purge();
  const erasures = state.erasures.list(0, 1);
  t.notOk(await purger.onTruncated(8, [], HOUR));
  t.notOk(await purger.onTruncated(8, erasures, 2 * HOUR));
  t.notOk(purger.isOutstanding);
  t.ok(await purger.onTruncated(8, erasures, HOUR + 15_000));
  t.same(
    await purger.purge(),
    { type: 'needs-base' },
    'the base backup before the missed slot does not count',
  );
});
