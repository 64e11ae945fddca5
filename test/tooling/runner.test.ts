/** The test runner's tiers, seeds and watch mode, and how it continues an earlier run. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Test, test } from 'tap';
import { until } from '../support/kvd-process.js';

const root = fileURLToPath(new URL('../..', import.meta.url));

/** Test files that print TAP themselves, because tap takes a second to bundle. */
const PASSES = String.raw`console.log('ok 1\n1..1');`;
const FAILS = String.raw`console.log('not ok 1 - broken\n1..1');`;
const HANGS = `console.log('1..1'); (await import('node:fs')).writeFileSync('hanging', ''); setInterval(() => {}, 1_000);`;

/** A checkout with this one's scripts, no packages, and only the given tests. */
class Checkout {
  private readonly directory: string;

  constructor(
    private readonly t: Test,
    tests: Readonly<Record<string, string>>,
  ) {
    this.directory = t.testdir({ packages: {}, '.setup': {}, test: {} });
    fs.cpSync(path.join(root, 'scripts'), this.at('scripts'), { recursive: true });
    for (const name of ['node_modules', 'test/support']) fs.symlinkSync(path.join(root, name), this.at(name));
    this.write(
      'scripts/setup.mjs',
      'export class SetupError extends Error {} export async function setup() {}',
    );
    for (const [name, text] of Object.entries(tests)) this.write(`test/${name}.test.ts`, text);
  }

  at(file: string): string {
    return path.join(this.directory, file);
  }

  write(file: string, text: string): void {
    fs.writeFileSync(this.at(file), text);
  }

  /** `ran` has the names of the files that were run, and `total` is the last line. */
  run(args: readonly string[], env: NodeJS.ProcessEnv = {}) {
    const options = { ...this.optionsWith(env), encoding: 'utf8' } as const;
    const { status, stdout } = spawnSync(process.execPath, ['scripts/test.mjs', ...args], options);
    const ran = [...stdout.matchAll(/^(?:ok|FAIL) +test\/(\S+)\.test\.ts/gm)].map(([, name]) => name);
    return { status, stdout, ran: ran.sort().join(), total: stdout.trimEnd().split('\n').at(-1) };
  }

  start(args: readonly string[]) {
    const child = spawn(process.execPath, ['scripts/test.mjs', ...args], this.optionsWith({}));
    this.t.teardown(() => void child.kill());
    const closed = once(child, 'close');
    let output = '';
    child.stdout.on('data', (text: Buffer) => (output += text.toString()));
    return {
      waitFor: (pattern: RegExp) =>
        until(
          () => pattern.test(output),
          String(pattern),
          () => output,
        ),
      async interrupt() {
        child.kill('SIGINT');
        await closed;
      },
    };
  }

  private optionsWith(env: NodeJS.ProcessEnv) {
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('KVD_'));
    return { cwd: this.directory, env: { ...Object.fromEntries(inherited), ...env } };
  }
}

test('a new test runs in CI, unless its name says otherwise', async (t) => {
  const { tierOf } = await import(path.join(root, 'scripts/lib/suites.mjs'));
  t.equal(tierOf('test/unheard-of/new.test.ts'), 'ci');
  t.equal(tierOf('packages/log/core/test/new.test.ts'), 'quick');
  t.equal(tierOf('packages/log/core/test/new.ci.test.ts'), 'ci');
  t.equal(tierOf('test/tooling/new.nightly.test.ts'), 'nightly');

  const checkout = new Checkout(t, { a: PASSES, 'b.quick': PASSES, 'c.nightly': PASSES });
  t.equal(checkout.run([]).ran, 'b.quick');
  t.equal(checkout.run(['--ci']).ran, 'a');
  t.equal(checkout.run(['test/c.test.ts']).ran, 'c.nightly', 'a file can be named without its tier');
});

