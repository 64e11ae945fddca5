/**
 * Simulated producers and workers of workflows (WORKFLOWS.md).
 *
 * A producer adds jobs of a few groups, and later signals, cancels or requeues them. The data of a job lists what it
 * waits for. A worker behaves like a handler that is replayed: whenever it gets the job, it requests the first of these
 * waits that has not ended, and suspends the job. It also fails attempts, and dies without ending its jobs.
 *
 * Half of the workers use the event history: they keep what they have seen while a job is suspended, withdraw waits, and add
 * successors. Each such transaction is followed by its plain form, which takes effect if the cluster version is too old.
 *
 * The data of every job and every signal is unique, which checkers/workflows.ts relies on.
 */
import {
  attemptEnd,
  op,
  QueueKeys,
  type StoredJob,
  type TxnOperation,
  type WaitRecord,
  WORKER_PAGE,
} from '@kvd/store-protocol';
import { type Random, times } from '../run/random.js';
import { CHILD_QUEUE, WORKFLOW_QUEUE } from './keys.js';
import { mutateOnce, type Performers, resultOf, type WorkloadTask } from './requests.js';
import { unconditional } from './transactions.js';
import { moveJob } from './move-job.js';

/** What a job waits for. `race` is a sleep and two waits for one signal, all pending together. */
type Stage =
  | { readonly type: 'sleep' | 'race'; readonly timeoutMs: number }
  | { readonly type: 'signal'; readonly timeoutMs?: number }
  | { readonly type: 'fan-out'; readonly children: number };

interface WorkflowData {
  readonly name: string;
  readonly stages: readonly Stage[];
  /** How many of the stages belong to the job's predecessors. Keeping them keeps the names of waits unique. */
  readonly inherited?: number;
}

type Waits = Readonly<Record<string, WaitRecord>>;

const SIGNAL = 'go';
/** The legitimate errors. KVD_LEVEL_TOO_LOW means that the cluster version is too old. */
const EXPECTED_WRITE_ERRORS = ['KVD_LEVEL_TOO_LOW', 'KVD_LEASE_NOT_FOUND', 'KVD_CONDITION_FALSE'] as const;
/** So many that lost workers never fail a job. The end-to-end check sees only the ends that clients cause. */
const ATTEMPTS = 1_000;
const EXPECTED_READ_ERRORS = [
  'KVD_LEVEL_TOO_LOW',
  'KVD_TIMEOUT',
  'KVD_UNAVAILABLE',
  'KVD_STATE_DIVERGED',
] as const;
/** Delays and timeouts are multiples of a beat. A worker's lease (`ttlMs`) lasts this many. */
const BEATS_PER_LEASE = 40;

export const WORKFLOW_OPERATIONS = {
  'workflow-producer': produce,
  'workflow-worker': startWorker,
} satisfies Performers;

function beatMsOf({ ttlMs = 0 }: WorkloadTask): number {
  return Math.ceil(ttlMs / BEATS_PER_LEASE);
}

/** Sends the operations as one transaction. */
function send(
  { caller }: WorkloadTask,
  operations: readonly TxnOperation[],
  then = (): void => undefined,
): void {
  if (caller.isRetired) return;
  const txn = unconditional(...operations);
  // A job with a compensation due is not deleted. The reference model checks each such refusal.
  const errors = operations.some(({ type }) => type === 'cancel-job')
    ? ([...EXPECTED_WRITE_ERRORS, 'KVD_BAD_REQUEST'] as const)
    : EXPECTED_WRITE_ERRORS;
  mutateOnce(caller, (origin) => ({ type: 'txn', origin, ...txn }), then, errors);
}

function drawStage(random: Random, beatMs: number): Stage {
  const timeoutMs = beatMs * random.integer(1, 5);
  return random.pick<Stage>([
    { type: 'sleep', timeoutMs },
    { type: 'race', timeoutMs },
    { type: 'signal', timeoutMs },
    { type: 'signal', ...(random.chance(0.7) && { timeoutMs }) },
    { type: 'fan-out', children: random.integer(1, 3) },
    { type: 'fan-out', children: 2 },
  ]);
}

