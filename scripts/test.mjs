// npm test: sets up, runs the test files that answer within minutes, prints a line for each, and at last `N passed, M failed`.
// npm run test:all: these and the long ones (suites.mjs). With --rest: the long ones only.
//
// A test is what a test file declares at its top level. A file that fails without a failed test (it crashed, timed out,
// declared none) counts as one failed test. Arguments are test files, or folders of them: `npm test -- test/sim`.
//
// With KVD_OTHER_NODE=26, the files of `npm test` run a second time, on that major version of Node.js, except for
// those that only compute.
//
// With KVD_START_BEFORE, in seconds since 1970, a file that could not start before that time is reported as skipped.
//
// The simulator and the long tests of damaged disks have no deadlines. They run at low priority beside the other tests,
// so that no core is idle.
import { readFileSync } from 'node:fs';
import { availableParallelism, constants } from 'node:os';
import path from 'node:path';
import { otherNode } from './lib/other-node.mjs';
import { Progress } from './lib/progress.mjs';
import { root } from './lib/run.mjs';
import { setup, SetupError } from './setup.mjs';
import { isIn, isLong, LONG, testFiles } from './lib/suites.mjs';

const isSimulated = (file) => file.startsWith('test/sim/');
/** Tests that inject faults and assert on how long recovery takes. They run alone. */
const isTimed = (file) => file.startsWith('test/cluster/');
/** The longest timed file. It runs last, so that a run that is short of time has started all the others. */
const LONGEST_TIMED = 'test/drills/drills-planted.test.ts';
/** Long tests that only compute and use the disk. They have no timeouts that a lack of CPU time could trigger. */
const isOffline = (file) => isLong(file) && /^packages\/(checker|directory|recovery)\//.test(file);
/** The slowest files. They start first, so that the others fill the gaps at the end. */
const isSlow = (file) => file.startsWith('test/') && !isSimulated(file) && !isTimed(file);
const isQuick = (file) => !isSimulated(file) && !isTimed(file) && !isSlow(file) && !isOffline(file);
/** Long files that also run on the other version of Node.js, because signals and terminals differ between versions. */
const DEPENDS_ON_NODE = ['test/daemon/daemon.test.ts', 'test/kvctl/kvctl-data.test.ts'];
/** Tests of logic without I/O, which do not run on the other version. Those that parse a user's bytes in apply do. */
const ONLY_COMPUTES = /^packages\/(paxos|sim|checker|playground|state)\/test\/(?!totality\/|queue\/)/;
const runsOnOtherNode = (file) => (isLong(file) ? DEPENDS_ON_NODE.includes(file) : !ONLY_COMPUTES.test(file));

const isOutOfTime = () => Date.now() / 1_000 > Number(process.env.KVD_START_BEFORE ?? Infinity);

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
  const files = chosen(testFiles(), process.argv.slice(2));
  bundle = new TestBundle();
  await bundle.build(files);
  await runAll(files);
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
  const major = process.env.KVD_OTHER_NODE;
  const again = major ? files.filter(runsOnOtherNode) : [];
  progress = new Progress(files.length + again.length);
  // The longest first, so that no core is idle at the end: by chance the order of their names, backwards.
  const simulated = files.filter(isSimulated).reverse();
  // A long file runs whole clusters. With less than a core for it, leaders change for lack of processor time.
  // The other files wait for a third of their time, so four of them keep two cores busy.
  const jobs = files.some(isLong) ? Math.min(3, availableParallelism()) : 4;
  const timed = files
    .filter(isTimed)
    .sort((a, b) => Number(a === LONGEST_TIMED) - Number(b === LONGEST_TIMED));
  const offline = runConcurrently(files.filter(isOffline), 1, constants.priority.PRIORITY_BELOW_NORMAL);
  const others = async () => {
    await runConcurrently([...files.filter(isSlow), ...files.filter(isQuick)], jobs);
    if (again.length > 0) await runAgain(again, jobs, major);
    // Their disk writes would delay the syncs of the timed tests.
    await offline;
    await runConcurrently(timed, 1);
  };
  await Promise.all([runConcurrently(simulated, 2, constants.priority.PRIORITY_LOW), others()]);
  progress.end();
  if (interrupted) fail('interrupted');
}

async function runAgain(files, jobs, major) {
  try {
    await runConcurrently(files, jobs, constants.priority.PRIORITY_NORMAL, await otherNode(major));
  } catch (error) {
    fail(`Node.js ${major}: ${error.message}`);
  }
}

/** Runs the files, `jobs` at a time. */
async function runConcurrently(
  files,
  jobs,
  priority = constants.priority.PRIORITY_NORMAL,
  node = process.execPath,
) {
  const waiting = [...files];
  const work = async () => {
    while (waiting.length > 0 && !interrupted) {
      const file = waiting.shift();
      progress.begin(file);
      const result = isOutOfTime()
        ? { passed: 0, failed: 0, skipped: 1, report: `SKIP  ${file}  not started, because the time is up` }
        : await runTestFile(file, bundle.moduleOf(file), priority, node);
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

function chosen(files, args) {
  const names = args.filter((name) => !name.startsWith('--'));
  if (names.length > 0) return named(files, names);
  if (args.includes('--all')) return args.includes('--rest') ? files.filter(isLong) : files;
  console.log('These long suites run only with `npm run test:all`:');
  for (const [name, what] of Object.entries(LONG)) console.log(`  ${name.padEnd(44)} ${what}`);
  return files.filter((file) => !isLong(file));
}

function named(files, names) {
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