test('--failed repeats only the failures, and counts the whole run', async (t) => {
  const checkout = new Checkout(t, { a: PASSES, b: FAILS, 'c.quick': PASSES });
  t.match(checkout.run(['--ci', '--failed']), { status: 1, stdout: /no earlier run/ });
  t.has(checkout.run(['--ci']), { status: 1, ran: 'a,b', total: '1 passed, 1 failed' });
  checkout.run([]);
  checkout.run(['test/a.test.ts']);
  t.has(checkout.run(['--ci', '--failed']), { status: 1, ran: 'b', total: '1 passed, 1 failed' });
  const resumed = checkout.run(['--ci', '--resume']);
  t.has(resumed, { status: 1, ran: '', total: '1 passed, 1 failed' }, 'resuming does not hide a failure');
  t.match(resumed.stdout, /What failed:\n.*broken/s);
  checkout.write('test/b.test.ts', PASSES);
  t.has(checkout.run(['--ci', '--failed']), { status: 0, ran: 'b', total: '2 passed, 0 failed' });
  t.equal(checkout.run(['--ci']).ran, 'a,b', 'a run without these flags starts over');
});

test('each selection of files has its own record of failures', async (t) => {
  const checkout = new Checkout(t, { a: FAILS, b: PASSES });
  checkout.run(['test']);
  checkout.run(['test/b.test.ts']);
  t.has(checkout.run(['test', '--failed']), { ran: 'a', total: '1 passed, 1 failed' });
});

test('a file is named from the current folder, from the root, or by its name alone', async (t) => {
  const checkout = new Checkout(t, { a: `console.log('my output'); ${PASSES}`, 'b.nightly': PASSES });
  const inTest = { INIT_CWD: checkout.at('test') };
  t.equal(checkout.run(['./a.test.ts'], inTest).ran, 'a');
  t.equal(checkout.run(['b.test.ts']).ran, 'b.nightly');
  t.match(checkout.run(['test/a.test.ts'], inTest), { status: 0, stdout: /my output/ });
  t.match(checkout.run(['c.test.ts']), { status: 1, stdout: /neither a test file/ });
});

test('--grep runs only the tests whose names match', async (t) => {
  const declare = (name: string, verdict: string) => `test('${name}', async (t) => t.${verdict}());`;
  const checkout = new Checkout(t, {
    a: `import { test } from 'tap'; ${declare('sound', 'pass')} ${declare('broken', 'fail')}`,
    b: `import { test } from 'tap'; ${declare('other', 'fail')}`,
  });
  t.has(checkout.run(['test', '--grep', '^so']), { status: 0, total: '1 passed, 0 failed' });
  t.match(checkout.run(['test', '--grep', 'none']), { status: 1, stdout: /no test matches none/ });
  t.match(checkout.run(['test', '--resume', '--grep', 'broken']), { total: '0 passed, 1 failed' });
});

test('a failure is shown with its line as it was written, and without the stack frames of tap', async (t) => {
  const line = `test('sum', async (t) => t.equal(1 + 1, 3));`;
  const { stdout } = new Checkout(t, { a: `import { test } from 'tap';\n${line}` }).run(['test']);
  t.match(stdout, /at test\/a\.test\.ts:2:/);
  t.match(stdout, line);
  t.notMatch(stdout, '@tapjs');
});

test('a wrong argument is explained without a stack trace, and nothing runs', async (t) => {
  const checkout = new Checkout(t, { 'a.quick': PASSES });
  t.match(checkout.run(['--help']), { status: 0, stdout: /^Usage:.*--failed/s });
  for (const [args, env, message] of [
    [['--bail'], {}, /Unknown option '--bail'/],
    [['--timeout', 'abc'], {}, /--timeout must be a whole number/],
    [['--minutes', '5'], {}, /budget of npm run test:search/],
    [['--grep', '('], {}, /Invalid regular expression/],
    [[], { KVD_TEST_RUNS: '1k' }, /KVD_TEST_RUNS must be a whole number/],
  ] as const) {
    const { status, stdout, ran } = checkout.run(args, env);
    t.match(stdout, message);
    t.same([status, ran, /^ +at /m.test(stdout)], [1, '', false]);
  }
});

test('--resume runs the files that an interrupted run has not finished', async (t) => {
  const checkout = new Checkout(t, { 'a.nightly': PASSES, 'b.nightly': HANGS });
  const runner = checkout.start(['--all']);
  await runner.waitFor(/ok +test\/a\./);
  await until(() => fs.existsSync(checkout.at('hanging')), 'the second file to start');
  await runner.interrupt();
  fs.appendFileSync(checkout.at('test/.results/all.jsonl'), '\n{"task":"cut sho');
  t.match(checkout.run(['--all', '--failed']), { status: 1, stdout: /not run yet: 1 of 2 files/ });
  checkout.write('test/b.nightly.test.ts', PASSES);
  t.has(checkout.run(['--all', '--resume']), { status: 0, ran: 'b.nightly', total: '2 passed, 0 failed' });
  t.has(checkout.run(['--all', '--resume']), { status: 0, ran: '', total: '2 passed, 0 failed' });
});

