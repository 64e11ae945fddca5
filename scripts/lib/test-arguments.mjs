// The command line of the test runner.
import path from 'node:path';
import { parseArgs } from 'node:util';
import { root } from './run.mjs';
import { isIn } from './suites.mjs';

export class UsageError extends Error {}

export const USAGE = `Usage: npm test -- [FILE or FOLDER ...] [FLAGS]

  npm test                    the quick tier
  npm test -- --ci            the files that .ci/run adds to it
  npm run test:all            the quick, ci and nightly tiers, with the large cases
  npm run test:search         the explorers and all randomized files, with fresh seeds, within a time budget
  npm run test:pin            finds new seeds for the planted bugs whose pins are missing or stale
  npm test -- test/jobs       the given files or folders, whatever their tier

  --grep PATTERN              runs only the top-level tests whose names match this regular expression
  --resume                    runs only the files that the same command has not finished in its latest run
  --failed                    runs only the files that have failed in that run
  --minutes N                 the time budget of a search. No file starts after it. Default: 60
  --watch                     runs the files again after each change
  --fail-on-skip              a skip is a failure, unless scripts/lib/allowed-skips.mjs lists it
  --timeout SECONDS           the time limit of each file, in place of that of its tier
  --save-durations            updates test/durations.json, by which the longest files start first

KVD_TEST_SEED sets the seed of randomized tests. See docs/internals/TESTING.md.`;

const SWITCHES = [
  'ci',
  'all',
  'search',
  'pin',
  'resume',
  'failed',
  'watch',
  'fail-on-skip',
  'save-durations',
  'help',
];

/** Returns the flags, and the names of files and folders. @throws UsageError */
export function readArguments() {
  const { values: flags, positionals: names } = parse();
  for (const [name, value, min] of [
    ['--timeout', flags.timeout, 1],
    ['--minutes', flags.minutes, 1],
    ['KVD_TEST_SEED', process.env.KVD_TEST_SEED, 0],
    ['KVD_TEST_RUNS', process.env.KVD_TEST_RUNS, 1],
  ]) {
    if (value !== undefined && !(/^\d+$/.test(value) && Number(value) >= min))
      throw new UsageError(`${name} must be a whole number of at least ${min}`);
  }
  if (flags.grep !== undefined && flags['save-durations'])
    throw new UsageError('--save-durations needs whole files, so it cannot be combined with --grep');
  if (flags.minutes !== undefined && !flags.search)
    throw new UsageError(
      '--minutes is the budget of npm run test:search. The other suites always run to their end',
    );
  if (flags.pin) flags.grep ??= 'planted bug|pinned seed';
  return { flags, names };
}

function parse() {
  try {
    const parsed = parseArgs({
      options: {
        ...Object.fromEntries(SWITCHES.map((name) => [name, { type: 'boolean' }])),
        grep: { type: 'string' },
        minutes: { type: 'string' },
        timeout: { type: 'string' },
      },
      allowPositionals: true,
    });
    if (parsed.values.grep !== undefined) RegExp(parsed.values.grep);
    return parsed;
  } catch (error) {
    throw new UsageError(`${error.message}\nSee npm test -- --help`);
  }
}

/**
 * The test files that a name on the command line stands for. It is a path from the folder in which npm was called, else a path
 * from the root, else the end of the paths of files, such as `leaders.test.ts`.
 */
export function filesNamed(name, files) {
  for (const folder of [process.env.INIT_CWD ?? '.', root]) {
    const fromRoot = path.relative(root, path.resolve(folder, name)).replaceAll(path.sep, '/');
    const found = files.filter((file) => isIn(file, fromRoot));
    if (found.length > 0) return found;
  }
  const depth = name.split('/').length;
  return files.filter((file) => isIn(file.split('/').slice(-depth).join('/'), name));
}
