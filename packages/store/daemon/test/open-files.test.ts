import { join } from 'node:path';
import { test } from 'tap';
import {
  connectionLimitFor,
  openFiles,
  openFilesMax,
  watchOpenFiles,
} from '../src/flow-control/open-files.js';
import { FakeClock } from './fake-clock.js';

test('the connection limit leaves enough file descriptors for the stores', (t) => {
  t.equal(connectionLimitFor(Number.POSITIVE_INFINITY), 8_192);
  t.equal(connectionLimitFor(1_048_576), 8_192);
  t.equal(connectionLimitFor(4_096), 4_096 - 2_048);
  t.equal(connectionLimitFor(1_024), 512);
  t.equal(connectionLimitFor(301), 150);
  t.equal(connectionLimitFor(1_024, 2), 256, 'two ports share them');
  t.end();
});

test('the open file limit is read from the operating system', (t) => {
  const limits = 'Limit                     Soft Limit           Hard Limit           Units\n';
  const directory = t.testdir({
    some: `${limits}Max open files            1024                 524288               files\n`,
    none: `${limits}Max open files            unlimited            unlimited            files\n`,
  });
  t.equal(openFilesMax(join(directory, 'some')), 1_024);
  t.equal(openFilesMax(join(directory, 'none')), Number.POSITIVE_INFINITY);
  t.equal(openFilesMax(join(directory, 'absent')), Number.POSITIVE_INFINITY);
  t.end();
});

test('a warning is logged repeatedly while file descriptors are nearly exhausted', (t) => {
  const clock = new FakeClock();
  const warnings: unknown[] = [];
  let open = 900;
  const watch = watchOpenFiles(
    clock,
    (fields) => warnings.push(fields),
    () => ({ open, max: 1_000 }),
  );

  clock.pass(60_000);
  t.same(warnings, []);
  open = 960;
  clock.pass(60_000);
  t.match(warnings, [{ reason: /^960 of 1000 file descriptors are in use/ }, {}]);
  watch.cancel();
  clock.pass(60_000);
  t.equal(warnings.length, 2);
  t.ok(openFiles() > 3, 'this process has some, too');
  t.end();
});
