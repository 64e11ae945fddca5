// Sets up, runs test files, prints the result and duration of each, and at last `N passed, M failed`.
// Its arguments are in lib/test-arguments.mjs.
//
// A test is what a test file declares at its top level. A file that fails without a failed test (it crashed, timed out,
// declared none) counts as one failed test.
import { createHash, randomInt } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, constants, getPriority, tmpdir } from 'node:os';
import path from 'node:path';
import { longestFirst, saveDurations } from './lib/durations.mjs';
import { Progress } from './lib/progress.mjs';
import { RunRecord } from './lib/run-record.mjs';
import { SearchTurns } from './lib/search-turns.mjs';
import { filesNamed, readArguments, USAGE, UsageError } from './lib/test-arguments.mjs';
import { watchTests } from './lib/watch-tests.mjs';
import { setup, SetupError } from './setup.mjs';
import {
  hasPins,
  isBackground,
  isLong,
  isRepeated,
  isSearched,
  isTimed,
  testFiles,
  tierOf,
  timeoutSecondsOf,
} from './lib/suites.mjs';

const BACKGROUND_JOBS = 2;
const { PRIORITY_LOW } = constants.priority;

const { flags, names } = argumentsOrExit();

if (flags.watch) {
  await watchTests(process.argv.slice(2).filter((arg) => arg !== '--watch'));
  process.exit();
}

const SEARCH_MINUTES = 60;
/** No file starts after this time. Only a search has a budget. */
const budgetEndMs = flags.search
  ? performance.now() + 60_000 * Number(flags.minutes ?? SEARCH_MINUTES)
  : Infinity;

/** The duration of each file that has passed. */
const durationsMs = new Map();
const totals = { passed: 0, failed: 0, skipped: 0 };
/** The beginning of each report of a failure. They are repeated at the end, where nobody has to search for them. */
const failures = [];
const FAILURES = '\nWhat failed:\n';
const LINES_OF_A_FAILURE = 12;
if (process.env.KVD_EARLIER_RUN) continueFrom(readFileSync(process.env.KVD_EARLIER_RUN, 'utf8'));
let interrupted = false;
let progress;
let record;
/** Imported after the set-up, because it needs an installed package. */
let runTestFile;
let bundle;
/** Where test files keep what they build once for the whole run (test/support/shared-build.ts). */
const sharedDirectory = mkdtempSync(path.join(tmpdir(), 'kvd-shared-'));
process.env.KVD_TEST_SHARED = sharedDirectory;
// A run starts the same programs thousands of times, and compiling them would take a tenth of its CPU time.
process.env.NODE_COMPILE_CACHE = path.join(sharedDirectory, 'compile-cache');

try {
  await setup();
  ({ runTestFile } = await import('./lib/test-file.mjs'));
  const { TestBundle } = await import('./lib/bundle-tests.mjs');
  const files = longestFirst(chosen(testFiles()));
  record = openRecord(files);
  if (record.seed !== undefined) console.log(`KVD_TEST_SEED=${record.seed}`);
  const dueFiles = files.filter(isDue);
  countEarlierResults(files);
  bundle = new TestBundle();
  await bundle.build(dueFiles);
  await runAll(dueFiles);
  if (flags.grep !== undefined && Object.values(totals).every((number) => number === 0))
    fail(`no test matches ${flags.grep}`);
  if (flags['save-durations']) saveDurations(durationsMs, testFiles());
} catch (error) {
  // An error of esbuild has a list of `errors`, and its message names their locations.
  if (error instanceof UsageError || Array.isArray(error.errors)) fail(error.message);
  else fail(error instanceof SetupError ? `setup: ${error.message}` : error.stack);
} finally {
  bundle?.remove();
  rmSync(sharedDirectory, { recursive: true, force: true });
}
if (process.env.KVD_LINT_FAILED === '1') fail('lint, see above');
const skipCount = totals.skipped > 0 ? `, ${totals.skipped} skipped` : '';
if (failures.length > 0) console.log(FAILURES + failures.join('\n'));
console.log(`${totals.passed} passed, ${totals.failed} failed${skipCount}`);
process.exitCode = totals.failed > 0 ? 1 : 0;

function argumentsOrExit() {
  try {
    const parsed = readArguments();
    if (!parsed.flags.help) return parsed;
    console.log(USAGE);
    return process.exit(0);
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    console.log(error.message);
    return process.exit(1);
  }
}

/** Reads the counts and the failures of an earlier run from its output. */
function continueFrom(output) {
  const counts = output.trimEnd().split('\n').at(-1);
  for (const [, number, kind] of counts.matchAll(/(\d+) (passed|failed|skipped)/g))
    totals[kind] += Number(number);
  if (!/^\d+ passed/.test(counts)) fail('the earlier run did not finish');
  else if (output.includes(FAILURES))
    failures.push(
      output.slice(output.lastIndexOf(FAILURES) + FAILURES.length, output.lastIndexOf(counts) - 1),
    );
}

/** Each command has a record of its own, so that running a single file does not replace that of a long run. */
function openRecord(files) {
  const parts = ['search', 'pin', 'all', 'ci'].filter((flag) => flags[flag]);
  if (names.length > 0 || flags.grep !== undefined) {
    const selection = JSON.stringify([names.length > 0 ? files.toSorted() : null, flags.grep]);
    parts.push(createHash('sha256').update(selection).digest('hex').slice(0, 8));
  }
  const suite = parts.join('-') || 'quick';
  const seed = process.env.KVD_TEST_SEED;
  const earlier = flags.resume || flags.failed ? RunRecord.read(suite) : null;
  if (earlier === null) {
    if (flags.failed && !flags.resume)
      throw new UsageError('this command has no earlier run whose failures it could repeat');
    return RunRecord.begin(suite, seed ?? (flags.search ? String(randomInt(2, 2 ** 30)) : undefined));
  }
  if (seed !== undefined && seed !== earlier.seed)
    throw new UsageError('the earlier run had another seed. Unset KVD_TEST_SEED, or start a new run');
  return earlier;
}