function produce(task: WorkloadTask): void {
  const { caller, random, index, done } = task;
  // The rest takes a long time, so let the client start its next operation now.
  done();
  const beatMs = beatMsOf(task);
  const later = (operations: readonly TxnOperation[]): void =>
    caller.clock.after(beatMs * random.exponential(12), () => send(task, operations));
  // The workflow queue always has one slot per group, so that its order can be checked.
  const [queue, limits] = random.pick([
    [WORKFLOW_QUEUE, { total: random.pick([1, 2, null]) }],
    [CHILD_QUEUE, { perGroup: random.integer(1, 2) }],
  ]);
  if (random.chance(0.3)) send(task, new QueueKeys(queue).concurrency(limits).success);

  for (let i = random.integer(1, 3); i > 0; i--) {
    // The slash has to be escaped in the keys of waits and signals.
    const id = `${index}/${i}`;
    const signal = (label: string): TxnOperation => op.signal(WORKFLOW_QUEUE, id, SIGNAL, `${id} ${label}`);
    const data: WorkflowData = {
      name: id,
      stages: times(random.integer(0, 2), () => drawStage(random, beatMs)),
    };
    const enqueue = op.enqueue(WORKFLOW_QUEUE, data, {
      id,
      keepMs: 0,
      attempts: ATTEMPTS,
      group: random.pick(['a', 'a', 'b', 'b', 'ç', undefined]),
      priority: random.pick([0, 0, 0, 5]),
      delayMs: random.pick([0, 0, 0, 3 * beatMs]),
    });
    send(task, [enqueue, ...times(random.pick([0, 0, 1, 2]), (n) => signal(`early ${n}`))], () => {
      for (let n = random.integer(0, 2); n > 0; n--) later([signal(`late ${n}`)]);
      if (random.chance(0.25)) later([op.cancel(WORKFLOW_QUEUE, id)]);
      if (random.chance(0.2)) later([op.requestCancel(WORKFLOW_QUEUE, id, { required: false })]);
      // An operator ends a delay or a sleep, retries a failed job, or takes the job from its worker.
      if (random.chance(0.4)) later([moveJob(WORKFLOW_QUEUE, id, 'waiting')]);
    });
  }
}

/** Starts a worker for both queues. It never renews its lease. */
function startWorker(task: WorkloadTask): void {
  const { caller, random, ttlMs = 0, done } = task;
  done();
  mutateOnce(
    caller,
    (origin) => ({ type: 'lease-grant', origin, ttlMs }),
    (_, response) => {
      const lease = resultOf(response, 'lease')?.lease;
      if (lease === undefined) return;
      const diesAtMs = caller.clock.nowMs + ttlMs * random.pick([0.6, 1, 1.2]);
      for (const queue of [WORKFLOW_QUEUE, CHILD_QUEUE])
        new WorkflowWorker(task, queue, lease, diesAtMs).start();
    },
  );
}

class WorkflowWorker {
  private readonly name: string;
  private readonly beatMs: number;
  private readonly usesHistory: boolean;
  /** The waits of each job, as this worker last saw them. */
  private readonly cache = new Map<string, Waits>();

  constructor(
    private readonly task: WorkloadTask,
    private readonly queue: string,
    private readonly lease: number,
    private readonly diesAtMs: number,
  ) {
    this.name = lease.toString(16);
    this.beatMs = beatMsOf(task);
    this.usesHistory = task.random.chance(0.5);
  }

  start(): void {
    const { task, queue, name, lease } = this;
    const record = `{"room":${task.random.integer(1, 4)}}`;
    this.send([op.put(`kvd/queue/${queue}/worker/${name}`, record, { lease })], () => this.poll(0));
  }

  private get isDead(): boolean {
    const { caller } = this.task;
    return caller.isRetired || caller.clock.nowMs >= this.diesAtMs;
  }

  private send(operations: readonly TxnOperation[], then?: () => void): void {
    if (!this.isDead) send(this.task, operations, then);
  }

