/**
 * Differential test of groups and workflows: the state machine and the reference model apply random transactions, and
 * must have the same results and keys after each. Unlike the simulator's clients, these transactions combine several
 * operations on one job, and reuse ids. The state is occasionally reloaded from disk.
 */
import {
  attemptEnd,
  CANCEL_REQUEST,
  type Command,
  NO_ORIGIN,
  op,
  PARENT_RECORD,
  QueueKeys,
  recordStepOperation,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import t from 'tap';
import { showResult } from '../src/checkers/responses.js';
import { Random, times } from '../src/run/random.js';
import { drawWorkflowFuzzOperation } from '../src/workload/workflow-fuzzer.js';
import { Pair, START_MS, txn } from './support/pair.js';
import { testSeeds } from '../../../../test/support/random.js';
import { moveJob } from '../src/workload/move-job.js';

const QUEUES = ['q', 'ü'];
const IDS = ['a', 'a/b', 'a-', 'é'];
const STEPS = 150;
const seeds = testSeeds(4, 0);

function drawOperation(random: Random, queue: string, id: string): TxnOperation {
  const delayMs = random.pick([0, 0, 300]);
  const options = {
    group: random.pick(['g', 'g', 'ĥ', undefined]),
    priority: random.pick([0, 0, 5]),
    delayMs,
  };
  const target = { queue, id, claim: random.pick([0, 0, 0, 0, 1]), name: random.pick(['v', 'w', 'x/ÿ']) };
  const signal = random.pick(['s', 's', 's-2']);
  const child = op.enqueue(random.pick(QUEUES), 'child', {
    ...options,
    id: random.pick([...IDS, undefined]),
  });
  return random.pick([
    op.enqueue(queue, 1, { ...options, id }),
    op.enqueue(queue, 2, { ...options, id, maxBackoffMs: 500 }),
    op.signal(queue, id, signal, random.integer(0, 99)),
    op.wait(target, { signal, timeoutMs: random.pick([undefined, 0, 200]) }),
    op.wait(target, { timeoutMs: random.pick([100, 900]) }),
    op.call(target, child),
    op.call(target, child),
    moveJob(queue, id, 'suspended'),
    moveJob(queue, id, 'suspended'),
    moveJob(queue, id, 'done', { keepMs: random.pick([0, 0, 300]), value: random.pick([undefined, 'ö']) }),
    moveJob(queue, id, random.pick(['failed', 'delayed']), { value: 'why' }),
    moveJob(queue, id, 'waiting', { delayMs }),
    op.cancel(queue, id),
  ]);
}

/** The operations of capability `event-history`. `claims` are those that the job's suspension might have. */
function drawHistoryOperation(
  random: Random,
  queue: string,
  id: string,
  claims: readonly number[],
): TxnOperation {
  const attempt = { queue, id, claim: 0, required: random.chance(0.1), byWorker: random.chance(0.8) };
  const wait = { queue, id, claim: random.pick([0, 0, 0, 0, 1]), name: random.pick(['v', 'w', 'x/ÿ']) };
  const cached = { seenSequence: random.pick([0, 2 ** 50, 2 ** 50]), recheckMs: random.pick([0, 300]) };
  const step = { name: random.pick(['x', 'y']), result: '1', event: random.pick(['', '{"after":0}']) };
  return random.pick<TxnOperation>([
    attemptEnd.suspend(attempt, random.pick([cached, null])),
    attemptEnd.suspend(attempt, cached),
    { ...attemptEnd.complete(attempt, ''), ifSignalsRead: random.chance(0.5) },
    attemptEnd.fail(attempt, 'why', random.chance(0.7), random.pick(['', '{"name":"É","value":1}'])),
    recordStepOperation(attempt, step, { replaces: true, resetsAttempts: random.chance(0.5) }),
    { type: 'withdraw-wait', wait, signal: random.pick(['s', 's-2', null]), reopens: false },
    { type: 'withdraw-wait', wait, signal: 's', reopens: random.chance(0.7) },
    { type: 'move-wait', wait, before: random.pick([null, 1, 2 ** 50]) },
    { type: 'resume-job', queue, id, required: false, claim: random.pick([0, ...claims]) },
    op.requestCancel(queue, id, { required: false }),
    op.retry(queue, id, { required: false }),
  ]);
}

/** Prefers the jobs that have started, and uses a second worker and a rate limit. */
function drawHistoryCommand(random: Random, lease: number, { expected }: Pair): Command {
  const started = expected.flatMap((line) => {
    const [, queue, id, claim = 0] =
      /^kvd\/queue\/([^/]+)\/(?:running|suspended|failed)\/(\S+) (?:.*"claim":(\d+))?/.exec(
        Buffer.from(line, 'latin1').toString(),
      ) ?? [];
    return queue === undefined || id === undefined ? [] : { queue, id, claim: Number(claim) };
  });
  if (started.length === 0 || random.chance(0.25)) return drawCommand(random, lease);
  const { queue, id, claim } = random.pick(started);
  const { prefix } = new QueueKeys(queue);
  const draw = (): TxnOperation =>
    random.chance(0.5) ? drawOperation(random, queue, id) : drawHistoryOperation(random, queue, id, [claim]);
  if (random.chance(0.9)) return txn(...times(random.pick([1, 1, 2, 3]), draw));
  return random.pick([
    txn(op.put(`${prefix}worker/v`, '{"room":2}', { lease })),
    txn(op.put(`${prefix}limit`, '{"jobs":1,"perMs":600}')),
    txn(op.complete(queue, id, { required: false }), op.enqueue(queue, 3, { id }), draw()),
  ]);
}

/** The command that the leader would propose for the timers that are due. */
function timersOf({ state, clusterMs, behindMs }: Pair): Command {
  const wallMs = START_MS + clusterMs - behindMs;
  const { queues, schedules } = state.dueQueueWork({ clusterMs, wallMs });
  return {
    type: 'tend-queues',
    queues,
    times: schedules.map(({ queue, id, atMs }) => ({ queue, id, atMs, nextMs: wallMs + 900 })),
  };
}

function drawCommand(random: Random, lease: number): Command {
  const queue = random.pick(QUEUES);
  const id = random.pick(IDS);
  const { prefix } = new QueueKeys(queue);
  const limits = { total: random.pick([null, null, 2]), perGroup: random.pick([1, 1, 2]) };
  if (random.chance(0.8)) return txn(...times(random.integer(1, 3), () => drawOperation(random, queue, id)));
  return random.pick<Command>([
    ...times(3, () => txn(op.put(`${prefix}worker/w`, '{"room":4}', { lease }))),
    txn(op.delete(`${prefix}worker/w`)),
    txn(...new QueueKeys(queue).concurrency(limits).success),
    txn(
      random.pick([
        op.put(`${prefix}paused`, ''),
        op.delete(`${prefix}paused`),
        op.delete(`${prefix}paused`),
      ]),
    ),
    txn(op.put('kvd/queue/q/schedule/s', '{"everyMs":900,"group":"g","maxBackoffMs":7}')),
    { type: 'erase', origin: NO_ORIGIN, target: { type: 'job', queue, id } },
  ]);
}

async function startPair(
  version = versionOf('event-history'),
): Promise<{ readonly pair: Pair; readonly lease: number }> {
  const pair = new Pair();
  await pair.found(version);
  const [granted] = await pair.apply([{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1_000_000 }]);
  return { pair, lease: granted?.type === 'lease' ? granted.lease : 0 };
}

const drawMalformed = (random: Random, lease: number): Command =>
  txn(drawWorkflowFuzzOperation(random, lease));

function drawWithClockSteps(random: Random, lease: number, pair: Pair): Command {
  if (random.chance(0.1)) pair.behindMs += random.pick([100, 1_000]);
  return random.chance(0.15) ? drawMalformed(random, lease) : drawHistoryCommand(random, lease, pair);
}

function drawWithCorrectedClocks(random: Random, lease: number, pair: Pair): Command {
  if (random.chance(0.1)) pair.behindMs += random.pick([30_000, 100_000, -100_000]);
  const timetable = random.pick(['{"everyMs":900}', '{"cron":"* * * * * *"}']);
  return random.chance(0.1)
    ? txn(op.put(`kvd/queue/q/schedule/${random.pick(['s', 't'])}`, timetable))
    : random.pick([timersOf(pair), drawCommand(random, lease)]);
}

/** Most of these jobs have no history. */
function drawWithFinalRequests(random: Random, lease: number, pair: Pair): Command {
  if (random.chance(0.15)) return drawHistoryCommand(random, lease, pair);
  if (random.chance(0.1)) return txn(op.put('kvd/queue/q/worker/w', '{"room":4,"version":10}', { lease }));
  const job = { queue: 'q', id: random.pick(['a', 'é']), required: false };
  const attempt = { ...job, claim: 0, byWorker: true };
  const draw = (): TxnOperation =>
    random.pick<TxnOperation>([
      op.enqueue('q', 1, { id: job.id, attempts: 9, backoffMs: 0, attemptTimeoutMs: 400 }),
      { type: 'request-cancel', ...job, isFinal: random.chance(0.7) },
      attemptEnd.fail(attempt, 'why', false),
      op.retry('q', job.id, { required: false }),
      random.pick([op.cancel('q', job.id), recordStepOperation(attempt, { name: 'x', result: '1' })]),
    ]);
  return txn(...times(random.pick([1, 1, 2]), draw));
}

/** Two parents, which call, cancel and retry their children. The first is structured. */
function drawWithChildren(random: Random, lease: number, pair: Pair): Command {
  if (random.chance(0.1)) return drawWithClockSteps(random, lease, pair);
  const queue = random.pick(QUEUES);
  const { prefix } = new QueueKeys(queue);
  if (random.chance(0.08)) return txn(op.put(`${prefix}worker/w`, '{"room":4,"version":11}', { lease }));
  if (random.chance(0.1) && pair.expected.some((line) => line.startsWith('kvd/queue/q/running/a ')))
    return txn(op.put(`kvd/queue/q/wait/a/${PARENT_RECORD}`, '{"withdrawn":{"sinceMs":0}}'));
  const options = { attempts: 2, backoffMs: 300, keepFailedMs: 0, keepMs: random.pick([0, 900]) };
  const draw = (): TxnOperation => {
    const isParent = random.chance(0.5);
    const job = { queue: isParent ? 'q' : 'ü', id: random.pick(['a', 'a', 'é']), required: false };
    const attempt = { ...job, claim: 0, byWorker: true };
    const wait = { queue: 'q', id: job.id, claim: 0, name: random.pick(['v', 'v', 'v', 'w']) };
    const data = random.pick([
      { a: 1, b: 2 },
      { b: 2, a: 1 },
      { a: 2, b: 1 },
    ]);
    const child = op.enqueue('ü', data, { ...options, id: job.id, attemptTimeoutMs: 900 });
    const reopen = { type: 'withdraw-wait', wait, signal: null, reopens: true } as const;
    const ofParent = [op.enqueue('q', 1, { id: job.id }), op.call(wait, child), op.call(wait, child), reopen];
    const ofAny: TxnOperation[] = [
      { type: 'request-cancel', ...job, isFinal: random.chance(0.6) },
      { ...reopen, wait: { ...wait, queue: job.queue, name: CANCEL_REQUEST } },
      attemptEnd.fail(attempt, 'why', random.chance(0.7)),
      attemptEnd.fail(attempt, 'why', random.chance(0.7)),
      attemptEnd.complete(attempt, random.pick(['', '1'])),
      attemptEnd.release(attempt, random.pick([0, 300])),
      op.retry(job.queue, job.id, { required: false }),
      recordStepOperation(attempt, { name: 'x', result: '1' }, { replaces: true }),
    ];
    return random.pick(isParent && random.chance(0.75) ? ofParent : ofAny);
  };
  return txn(...times(random.pick([1, 1, 1, 2]), draw));
}

const DRAWS = [
  ['ordinary operations', drawCommand, 'event-history'],
  ['the event history', drawHistoryCommand, 'event-history'],
  ['malformed records', drawMalformed, 'event-history'],
  ['a clock that goes backward', drawWithClockSteps, 'log-ordered-signals'],
  ['the event history and malformed records at cluster version 10', drawWithClockSteps, 'final-cancellation'],
  ['final requests to cancel', drawWithFinalRequests, 'final-cancellation'],
  [
    'the event history and malformed records at cluster version 11',
    drawWithClockSteps,
    'tracked-cancellation',
  ],
  ['final requests to cancel at cluster version 11', drawWithFinalRequests, 'tracked-cancellation'],
  ['children that are canceled and retried', drawWithChildren, 'retained-children'],
  ['the same at cluster version 12', drawWithChildren, 'repair-rules'],
  ['requests to cancel at cluster version 12', drawWithFinalRequests, 'repair-rules'],
  ['the same at cluster version 10', drawWithChildren, 'final-cancellation'],
  ['schedules under a clock that is corrected', drawWithCorrectedClocks, 'schedule-rewind'],
  ['ordinary operations at cluster version 7', drawCommand, 'workflows'],
  ['malformed records at cluster version 7', drawMalformed, 'workflows'],
] as const;

for (const [title, draw, capability] of DRAWS)
  t.test(`the state machine and the reference model agree on ${title}`, async (t) => {
    for (const seed of seeds) {
      const random = new Random(seed, title);
      const { pair, lease } = await startPair(versionOf(capability));
      for (let step = 0; step < STEPS; step += 1) {
        // The long pause lets done jobs expire.
        pair.clusterMs += random.chance(0.01) ? 60_000 : random.pick([0, 0, 50, 200]);
        const command = random.chance(0.12) ? timersOf(pair) : draw(random, lease, pair);
        const results = await pair.apply([command]);
        if (random.chance(0.03)) await pair.restart();
        const found = [...results.map(showResult), ...(await pair.keys())];
        const expected = [...pair.expectedResults.map(showResult), ...pair.expected];
        if (found.join('\n') === expected.join('\n')) continue;
        t.same(found, expected, `seed ${seed}, step ${step}`, { command });
        return;
      }
    }
  });

t.test('a transaction that cancels a job that it has added is refused', async (t) => {
  const { pair } = await startPair();
  const results = await pair.apply([txn(op.enqueue('q', 1, { id: 'a' }), op.cancel('q', 'a'))]);
  t.match(results, [{ code: 'KVD_BAD_REQUEST' }]);
  t.same(await pair.keys(), []);
});

t.test(
  'in a paused queue, a schedule adds no job while its previous one is blocked in a group',
  async (t) => {
    const { pair } = await startPair();
    const schedule = op.put('kvd/queue/q/schedule/s', '{"everyMs":900,"group":"g"}');
    await pair.apply([
      txn(op.put('kvd/queue/q/paused', ''), op.enqueue('q', 1, { id: 'a', group: 'g' }), schedule),
    ]);
    for (let run = 0; run < 4; run += 1) {
      await pair.apply([timersOf(pair)]);
      pair.clusterMs += 900;
    }
    t.equal((await pair.keys()).filter((key) => key.startsWith('kvd/queue/q/job/s@')).length, 1);
  },
);