function isDue(file) {
  const result = record.results.get(file);
  if (result === undefined) return flags.resume || !flags.failed;
  return flags.failed && result.failed > 0;
}

/** Counts the files that are not run now, so that the total is always that of the whole suite. */
function countEarlierResults(files) {
  const omitted = files.filter((file) => !isDue(file));
  const results = omitted.flatMap((file) => record.results.get(file) ?? []);
  results.forEach(count);
  if (results.length > 0)
    console.log(`${results.length} of ${files.length} files keep their results of the earlier run`);
  if (results.length < omitted.length)
    fail(`not run yet: ${omitted.length - results.length} of ${files.length} files. Add --resume`);
}

function count(result) {
  for (const kind of Object.keys(totals)) totals[kind] += result[kind];
  failures.push(...result.summary);
}

/** The counts and the seed of a file, and the beginning of its report if it has failed. */
function summarize({ passed, failed, skipped, report }, seed) {
  const lines = failed === 0 ? [] : report.slice(report.search(/^FAIL/m)).split('\n');
  const summary = lines.slice(0, LINES_OF_A_FAILURE).map((line) => `  ${line}`);
  if (failed > 0 && seed !== undefined) summary.push(`    with KVD_TEST_SEED=${seed}`);
  return { passed, failed, skipped, seed, summary };
}

async function runAll(files) {
  progress = new Progress(files.length);
  const foreground = async () => {
    const parallel = files.filter((file) => !isBackground(file) && !isTimed(file));
    await runByTier(parallel);
    await runConcurrently(files.filter(isTimed), 1);
  };
  // A search with a given seed, or one that is continued, runs each file once.
  const repeats = flags.search && !flags.resume && !flags.failed && process.env.KVD_TEST_SEED === undefined;
  const background = repeats
    ? runInTurns(files.filter(isBackground))
    : runConcurrently(files.filter(isBackground), BACKGROUND_JOBS, PRIORITY_LOW);
  await Promise.all([background, foreground()]);
  progress.end();
  const leftOut = files.filter((file) => !record.results.has(file)).length;
  if (interrupted) fail('interrupted. Add --resume to continue');
  else if (leftOut > 0) console.log(`the budget ended before ${leftOut} of the files. --resume runs them`);
}

async function runByTier(files) {
  // Quick files wait for a third of their time, so four of them keep two cores busy.
  await runConcurrently(
    files.filter((file) => !isLong(file)),
    4,
  );
  // A long file runs whole clusters. With less than a core for it, leaders change for lack of CPU time.
  await runConcurrently(files.filter(isLong), Math.min(3, availableParallelism()));
}

/** Runs the files, `jobs` at a time. */
async function runConcurrently(files, jobs, priority = getPriority()) {
  const waiting = [...files];
  const work = async () => {
    while (waiting.length > 0 && mayStartFile()) {
      const file = waiting.shift();
      await runFile(file, record.results.get(file)?.seed ?? record.seed, priority);
    }
  };
  await Promise.all(Array.from({ length: jobs }, work));
}

/** Runs the background files of a search, and repeats the randomized ones until they fail or the budget is used up. */
async function runInTurns(files) {
  const turns = new SearchTurns(files, record.seed);
  const work = async () => {
    for (let turn = turns.take(); turn !== undefined && mayStartFile(); turn = turns.take()) {
      const { failed, durationMs } = await runFile(turn.file, turn.seed, PRIORITY_LOW);
      if (failed === 0 && isRepeated(turn.file)) turns.repeat(turn, durationMs);
    }
  };
  await Promise.all(Array.from({ length: BACKGROUND_JOBS }, work));
}

function mayStartFile() {
  return !interrupted && performance.now() < budgetEndMs;
}

async function runFile(file, seed, priority) {
  progress.begin(file);
  const result = await runTestFile(file, bundle.moduleOf(file), {
    priority,
    isFullSize: flags.all,
    isSearch: flags.search,
    updatesPins: flags.pin,
    seed,
    timeoutS: Number(flags.timeout ?? timeoutSecondsOf(file, flags.all || flags.search || flags.pin)),
    failOnSkip: flags['fail-on-skip'],
    grep: flags.grep,
    showsOutput: names.length > 0,
  });
  if (result.failed === 0 && !result.interrupted) durationsMs.set(file, result.durationMs);
  interrupted ||= result.interrupted;
  const summary = summarize(result, seed);
  count(summary);
  if (!result.interrupted) record.add(file, summary);
  progress.done(file, result.report);
  return result;
}

function chosen(files) {
  if (names.length > 0) return named(files);
  if (flags.pin) return files.filter(hasPins);
  if (flags.search) return files.filter(isSearched);
  if (flags.all) return files.filter((file) => tierOf(file) !== 'search');
  return files.filter((file) => tierOf(file) === (flags.ci ? 'ci' : 'quick'));
}

function named(files) {
  const wanted = names.flatMap((name) => {
    const found = filesNamed(name, files);
    if (found.length === 0) fail(`${name} is neither a test file nor a directory with test files`);
    return found;
  });
  return files.filter((file) => wanted.includes(file));
}

function fail(why) {
  console.log(`FAIL  ${why}`);
  failures.push(`  ${why}`);
  totals.failed++;
}