  /** Polls for the jobs that were dispatched to this worker after `lastClaim`. */
  private poll(lastClaim: number): void {
    if (this.isDead) return;
    const { task, queue, name, beatMs } = this;
    const { caller } = task;
    const request = {
      type: 'jobs',
      timeoutMs: beatMs,
      consistency: 'stale',
      limit: 0,
      queue,
      of: 'worker',
      name,
      after: lastClaim,
    } as const;
    caller.read(
      request,
      (_, response) => {
        const page = response?.type === 'jobs' ? response : null;
        const jobs = (page?.jobs ?? []).filter(({ claim }) => claim > lastClaim);
        for (const job of jobs) this.run(job);
        // A replica that lags behind may not know the worker yet, so it asks again, but less often.
        const pauseMs = page?.next === WORKER_PAGE.workerGone ? 4 * beatMs : beatMs / 2;
        caller.clock.after(pauseMs, () => this.poll(Math.max(lastClaim, ...jobs.map(({ claim }) => claim))));
      },
      EXPECTED_READ_ERRORS,
    );
  }

  private run(job: StoredJob): void {
    const { task, queue, beatMs } = this;
    const { caller, random } = task;
    const { id, claim } = job;
    const { data, group } = JSON.parse(Buffer.from(job.record).toString()) as {
      readonly data: WorkflowData;
      readonly group?: string;
    };
    const notes = JSON.parse(Buffer.from(job.notes).toString() || '{}') as {
      readonly waits?: Waits;
      readonly resumes?: number;
      readonly endedWaits?: Waits;
    };
    const waits =
      notes.resumes === undefined ? (notes.waits ?? {}) : { ...this.cache.get(id), ...notes.endedWaits };
    this.cache.set(id, waits);
    caller.workflows.onDelivered({ queue, id, claim, dataName: data.name, waits });

    if (random.chance(0.15)) {
      const state = random.pick(['delayed', 'delayed', 'delayed', 'failed']);
      return this.send([
        moveJob(queue, id, state, {
          claim,
          value: 'error',
          delayMs: state === 'delayed' ? 2 * beatMs : 0,
        }),
      ]);
    }
    const stageIndex = data.stages.findIndex(
      (stage, i) => i >= (data.inherited ?? 0) && !hasEnded(stage, i, waits),
    );
    const stage = data.stages[stageIndex];
    if (stage === undefined) {
      const done = moveJob(queue, id, 'done', { claim, value: random.pick([claim, claim, undefined]) });
      // The checker could not tell a successor from the job whose place in a group it observes.
      const mayHaveSuccessor = this.usesHistory && queue === WORKFLOW_QUEUE && group === undefined;
      return this.sendInTurn([...(mayHaveSuccessor ? [this.completionOf(job, data, waits)] : []), [done]]);
    }

    const requests = this.requestsOf(job, data, stage, stageIndex);
    const suspend = moveJob(queue, id, 'suspended', { claim });
    // Between two transactions, the wait can end before the job is suspended.
    if (this.usesHistory) {
      const withdrawals = stage.type === 'signal' && random.chance(0.5) ? waitNamesOf(stage, stageIndex) : [];
      const readditions = withdrawals.flatMap((name) => [[this.withdrawalOf(job, name)], requests]);
      this.sendInTurn([requests, ...readditions, ...this.cachedSuspensionOf(job, waits)]);
    } else this.sendInTurn(random.chance(0.5) ? [[...requests, suspend]] : [requests, [suspend]]);
    if (stage.type === 'signal' && stage.timeoutMs !== undefined && random.chance(0.6)) {
      const signal = op.signal(queue, id, SIGNAL, `${id} near the timeout ${claim}`);
      caller.clock.after(Math.max(0, stage.timeoutMs + random.between(-20, 40)), () => send(task, [signal]));
    }
  }

  /** Sends each transaction a while after the previous one was answered. */
  private sendInTurn([first, ...rest]: readonly (readonly TxnOperation[])[]): void {
    const { caller, random } = this.task;
    if (first === undefined) return;
    this.send(first, () =>
      caller.clock.after(this.beatMs * random.between(0, 2 / (rest.length || 1)), () =>
        this.sendInTurn(rest),
      ),
    );
  }

