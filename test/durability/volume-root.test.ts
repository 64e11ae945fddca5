/** A data directory at the root of an ext4 volume has `lost+found`, which the user of the replica may not read. */
import { mkdirSync, mkdtempSync, readdirSync, rmdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { probeDisk } from '@kvd/data-directory';
import { test } from 'tap';
import { DirectorySize } from '../../packages/log/host/src/storage/directory-size.js';
import { copyPrivately } from '../../packages/store/recovery/src/recover/private-copy.js';

const NOBODY = 65_534;

test('a subdirectory lost+found that cannot be read is left out', async (t) => {
  // Permissions do not apply to root. Another user cannot enter the temporary folder that the runner has made for root.
  const isRoot = process.geteuid?.() === 0;
  if (isRoot) process.seteuid?.(NOBODY);
  const top = mkdtempSync('/tmp/kvd-volume-root-');
  const [data, copy] = [join(top, 'data'), join(top, 'copy')];
  const lostAndFound = join(data, 'lost+found');
  t.teardown(() => {
    if (isRoot) process.seteuid?.(0);
    rmdirSync(lostAndFound);
    rmSync(top, { recursive: true });
  });
  mkdirSync(join(data, 'state'), { recursive: true });
  mkdirSync(lostAndFound, { mode: 0 });
  writeFileSync(join(data, 'state', 'table'), 'x'.repeat(1_000));
  t.throws(() => readdirSync(lostAndFound), { code: 'EACCES' });

  t.doesNotThrow(() => probeDisk(data, true), 'by the probe of the disk that precedes a repair');

  const size = new DirectorySize(data);
  await size.measure(0);
  t.equal(size.read(0), 1_000, 'by the measurement of the size');

  await copyPrivately(data, copy);
  t.same(readdirSync(copy, { recursive: true }), ['state', 'state/table'], 'by disaster recovery');
});
