/** Runs one program as a job in a new cluster, from its beginning to its end, and interrupts it. */
import type { Job, KvdClient, Queue, Worker } from '@kvd/client';
import { NO_ORIGIN, op, POSTPONEMENT_RECORD } from '@kvd/store-protocol';
import { pick, seededRandom } from '../../../support/random.js';
import { CardDeclined } from './errors.js';
import { COUNTERS, type Environment, JOB_OPTIONS, NOT_A_COUNTER, QUEUE } from './environment.js';
import { MemoryCluster } from './memory-cluster.js';
import { Oracle, type Violation } from './oracle.js';
import { DURATION_MS_MAX, type Program, SIGNAL_NAMES } from './program.js';
import { StructuredInterpreter } from './structured-interpreter.js';

/**
 * Where another worker takes over. A *position* is the write of a step or a wait. The worker is also lost when the handler
 * first ends, so that the whole history is replayed.
 */
export const INTERRUPTIONS = ['at few positions', 'at every position'] as const;
export type Interruptions = (typeof INTERRUPTIONS)[number];

export interface TrialResult {
  readonly violation: Violation | undefined;
  readonly trace: readonly string[];
}

const ID = 'job';
/** Nothing is pending if no key has changed for this long. */
const IDLE_MS = DURATION_MS_MAX + 20;
/** A job is stuck if it observes nothing although it has been idle, and was sent signals, this many times. */
const IDLE_ROUNDS_MAX = 12;
const TRIAL_MS_MAX = 20_000;
/** Long enough for a worker to learn of a write and react to it, and short enough that often it has not. */
const INTERRUPTION_DELAY_MS_MAX = 8;
const POSITION = /\/(step|wait)\//;
const TRACED = /\/(step|wait|running|suspended|done|failed)\/.*/;

/** The same seed gives the same timing and the same interruptions. */
export async function runTrial(
  program: Program,
  seed: number,
  interruptions: Interruptions,
): Promise<TrialResult> {
  const random = seededRandom(seed);
  const cluster = new MemoryCluster(random);
  const run = async (): Promise<TrialResult> => {
    const kv = await cluster.connect();
    try {
      return await new Trial(program, interruptions, random, cluster, kv).run();
    } finally {
      await kv.close();
    }
  };
  const [result] = await Promise.all([run().finally(() => cluster.stop()), cluster.run()]);
  return result;
}

class Trial {
  private readonly queue: Queue;
  private readonly oracle: Oracle;
  private readonly requests: Promise<unknown>[] = [];
  private worker: { readonly worker: Worker; readonly environment: Environment };
  private onEnded!: () => void;
  /** Unlike `queue.result()`, this needs no long poll, which the cluster would evaluate after every write. */
  private readonly ended = new Promise<void>((resolve) => {
    this.onEnded = resolve;
  });
  /** Asking a failed job to cancel retries it. The explorer checks retries, so this trial ends with the failure. */
  private resultBeforeRetry: TrialResult | undefined;
  private changedMs = 0;
  private isOver = false;
  private isInterrupting = false;
  private hasHandlerEnded = false;

  constructor(
    private readonly program: Program,
    private readonly interruptions: Interruptions,
    private readonly random: () => number,
    private readonly cluster: MemoryCluster,
    private readonly kv: KvdClient,
  ) {
    this.queue = kv.queue(QUEUE);
    this.oracle = new Oracle(this.queue);
    this.worker = this.startWorker();
  }

  async run(): Promise<TrialResult> {
    const { program, cluster, kv, queue, oracle } = this;
    cluster.onChange = (key, value) => this.onChange(key, value);
    const add = op.enqueue(QUEUE, { path: '', body: program.body }, { id: ID, ...JOB_OPTIONS });
    await kv.txn().then(op.put(NOT_A_COUNTER, 'text'), add).commit();
    for (const { name, atMs } of program.signals ?? []) this.after(atMs, () => oracle.sendSignal(ID, name));
    if (program.cancelAtMs !== undefined) this.after(program.cancelAtMs, () => this.requestCancel());
    await Promise.race([this.ended, this.signalWhileIdle()]);
    this.isOver = true;
    await Promise.all(this.requests);
    const [job, counters] = await Promise.all([queue.get(ID), kv.list({ prefix: COUNTERS })]);
    if (this.resultBeforeRetry !== undefined) return this.resultBeforeRetry;
    if (job === undefined) oracle.report('ends', 'the job has vanished');
    else oracle.onJobEnded(job);
    if (counters.some((counter) => counter.text() !== '1'))
      oracle.report('runs-once', 'a transaction was applied twice');
    return { violation: oracle.violation, trace: [...oracle.trace] };
  }