  /** The transactions that suspend the job and keep its handler. The handler may then continue by itself. */
  private cachedSuspensionOf({ id, claim }: StoredJob, waits: Waits): TxnOperation[][] {
    const { task, queue, beatMs } = this;
    const seenSequence = Math.max(0, ...Object.values(waits).map(({ sequence = 0 }) => sequence));
    const recheckMs = task.random.pick([0, 0, 3 * beatMs]);
    const resume: TxnOperation = { type: 'resume-job', queue, id, required: false, claim };
    return [
      [
        attemptEnd.suspend(
          { queue, id, claim, required: false, byWorker: true },
          { seenSequence, recheckMs },
        ),
      ],
      [moveJob(queue, id, 'suspended', { claim })],
      ...(task.random.chance(0.2) ? [[resume]] : []),
    ];
  }

  private withdrawalOf({ id, claim }: StoredJob, name: string): TxnOperation {
    return {
      type: 'withdraw-wait',
      wait: { queue: this.queue, id, claim, name },
      signal: SIGNAL,
      reopens: false,
    };
  }

  /** Withdraws the waits that have lost a race, completes the job, and mostly adds a successor that waits for a signal. */
  private completionOf(job: StoredJob, data: WorkflowData, waits: Waits): TxnOperation[] {
    const { task, queue, beatMs } = this;
    const { id, claim } = job;
    const losers = data.stages
      .flatMap((stage, i) => (stage.type === 'race' ? waitNamesOf(stage, i) : []))
      .filter((name) => waits[name]?.outcome === undefined);
    const successor: WorkflowData = {
      name: data.name,
      stages: [...data.stages, { type: 'signal', timeoutMs: 2 * beatMs }],
      inherited: data.stages.length,
    };
    return [
      ...losers.map((name) => this.withdrawalOf(job, name)),
      op.complete(queue, id, { claim, ifSignalsRead: task.random.chance(0.2) }),
      ...(task.random.chance(0.6)
        ? [op.enqueue(queue, successor, { id, attempts: ATTEMPTS, keepMs: 0 })]
        : []),
    ];
  }

  /** The operations that add the waits of a stage. Those that exist already must have no effect. */
  private requestsOf(
    { id, claim }: StoredJob,
    data: WorkflowData,
    stage: Stage,
    stageIndex: number,
  ): TxnOperation[] {
    const { task, queue, beatMs } = this;
    return waitNamesOf(stage, stageIndex).map((name, i) => {
      const target = { queue, id, claim, name };
      if (stage.type !== 'fan-out') {
        const isSleep = stage.type !== 'signal' && i === 0;
        return op.wait(target, { signal: isSleep ? undefined : SIGNAL, timeoutMs: stage.timeoutMs });
      }
      // Children may have children of their own, so that a cancellation cascades.
      const hasStage = task.random.chance(queue === WORKFLOW_QUEUE ? 0.4 : 0);
      const child: WorkflowData = {
        name: `${data.name} ${name}`,
        stages: hasStage ? [drawStage(task.random, beatMs)] : [],
      };
      // Only children without children have a group. Otherwise one could wait for a child that is blocked behind it.
      const group = hasStage ? undefined : task.random.pick(['c', undefined]);
      return op.call(target, op.enqueue(CHILD_QUEUE, child, { group, attempts: ATTEMPTS }));
    });
  }
}

function waitNamesOf(stage: Stage, stageIndex: number): string[] {
  const count = stage.type === 'fan-out' ? stage.children : stage.type === 'race' ? 3 : 1;
  return times(count, (i) => `${stage.type} ${stageIndex}.${i}`);
}

/** A race ends with the first of its waits, so the job may be done while the others are pending. */
function hasEnded(stage: Stage, stageIndex: number, waits: Waits): boolean {
  const isEnded = waitNamesOf(stage, stageIndex).map((name) => waits[name]?.outcome !== undefined);
  return stage.type === 'race' ? isEnded.includes(true) : !isEnded.includes(false);
}
