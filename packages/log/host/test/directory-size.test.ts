/** Tests how often the size of a directory is measured. */
import { test } from 'tap';
import { DirectorySize } from '../src/storage/directory-size.js';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';

test('a directory is measured again soon only if its version has changed', async (t) => {
  const directory = t.testdir({ file: 'x' });
  const size = new DirectorySize(directory);
  const untilBytes = async (bytes: number, nowMs: number, version: number): Promise<void> => {
    while (size.read(nowMs, version) !== bytes) await nextTurn();
  };
  await untilBytes(1, 0, 1);
  // Had this read started a measurement, the next would be too early for another, and the size would stay at 1.
  size.read(60_000, 1);
  const other = new DirectorySize(directory);
  while (other.read(0) === 0) await nextTurn();
  writeFileSync(join(directory, 'file'), 'xx');
  await untilBytes(2, 60_001, 2);
  writeFileSync(join(directory, 'file'), 'xxx');
  await untilBytes(3, 200_000, 2);
  t.pass('an unchanged version only delays the measurement');
});
