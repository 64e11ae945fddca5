/** Tests bin/kvd-sim as its users see it: what it prints, and its exit status. */
import { execFile, spawnSync } from 'node:child_process';
import { closeSync, existsSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { PaxosNode, type Ready } from '@kvd/paxos';
import { StepOrder } from '@kvd/store-service/order';
import { EXIT, main, type ReplicaOverrides, simulate, withCore } from '@kvd/sim';
import { type Test, test } from 'tap';
import { boardAt, readTrace } from '../../packages/tools/console/src/protocol/trace.js';

const SIM = fileURLToPath(new URL('../../bin/kvd-sim', import.meta.url));

/** Every seed exposes these two bugs, so the tests need no search. This one applies a no-op in place of each batch after slot 10. */
const DISAGREES = withCore(
  class extends PaxosNode {
    override takeReady(): Ready | null {
      const ready = super.takeReady();
      if (ready === null) return null;
      const chosen = ready.chosen.map((entry) =>
        entry.slot > 10 && entry.value.type === 'batch'
          ? { ...entry, value: { type: 'noop' } as const }
          : entry,
      );
      return { ...ready, chosen };
    }
  },
);
const LOOPS: ReplicaOverrides = {
  replica: (_, owner) => {
    const again = (): void => owner.after(0, again);
    again();
  },
};

interface Ended {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

async function kvdSim(...args: string[]): Promise<Ended> {
  try {
    return {
      code: 0,
      ...(await promisify(execFile)(process.execPath, [SIM, ...args], { maxBuffer: 2 ** 28 })),
    };
  } catch (error) {
    return error as Ended;
  }
}

test('a seed without a violation exits with 0 and prints a summary', async (t) => {
  const { code, stdout } = await kvdSim('--seed', '3', '--replicas', '3');
  t.equal(code, EXIT.ok);
  t.match(stdout, /^seed 3, 3 replicas, [\d.]+ virtual seconds, \d+ events/);
  t.match(stdout, /no violations/);
});

test('--trace prints messages, disk writes and process crashes', async (t) => {
  const { code, stdout } = await kvdSim(
    '--seed',
    '2',
    '--scenario',
    'power-cut',
    '--replicas',
    '3',
    '--trace',
  );
  t.equal(code, EXIT.ok);
  t.match(stdout, /replica \d +sends to \d: accept \d+\.\d slot \d+/);
  t.match(stdout, /replica \d +write \d+ is on disk/);
  t.match(stdout, /replica \d +crashes; \d+ of the writes in flight reached the disk/);
  t.match(stdout, /replica \d +responds to client \d/);
});

test('--seeds runs many seeds, here in two threads, and counts them', async (t) => {
  const { code, stdout, stderr } = await kvdSim('--seeds', '6', '--from', '500', '--jobs', '2');
  t.equal(code, EXIT.ok);
  t.match(stdout, /6 seeds from 500: 0 safety violations, 0 liveness violations/);
  t.match(stderr, /6 of 6 seeds/);
});

test('a usage error exits with 2 and reports what is wrong', async (t) => {
  for (const [args, message] of [
    [['--sed', '1'], /Unknown option '--sed'/],
    [['--seed', '1.5'], /invalid --seed: expected an integer from 0/],
    [['--seed', '1', '--replicas', '10'], /invalid --replicas: expected an integer from 1 to 9/],
    [['--seed', '1', '--scenario', 'nonsense'], /unknown scenario "nonsense"/],
    [['--seed', '1', '--seeds', '2'], /either --seed or --seeds/],
    [['--seeds', '2', '--trace'], /work with --seed only/],
    [['--seed', '1', '--faults', '3-1'], /is descending/],
    [[], /--seed N or --seeds COUNT is required/],
  ] as const) {
    const { code, stdout, stderr } = await kvdSim(...args);
    t.equal(code, EXIT.usage, args.join(' '));
    t.equal(stdout, '');
    t.match(stderr, message);
  }
});

test('--list prints every scenario', async (t) => {
  const { code, stdout } = await kvdSim('--list');
  t.equal(code, EXIT.ok);
  t.match(stdout, /^kill-before-sync /m);
  t.match(stdout, /^role-kills /m);
});

test('a failed write to stdout is an error', { skip: !existsSync('/dev/full') }, async (t) => {
  const full = openSync('/dev/full', 'w');
  t.teardown(() => closeSync(full));
  const { status, stderr } = spawnSync(process.execPath, [SIM, '--list'], {
    stdio: ['ignore', full, 'pipe'],
  });
  t.not(status, EXIT.ok);
  t.match(String(stderr), /ENOSPC/);
});

test('the exit status is set before a violation is printed, so a closed pipe cannot hide it', async (t) => {
  const events: unknown[] = [];
  t.intercept(process.stdout, 'write', { value: () => events.push('write') > 0 });
  await main(
    ['--seed', '1', '--no-shrink'],
    (plan) => simulate(plan, { overrides: DISAGREES }),
    (status) => events.push(status),
  );
  t.same(events.slice(0, 2), [EXIT.safety, 'write']);
});

/** Runs main() with a planted bug and returns the output. */
async function withBug(t: Test, bug: ReplicaOverrides, ...more: string[]): Promise<Ended> {
  const written: string[] = [];
  t.intercept(process.stdout, 'write', { value: (text: string) => written.push(text) > 0 });
  t.intercept(process.stderr, 'write', { value: () => true });
  const args = ['--seed', '1', '--replicas', '3', ...more];
  const code = await main(args, (plan, options) => simulate(plan, { ...options, overrides: bug }));
  return { code, stdout: written.join(''), stderr: '' };
}

test('in a trace, every step comes after its cause, even under faults', async (t) => {
  const file = join(t.testdir({}), 'trace.jsonl');
  t.equal((await kvdSim('--seed', '15', '--trace-file', file)).code, EXIT.ok);
  const { steps } = readTrace(readFileSync(file, 'utf8'), file);
  const order = new StepOrder();
  const untold = steps
    .filter(({ replica }) => replica !== undefined)
    .flatMap((step) => {
      order.add([step], 0);
      return order.take(Number.POSITIVE_INFINITY).filter((shown) => shown.untold);
    });
  t.same(untold, []);
});

test('a safety violation exits with 1 and prints a shrunk run and the command that replays it', async (t) => {
  const file = join(t.testdir({}), 'trace.jsonl');
  const { code, stdout } = await withBug(t, DISAGREES, '--trace-file', file);
  t.equal(code, EXIT.safety);
  t.match(stdout, /safety, agreement: /);
  judgeTrace(t, file);
  const [, left, all] = /(\d+) of (\d+) operations reproduce it/.exec(stdout) ?? [];
  t.ok(Number(left) < Number(all), `${left} of ${all} operations are left`);
  t.match(stdout, /replay: bin\/kvd-sim --seed 1 --replicas 3 --faults \S+ --operations \S+ --trace/);
});

test('a liveness violation exits with 6', async (t) => {
  const { code, stdout } = await withBug(t, LOOPS, '--no-shrink');
  t.equal(code, EXIT.liveness);
  t.match(stdout, /liveness, /);
});

/**
 * Checks that the console can play the trace, that every accepted slot was proposed, and that the trace ends where a
 * replica disagrees.
 */
function judgeTrace(t: Test, file: string): void {
  const text = readFileSync(file, 'utf8');
  const played = readTrace(text, file);
  t.equal(played.violationPosition, played.steps.length, 'the console plays it up to there');
  t.ok(boardAt(played, played.steps.length).columns.length > 0);
  const lines = text.trim().split('\n');
  const [head, ...events] = lines.map((line) => JSON.parse(line) as Record<string, unknown>);
  t.match(head, { trace: 1, seed: Number, scenario: String, replicas: [1, 2, 3] });
  t.match(events.at(-1), { type: 'verdict', rule: 'agreement', text: /./, at: events.at(-2)?.at });
  t.ok(
    events.every(({ at }, index) => Number(at) >= Number(events[index - 1]?.at ?? 0)),
    'in order',
  );
  const ofType = (type: string) => events.filter((event) => event.type === type);
  const proposed = new Set(ofType('proposed').map(({ slot }) => slot));
  const accepted = ofType('accepted');
  t.ok(accepted.length > 1 && accepted.every(({ slot }) => proposed.has(slot)));
  t.match(ofType('leading')[0], { replica: Number, ballot: /^\d+\.\d$/, why: /./ });
  const accepts = ofType('message').filter(({ message }) => message === 'accept');
  t.match(accepts[0], { from: Number, to: Number, slot: Number, ballot: /^\d+\.\d$/ });
  const arrived = accepts.filter(({ at, arrives }) => arrives !== null && Number(arrives) > Number(at));
  t.ok(arrived.length > 0, 'most messages arrive');
}
