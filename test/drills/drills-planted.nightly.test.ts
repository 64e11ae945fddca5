/**
 * Checks that drills fail when they should. With a bug planted in every kvd, the verdict is 'failed', the
 * exit code is 1, and output and report give the reason. These tests preload the bugs; the product has no
 * flags for them.
 */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { t as root, type Test, test } from 'tap';
import { kvctlBin, type RunResult, runProgram } from '../support/cluster.js';
import { compilePlant } from '../support/plant.js';
import { testSeed } from '../support/random.js';

interface Verdict {
  readonly verdict: string;
  readonly linearizable: boolean | null;
  readonly violations: readonly { readonly explanation: string; readonly operations: readonly object[] }[];
  readonly lost: number;
  readonly repeated: number;
  readonly revisionsWrong: number;
  readonly hashesEqual: boolean;
  readonly findings: readonly string[];
  readonly checks: readonly { readonly name: string; readonly ok: boolean }[];
  readonly scratch: string | null;
  readonly bank: { readonly ok: boolean };
  readonly counter: { readonly ok: boolean };
  readonly watchers: { readonly ok: boolean };
}

// Enough for all of these drills on a busy machine.
root.setTimeout(900_000);

test('crash-all detects lost writes if kvd responds before it syncs', async (t) => {
  const { line, page } = await runPlanted(
    t,
    'answer-before-sync',
    'crash-all',
    3,
    (each) => each.lost > 0 && each.revisionsWrong > 0,
  );
  t.ok(line.lost > 0, `${line.lost} acknowledged writes are lost`);
  t.ok(line.revisionsWrong > 0, 'their revisions were given to other writes');
  t.ok(page.includes('Other violations'), 'the report shows what is wrong');
});

test('partition-leader detects stale reads if kvd serves reads without contacting a quorum', async (t) => {
  const { line, page } = await runPlanted(
    t,
    'read-without-round',
    'partition-leader',
    6,
    (each) => each.linearizable === false,
    // A stale read needs two clients on one key at nearly the same time, which few clients rarely manage on a busy machine.
    ['--clients', '32'],
  );
  t.equal(line.linearizable, false);
  const [violation] = line.violations;
  t.ok((violation?.operations.length ?? 0) >= 2, 'the output has a counterexample');
  t.ok(page.includes('operations with no valid order'), 'the report has it');
  t.ok(page.includes('aria-label="operations over time"'), 'the report draws it');
  t.equal(line.repeated, 0);
  t.equal(line.hashesEqual, true, 'the states are right, only answers are wrong');
});

test('flapping-link detects repeated writes if kvd forgets the results of mutations', async (t) => {
  // The number of writes in flight when a link breaks is random: about four a second on an idle machine.
  const { line } = await runPlanted(t, 'forget-sessions', 'flapping-link', 8, (each) => each.repeated > 0);
  t.ok(line.repeated > 0, `${line.repeated} repeated: ${line.findings[0]}`);
  // A repeated write can overwrite a later one, which is then lost. Whether that happens is random, so it is not
  // checked.
});

test('slow-follower detects diverged states if one replica applies a revision differently', async (t) => {
  const { line } = await runPlanted(t, 'apply-local-choice', 'slow-follower');
  t.same(
    failed(line),
    ['all replicas hold the same'],
    'also if the replica noticed it and took the state of another',
  );
});

test('slow-follower detects a wrong bank total if transactions are partially applied', async (t) => {
  const { line, page } = await runPlanted(t, 'txn-in-part', 'slow-follower');
  t.equal(line.bank.ok, false);
  // Only the first findings are listed. They come from the scans or from the history.
  t.ok(
    line.findings.some((text) =>
      /^bank: (a scan found|after revision \d+ the accounts hold) \d+.*, not 2000/.test(text),
    ),
  );
  t.equal(line.hashesEqual, true, 'all replicas make the same mistake');
  t.equal(line.linearizable, true, 'each key by itself is right');
  t.ok(page.includes('WRONG: not always 2,000 on 20 accounts'), 'the report says so');
});

