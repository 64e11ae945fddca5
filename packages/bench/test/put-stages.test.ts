/** Runs the benchmarks listed in BENCHMARKS.md, because no other code calls these functions in this way. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { test } from 'tap';

const benchOf = (name: string): string => fileURLToPath(new URL(`../bench/${name}.mjs`, import.meta.url));

test('the benchmark of a put on one replica runs and reports the cost of each stage', async (t) => {
  const { stdout } = await promisify(execFile)(process.execPath, [
    benchOf('put-stages'),
    '--puts',
    '640',
    '--keys',
    '640',
  ]);
  const lines = stdout.trim().split('\n');
  t.equal(lines.length, 5);
  t.match(lines[1], /^write of the log +\d+\.\d+ us CPU a put/);
});

test('the benchmark of counts, scans and dumps runs and reports the expected key counts', async (t) => {
  const { stdout } = await promisify(execFile)(process.execPath, [benchOf('scans'), '--keys', '5000']);
  const counts = stdout
    .trim()
    .split('\n')
    .map((line) => / (\d+) keys in /.exec(line)?.[1]);
  t.same(counts, ['5000', '4998', '4998', '4998', '4998', '5000']);
});
