/**
 * Runs every drill briefly on real processes with `kvctl drill run all`. One run serves all tests: one test
 * for each drill, which checks its faults, its clients and its verdict, and then the report.
 */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { t as root, test } from 'tap';
import { kvctlBin, runProgram } from '../support/cluster.js';
import { testSeed } from '../support/random.js';

const LOAD_SECONDS = 2;
/** Needs five replicas; drills-more.nightly.test.ts runs it. */
const NEEDS_FIVE = 'crash-two-of-five';
const NAMES = [
  'crash-acceptor',
  'crash-leader',
  NEEDS_FIVE,
  'crash-all',
  'rolling-restart',
  'pause-leader',
  'partition-leader',
  'partition-halves',
  'one-way-link',
  'flapping-link',
  'slow-link',
  'narrow-link',
  'slow-follower',
  'site-loss',
  'wipe-disk',
  'lose-disks',
  'flip-bits',
  'bit-rot',
  'disk-full',
  'grow-and-shrink',
  'replace-all',
  'duelling-proposers',
  'chaos-25',
  'clock-jump',
  'watcher-moves',
  'lock-holder-paused',
];
/** The checks that are specific to each drill. */
const OWN_CHECKS: Readonly<Record<string, readonly string[]>> = {
  'crash-leader': ['another one leads'],
  'rolling-restart': ['replicas stop in order'],
  'partition-leader': ['another one leads'],
  'narrow-link': ['large values arrive'],
  'site-loss': ['writes resume', 'stale reads continue', 'stale reads never go back', 'leadership returns'],
  'wipe-disk': [
    'it knows that its disk is lost',
    'the wiped replica does not vote',
    'it serves reads',
    'a replica that lost its disk votes again',
  ],
  'lose-disks': ['a replica that lost its disk votes again'],
  'flip-bits': ['the damage was noticed'],
  'bit-rot': ['the damage was reported', 'every replica kept its vote'],
  'grow-and-shrink': ['removed replicas stop'],
  'replace-all': ['removed replicas stop'],
  'disk-full': ['it says that its disk is full', 'it came back by itself'],
  'chaos-25': ['every acceptor came back'],
  'clock-jump': ['the clock really jumped', 'no session ended early', 'no lease ends early, and each ends'],
  'watcher-moves': ['every watcher moved'],
  'lock-holder-paused': ['the paused holder is refused', 'only the holder of the lock writes'],
};

interface Line {
  readonly drill: string;
  readonly verdict: string;
  readonly reason?: string;
  readonly acknowledged: number;
  readonly operations: number;
  readonly bank: { readonly transfers: number; readonly audits: number };
  readonly counter: { readonly value: number };
  readonly watchers: { readonly list: readonly { readonly events: number }[] };
  readonly injected: readonly { readonly atMs: number; readonly what: string }[];
  readonly checks: readonly { readonly name: string; readonly ok: boolean; readonly detail: string }[];
}

// Enough for all of these drills on a busy machine.
root.setTimeout(900_000);
const seed = testSeed();
const scratch = mkdtempSync(path.join(tmpdir(), 'kvd-drills-'));
root.teardown(() => rmSync(scratch, { recursive: true, force: true }));
const report = path.join(scratch, 'report.html');
const { code, stdout, stderr } = await runProgram(
  kvctlBin,
  [
    'drill',
    'run',
    'all',
    '--replicas',
    '3',
    '--duration',
    String(LOAD_SECONDS),
    '--seed',
    String(seed),
  ].concat(['-o', 'json', '--report', report]),
  { env: { TMPDIR: scratch } },
);
const lines = stdout
  .split('\n')
  .filter((text) => text !== '')
  .map((text) => JSON.parse(text) as Line);

for (const line of lines.filter(({ drill }) => drill !== NEEDS_FIVE)) {
  test(`the drill ${line.drill} passes`, {
    skip: mayBeSkipped(line.drill) ? (line.reason ?? false) : false,
  }, (t) => {
    t.comment(`KVD_TEST_SEED=${seed}`);
    t.strictSame(
      line.checks.filter(({ ok }) => !ok),
      [],
      'no check failed',
    );
    t.match(
      line,
      {
        verdict: 'passed',
        replicas: 3,
        clients: 8,
        seed,
        linearizable: true,
        lost: 0,
        repeated: 0,
        revisionsWrong: 0,
        hashesEqual: true,
        stateHash: /^[0-9a-f]{16}$/,
        scratch: null,
        bank: { ok: true },
        counter: { ok: true, open: 0 },
        watchers: { ok: true },
        findings: [],
      },
      'it passed',
    );
    const { bank, counter, watchers } = line;
    t.ok(bank.transfers > 0 && bank.audits > 0, `${bank.transfers} transfers, ${bank.audits} audits`);
    t.ok(counter.value > 0, `${counter.value} additions`);
    t.equal(watchers.list.length, 4, 'a watcher for each replica, and the one of @kvd/client');
    t.ok(
      watchers.list.every(({ events }) => events > 0),
      'every watcher saw events',
    );
    t.ok(line.acknowledged > 50, `${line.acknowledged} of ${line.operations} operations acknowledged`);
    t.ok(line.injected.length > 0, 'it injected a fault');
    const names = line.checks.map((check) => check.name);
    for (const name of OWN_CHECKS[line.drill] ?? []) t.ok(names.includes(name), `it checks: ${name}`);
    for (const { what } of line.injected)
      t.ok(stderr.includes(what), `stderr tells it while the drill runs: ${what}`);
    t.end();
  });
}

test('drill run all runs every drill and leaves only the report', (t) => {
  t.same(
    lines.map((line) => line.drill),
    NAMES,
  );
  t.match(
    lines.find(({ drill }) => drill === NEEDS_FIVE),
    { verdict: 'skipped', reason: 'it needs at least 5 replicas' },
  );
  t.equal(code, 0, 'exit 0');
  if (code !== 0) t.comment(stderr);
  t.same(readdirSync(scratch), ['report.html'], 'the scratch directories are gone');
  t.end();
});

test('the report is a single self-contained page', (t) => {
  const page = readFileSync(report, 'utf8');
  for (const name of NAMES) t.ok(page.includes(`id="${name}">`), name);
  t.notMatch(
    page,
    /<script|<link|<img|@import|url\(|(?:src|href)="(?!#)/,
    'no script and nothing from elsewhere',
  );
  t.match(page, /nothing failed/);
  t.equal(page.split('aria-label="successes over time"').length - 1, lines.filter(isDone).length);
  t.end();
});

function isDone({ verdict }: Line): boolean {
  return verdict !== 'skipped';
}

/** A drill may be skipped only because it needs a small disk, and creating one requires root. */
function mayBeSkipped(name: string): boolean {
  return name === 'disk-full' && process.getuid?.() !== 0;
}
