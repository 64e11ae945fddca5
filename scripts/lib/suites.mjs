// Which command runs each test file, and what may run beside it (docs/internals/TESTING.md, "Test suites").
import fs from 'node:fs';
import path from 'node:path';
import { root } from './run.mjs';
import { packageFolders } from './workspace.mjs';

/** The end of a file name that states its tier. */
const TIER_SUFFIX = /\.(quick|ci|nightly|search)\.test\.ts$/;

/** Tests that assert on how long a recovery takes, or on counts that grow with time. They run one at a time. */
const TIMED = [
  'test/drills',
  'test/log/work.test.ts',
  'test/replication/failover.test.ts',
  'test/replication/leader-health.nightly.test.ts',
];
/** Tests without deadlines or disk writes. They run at low priority beside the others, so that no core is idle. */
const BACKGROUND = [
  'test/sim',
  'packages/store/state/test/kv/large-deletions.ci.test.ts',
  'packages/store/state/test/queue/workflow-records.ci.test.ts',
  'packages/tools/playground/test/game.ci.test.ts',
  'packages/verify/checker/test/transactions.nightly.test.ts',
  'packages/verify/sim/test/jobs.ci.test.ts',
  'packages/verify/sim/test/workflows.ci.test.ts',
  'test/jobs/workflows/explorer.test.ts',
  'test/jobs/workflows/explorer-bugs.test.ts',
  'test/jobs/workflows/explorer-effects.test.ts',
  'test/replication/leaders.test.ts',
  'test/replication/slow-links.test.ts',
];

/** `npm run test:search` runs the files that draw from the seed, or have a larger size. */
export const isSearched = (file) => isRandomized(file) || uses(file, /(?<!function )\bscaled\(/);
/** It repeats these with further seeds, until its time budget is used up. */
export const isRepeated = (file) => isBackground(file) && isRandomized(file);
/** `npm run test:pin` runs the files whose planted bugs have pinned seeds. */
export const hasPins = (file) => uses(file, /\/pinned-bug\.js'|\bimplementationChecks\(/);

const isRandomized = (file) => uses(file, /(?<!function )\btestSeeds?\(|from 'fast-check'/);

/** Does the pattern occur in the file, or in a helper that it imports? */
function uses(file, pattern) {
  const sources = new Set([path.join(root, file)]);
  for (const source of sources) {
    const text = fs.readFileSync(source, 'utf8');
    if (pattern.test(text)) return true;
    for (const [, name] of text.matchAll(/(?:from|import) '(\.[^']*)\.js'/g)) {
      const helper = path.resolve(path.dirname(source), `${name}.ts`);
      const isHelper = !name.includes('/src/') && !helper.endsWith('support/random.ts');
      if (isHelper && fs.existsSync(helper)) sources.add(helper);
    }
  }
  return false;
}

/** Every path above. A test checks that each of them exists. */
export const LISTED_PATHS = [TIMED, BACKGROUND].flat();

/** All test files, from the root, with slashes. */
export function testFiles() {
  const folders = ['test', ...packageFolders().map((folder) => `${folder}/test`)];
  return folders
    .filter((folder) => fs.existsSync(path.join(root, folder)))
    .flatMap((folder) =>
      fs
        .readdirSync(path.join(root, folder), { recursive: true })
        .map((name) => `${folder}/${name.replaceAll(path.sep, '/')}`),
    )
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

/**
 * `npm test` runs the tier `quick`, .ci/run adds `ci`, and `npm run test:all` adds `nightly`. Only
 * `npm run test:search` runs the tier `search`. A name such as `archive.nightly.test.ts` states the tier.
 * Otherwise the folder decides, and the file runs in CI either way.
 */
export function tierOf(file) {
  const isUnitTest = isIn(file, 'packages') || isIn(file, 'test/tooling');
  return TIER_SUFFIX.exec(file)?.[1] ?? (isUnitTest ? 'quick' : 'ci');
}

export const isLong = (file) => tierOf(file) !== 'quick';
export const isTimed = (file) => TIMED.some((name) => isIn(file, name));
export const isBackground = (file) =>
  tierOf(file) === 'search' || BACKGROUND.some((name) => isIn(file, name));

/** The time after which a file counts as hanging. It is several times what the slowest file of its kind needs. */
export function timeoutSecondsOf(file, isFullSize) {
  // On a busy machine, a background file gets its CPU time only when the other files are done.
  if (isBackground(file)) return isFullSize ? 10_800 : 3_000;
  return (isLong(file) ? 900 : 300) * (isFullSize ? 2 : 1);
}

/** Is it the file `name`, with or without its tier, or in the folder `name`? */
export function isIn(file, name) {
  return (
    file === name ||
    file.replace(TIER_SUFFIX, '.test.ts') === name ||
    name === '' ||
    file.startsWith(`${name}/`)
  );
}