  private startWorker(): Trial['worker'] {
    const { program, random, cluster, oracle } = this;
    const environment: Environment = {
      oracle,
      isLost: false,
      delay: (ms) => cluster.delay(ms),
      onHandlerEnd: (path) => this.onHandlerEnd(path),
    };
    const eviction = [{ alwaysReplay: true }, { maxCachedJobs: 0 }][Math.floor(random() * 8)];
    oracle.trace.push(`a worker starts with ${JSON.stringify(eviction ?? {})}`);
    const handler = (job: Job): Promise<string> =>
      StructuredInterpreter.handle(job, environment, program.cancelAtMs !== undefined);
    const worker = this.queue.workflow(handler, {
      concurrency: 16,
      ttlMs: 600_000,
      errorClasses: [CardDeclined],
      ...eviction,
      onFailed: () => undefined,
    });
    return { worker, environment };
  }

  private after(ms: number, request: () => Promise<unknown>): void {
    this.cluster.after(ms, () => this.isOver || this.requests.push(request()));
  }

  private requestCancel(): Promise<unknown> {
    this.oracle.trace.push('the job is asked to cancel');
    return this.queue.requestCancel(ID);
  }

  private onChange(key: string, value: string | undefined): void {
    const { random } = this;
    const [traced] = TRACED.exec(key) ?? [];
    if (traced === undefined) return;
    this.oracle.trace.push(`    ${traced} ${value ?? 'is deleted'}`);
    this.changedMs = this.cluster.nowMs;
    if (key.endsWith(POSTPONEMENT_RECORD))
      this.oracle.report('same-observations', `a job is postponed: ${value}`);
    if (traced === `/failed/${ID}` && value === undefined)
      this.resultBeforeRetry ??= { violation: this.oracle.violation, trace: [...this.oracle.trace] };
    if (traced === `/done/${ID}` || traced === `/failed/${ID}`)
      this.cluster.after(INTERRUPTION_DELAY_MS_MAX, this.onEnded);
    if (!POSITION.test(key) || this.isInterrupting) return;
    if (this.interruptions === 'at few positions' && random() < 0.9) return;
    this.isInterrupting = true;
    this.after(Math.ceil(random() * INTERRUPTION_DELAY_MS_MAX), () => this.replaceWorker(random() < 0.7));
  }

  private onHandlerEnd(path: string): void {
    if (path !== '' || this.hasHandlerEnded || this.isInterrupting || this.isOver) return;
    this.hasHandlerEnded = true;
    this.isInterrupting = true;
    this.requests.push(this.replaceWorker(true));
  }

  /** A closed worker evicts its handlers. A lost one runs on for a moment, as if it had been paused until its lease expired. */
  private async replaceWorker(isLost: boolean): Promise<void> {
    const { cluster, oracle } = this;
    const { worker, environment } = this.worker;
    oracle.trace.push(isLost ? 'the worker is lost' : 'the worker is closed');
    if (isLost) {
      environment.isLost = true;
      oracle.hasLostWorker = true;
      await cluster.submit({ type: 'lease-revoke', origin: NO_ORIGIN, lease: cluster.lastLease });
    }
    void worker.close();
    this.worker = this.startWorker();
    this.isInterrupting = false;
  }

  /** Returns if the job is stuck. */
  private async signalWhileIdle(): Promise<void> {
    const { cluster, oracle } = this;
    let progress = 0;
    for (let rounds = 0; rounds < IDLE_ROUNDS_MAX && cluster.nowMs < TRIAL_MS_MAX;) {
      await cluster.delay(this.changedMs + IDLE_MS - cluster.nowMs);
      if (this.isOver) return;
      if (cluster.nowMs < this.changedMs + IDLE_MS) continue;
      rounds = oracle.progress === progress ? rounds + 1 : 0;
      progress = oracle.progress;
      this.changedMs = cluster.nowMs;
      const burst: string[] = pick(this.random, [...SIGNAL_NAMES, ...SIGNAL_NAMES], 3);
      for (const name of burst) this.requests.push(oracle.sendSignal(ID, name));
    }
    oracle.report('ends', 'the job is stuck');
  }
}
