// Sets up, runs test files, prints the result and duration of each, and at last `N passed, M failed`.
//
//   npm test                    the quick tier (suites.mjs)
//   npm test -- --ci            the files that .ci/run adds to it
//   npm run test:all            every file at full size, and the quick tier again on the Node.js of the Docker image
//   npm test -- test/jobs       the given files or folders, whatever their tier
//
//   --fail-on-skip              a skip is a failure, unless allowed-skips.mjs lists it
//   --timeout SECONDS           the time limit of each file, in place of that of its tier
//   --save-durations            updates test/durations.json, by which the longest files start first
//
// A test is what a test file declares at its top level. A file that fails without a failed test (it crashed, timed out,
// declared none) counts as one failed test.
import { readFileSync } from 'node:fs';
import { availableParallelism, constants, getPriority } from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { longestFirst, saveDurations } from './lib/durations.mjs';
import { otherNode, shippedNodeVersion } from './lib/other-node.mjs';
import { Progress } from './lib/progress.mjs';
import { root } from './lib/run.mjs';
import { setup, SetupError } from './setup.mjs';
import {
  isBackground,
  isIn,
  isLong,
  isTimed,
  runsOnOtherNode,
  testFiles,
  tierOf,
  timeoutSecondsOf,
} from './lib/suites.mjs';

const FLAGS = ['ci', 'all', 'fail-on-skip', 'save-durations'];
const { values: flags, positionals: names } = parseArgs({
  options: {
    ...Object.fromEntries(FLAGS.map((name) => [name, { type: 'boolean' }])),
    timeout: { type: 'string' },
  },
  allowPositionals: true,
});

/** The duration of each file that has passed on this Node.js. */
const durationsMs = new Map();
const totals = { passed: 0, failed: 0, skipped: 0 };
/** The beginning of each report of a failure. They are repeated at the end, where nobody has to search for them. */
const failures = [];
const FAILURES = '\nWhat failed:\n';
const LINES_OF_A_FAILURE = 12;
if (process.env.KVD_EARLIER_RUN) continueFrom(readFileSync(process.env.KVD_EARLIER_RUN, 'utf8'));
let interrupted = false;
let progress;
/** Imported after the set-up, because it needs an installed package. */
let runTestFile;
let bundle;

try {
  await setup();
  ({ runTestFile } = await import('./lib/test-file.mjs'));
  const { TestBundle } = await import('./lib/bundle-tests.mjs');
  const files = longestFirst(chosen(testFiles()));
  bundle = new TestBundle();
  await bundle.build(files);
  await runAll(files);
  if (flags['save-durations']) saveDurations(durationsMs, testFiles());
} catch (error) {
  fail(error instanceof SetupError ? `setup: ${error.message}` : error.stack);
} finally {
  bundle?.remove();
}
if (process.env.KVD_LINT_FAILED === '1') fail('lint, see above');
const skipped = totals.skipped > 0 ? `, ${totals.skipped} skipped` : '';
if (failures.length > 0) console.log(FAILURES + failures.join('\n'));
console.log(`${totals.passed} passed, ${totals.failed} failed${skipped}`);
process.exitCode = totals.failed > 0 ? 1 : 0;

/** Reads the counts and the failures of an earlier run from its output. */
function continueFrom(output) {
  const counts = output.trimEnd().split('\n').at(-1);
  for (const [, count, kind] of counts.matchAll(/(\d+) (passed|failed|skipped)/g))
    totals[kind] += Number(count);
  if (!/^\d+ passed/.test(counts)) fail('the earlier run did not finish');
  else if (output.includes(FAILURES))
    failures.push(
      output.slice(output.lastIndexOf(FAILURES) + FAILURES.length, output.lastIndexOf(counts) - 1),
    );
}

async function runAll(files) {
  const again = flags.all ? files.filter(runsOnOtherNode) : [];
  progress = new Progress(files.length + again.length);
  const foreground = async () => {
    const parallel = files.filter((file) => !isBackground(file) && !isTimed(file));
    await runByTier(parallel);
    if (again.length > 0 && !interrupted) await runOnOtherNode(again);
    await runConcurrently(files.filter(isTimed), 1);
  };
  const background = runConcurrently(files.filter(isBackground), 2, {
    priority: constants.priority.PRIORITY_LOW,
  });
  await Promise.all([background, foreground()]);
  progress.end();
  if (interrupted) fail('interrupted');
}

async function runOnOtherNode(files) {
  const major = shippedNodeVersion();
  try {
    await runByTier(files, await otherNode(major));
  } catch (error) {
    fail(`Node.js ${major}: ${error.message}`);
  }
}

async function runByTier(files, node) {
  // Quick files wait for a third of their time, so four of them keep two cores busy.
  await runConcurrently(
    files.filter((file) => !isLong(file)),
    4,
    { node },
  );
  // A long file runs whole clusters. With less than a core for it, leaders change for lack of CPU time.
  await runConcurrently(files.filter(isLong), Math.min(3, availableParallelism()), { node });
}

/** Runs the files, `jobs` at a time. */
async function runConcurrently(files, jobs, { priority = getPriority(), node } = {}) {
  // More seeds on the second Node.js would show nothing new.
  const isFullSize = flags.all && node === undefined;
  const options = { priority, node, isFullSize, failOnSkip: flags['fail-on-skip'] };
  const waiting = [...files];
  const work = async () => {
    while (waiting.length > 0 && !interrupted) {
      const file = waiting.shift();
      progress.begin(file);
      const timeoutS = Number(flags.timeout ?? timeoutSecondsOf(file, isFullSize));
      const result = await runTestFile(file, bundle.moduleOf(file), { ...options, timeoutS });
      if (node === undefined && result.failed === 0 && !result.interrupted)
        durationsMs.set(file, result.durationMs);
      interrupted ||= result.interrupted;
      for (const kind of Object.keys(totals)) totals[kind] += result[kind];
      progress.done(file, result.report);
      if (result.failed === 0) continue;
      const lines = result.report.slice(result.report.search(/^FAIL/m)).split('\n');
      failures.push(...lines.slice(0, LINES_OF_A_FAILURE).map((line) => `  ${line}`));
    }
  };
  await Promise.all(Array.from({ length: jobs }, work));
}

function chosen(files) {
  if (names.length > 0) return named(files);
  if (flags.all) return files;
  return files.filter((file) => tierOf(file) === (flags.ci ? 'ci' : 'quick'));
}

function named(files) {
  const wanted = names.map((name) => path.relative(root, path.resolve(name)).replaceAll(path.sep, '/'));
  for (const [index, name] of wanted.entries()) {
    if (!files.some((file) => isIn(file, name)))
      fail(`${names[index]} is neither a test file nor a directory with test files`);
  }
  return files.filter((file) => wanted.some((name) => isIn(file, name)));
}

function fail(why) {
  console.log(`FAIL  ${why}`);
  failures.push(`  ${why}`);
  totals.failed++;
}