test('seeds are fixed, except in a search, whose seed reproduces its failures', async (t) => {
  const checkout = new Checkout(t, { plain: PASSES, drawing: `import './draw.js'; ${FAILS}` });
  checkout.write(
    'test/draw.ts',
    `import * as fc from 'fast-check';
     import { testSeed } from './support/random.js';
     console.error('drawn', testSeed(), ...(await fc.sample(fc.noBias(fc.integer()), { numRuns: 3 })));`,
  );
  const drawn = ({ stdout }: { stdout: string }) => /^drawn .*/m.exec(stdout)?.[0];
  const fixed = drawn(checkout.run(['--ci']));
  t.match(fixed, /^drawn 1 /);
  t.equal(drawn(checkout.run(['--ci'])), fixed);

  const search = checkout.run(['--search']);
  t.equal(search.ran, 'drawing', 'only randomized files are searched');
  t.not(drawn(search), fixed);
  t.equal(drawn(checkout.run(['--search', '--failed'])), drawn(search));
  const [, KVD_TEST_SEED] = /What failed:.*KVD_TEST_SEED=(\d+)/s.exec(search.stdout) ?? [];
  t.equal(drawn(checkout.run(['test/drawing.test.ts'], { KVD_TEST_SEED })), drawn(search));
  t.match(checkout.run(['--ci'], { KVD_TEST_SEED: 'x' }), { status: 1, stdout: /must be a whole number/ });
});

test('only a search runs the search tier, and repeats a file with further seeds until it fails', async (t) => {
  const failsInThirdRun = `import fs from 'node:fs';
    import { testSeed } from './support/random.js';
    import { scaled } from './support/scale.js';
    fs.appendFileSync('seeds', testSeed() + ' ');
    console.log('size', scaled(1, 2));
    console.log(fs.readFileSync('seeds', 'utf8').split(' ').length > 3 ? 'not ok 1' : 'ok 1');
    console.log('1..1');`;
  const checkout = new Checkout(t, { a: PASSES, 'b.search': failsInThirdRun });
  const seeds = (): string[] => fs.readFileSync(checkout.at('seeds'), 'utf8').trim().split(' ');
  t.equal(checkout.run(['--all']).ran, 'a');

  const search = checkout.run(['--search']);
  t.match(search, { status: 1, total: '2 passed, 1 failed', stdout: /size 2/ });
  t.equal(new Set(seeds()).size, 3);
  t.match(search.stdout, `with KVD_TEST_SEED=${seeds()[2]}`);
  checkout.run(['--search', '--failed']);
  t.strictSame(seeds().slice(3), [seeds()[2]], 'the failure is repeated with its own seed');
});

test('a search starts no file after its budget has ended', async (t) => {
  const checkout = new Checkout(t, {
    'a.search': `import { testSeed } from './support/random.js'; testSeed(); ${PASSES}`,
  });
  // For the runner, a minute passes once the file has a result.
  checkout.write(
    'clock.mjs',
    `import fs from 'node:fs';
     const record = 'test/.results/search.jsonl';
     performance.now = () => (fs.existsSync(record) && fs.readFileSync(record, 'utf8').includes('task') ? 60_000 : 0);`,
  );
  const search = checkout.run(['--search', '--minutes', '1'], { NODE_OPTIONS: '--import ./clock.mjs' });
  t.has(search, { status: 0, ran: 'a.search' });
});

test('--watch runs the tests again after a change', async (t) => {
  const checkout = new Checkout(t, { a: FAILS });
  const runner = checkout.start(['--watch', 'test/a.test.ts']);
  await runner.waitFor(/0 passed, 1 failed\nWaiting/);
  checkout.write('test/a.test.ts', PASSES);
  await runner.waitFor(/1 passed, 0 failed\nWaiting/);
  await runner.interrupt();
  t.pass();
});