test('watcher-moves detects missed events if a watch skips those between two connections', async (t) => {
  const { line, page } = await runPlanted(t, 'watch-skips-change-over', 'watcher-moves');
  t.equal(line.watchers.ok, false);
  t.ok(line.findings.every((text) => /^watchers: .* it saw revision \d+ and missed \w+ /.test(text)));
  t.same([line.bank.ok, line.counter.ok], [true, true], 'nothing else is wrong');
  t.ok(page.includes('WRONG: not all watchers saw the events of the history'), 'the report says so');
});

test("clock-jump detects leases that expire early if cluster time follows the leader's wall clock", async (t) => {
  const { line } = await runPlanted(t, 'lease-by-wall-clock', 'clock-jump');
  t.ok(failed(line).includes('no lease ends early, and each ends'));
});

test("lock-holder-paused detects writes by a former holder if the cluster ignores a lock's fencing token", async (t) => {
  const { line } = await runPlanted(t, 'unfenced', 'lock-holder-paused');
  t.same(failed(line).sort(), ['only the holder of the lock writes', 'the paused holder is refused']);
});

test('watcher-moves detects a history that contradicts the responses, even if all watchers agree with it', async (t) => {
  const { line } = await runPlanted(t, 'another-history', 'watcher-moves');
  t.ok(line.findings.some((text) => /^history: 'put drill\/.* the history has 'delete drill\//.test(text)));
  t.same([line.watchers.ok, line.bank.ok, line.counter.ok], [true, true, true], 'nothing else is wrong');
});

test('a drill fails if its links were never disturbed or its bank never moved money', async (t) => {
  const links = await runPlanted(t, 'links-do-nothing', 'flapping-link', 1);
  t.same(failed(links.line), ['the links did as they were told']);
  const bank = await runPlanted(t, 'refuse-transactions', 'crash-acceptor', 1);
  t.same(failed(bank.line), ['there was something to lose']);
});

/**
 * Runs a drill with the bug planted in every kvd, and asserts that it fails. A bug manifests only by chance, and less
 * often on a busy machine. If the drill passes, or fails without the symptom that `shows` tests for, it is run again
 * for twice as long.
 */
async function runPlanted(
  t: Test,
  plant: string,
  drill: string,
  seconds = 3,
  shows: (line: Verdict) => boolean = () => true,
  flags: readonly string[] = [],
): Promise<{ line: Verdict; page: string }> {
  const dir = t.testdir();
  const report = path.join(dir, 'report.html');
  const preload = await compilePlant(plant, plant === 'links-do-nothing' ? ['kvctl'] : ['kvd']);
  const env = { NODE_OPTIONS: preload.nodeOption, KVD_NODE_OPTIONS: preload.nodeOption, TMPDIR: dir };
  const run = async (duration: number): Promise<RunResult> => {
    const seed = String(testSeed());
    t.comment(`KVD_TEST_SEED=${seed}, ${duration} s`);
    const settings = ['--replicas', '3', '--duration', String(duration), '--seed', seed, ...flags];
    const output = ['--report', report, '-o', 'json'];
    return runProgram(kvctlBin, ['drill', 'run', drill, ...settings, ...output], { env });
  };
  let result = await run(seconds);
  if (!preload.wasInstalled()) throw new Error(`no process installed the bug ${plant}: ${result.stderr}`);
  const isMissed = ({ code, stdout }: RunResult): boolean =>
    code === 0 || (code === 1 && !shows(JSON.parse(stdout) as Verdict));
  for (let longer = 2; isMissed(result) && longer <= 4; longer *= 2) result = await run(seconds * longer);
  const { code, stdout, stderr } = result;
  t.equal(code, 1, 'exit 1');
  if (code !== 1) t.comment(stderr);
  const line = JSON.parse(stdout) as Verdict;
  t.equal(line.verdict, 'failed');
  t.ok(existsSync(path.join(line.scratch ?? '', 'history.jsonl')), 'the history is kept for inspection');
  const page = readFileSync(report, 'utf8');
  t.ok(page.includes('1 failed'), 'the report says so');
  return { line, page };
}

function failed({ checks }: Verdict): string[] {
  return checks.filter((check) => !check.ok).map((check) => check.name);
}
