/**
 * Runs a generated workflow whose branches share the names of their calls, and changes how they interleave: by retries, by a higher
 * `concurrency`, by the durations of steps, and by the loss of workers. Each call has a unique path, which is also its result.
 */
import { type Job, type KvdClient, op, PermanentError, type Queue, type Worker } from '@kvd/client';
import { CALL_RECORD_PREFIX, NO_ORIGIN } from '@kvd/store-protocol';
import { seededRandom } from '../../../support/random.js';
import { adviceIn } from './explorer/advice.js';
import { MemoryCluster } from './memory-cluster.js';

export interface Violation {
  readonly rule: 'own-outcome' | 'own-key' | 'stable-key' | 'runs-once' | 'ends';
  readonly message: string;
}

type Statement =
  /** The call fails until the job has been retried this many times. */
  | { readonly type: 'step' | 'child'; readonly name: string; readonly failingRounds: number }
  | { readonly type: 'sleep'; readonly name: string }
  | { readonly type: 'nonCancelable'; readonly body: readonly Statement[] }
  | {
      readonly type: 'all';
      readonly branches: readonly (readonly Statement[])[];
      readonly concurrency: number;
    };

/** The code of one worker. A lost one runs on for a moment. */
interface Deployment {
  readonly extraConcurrency: number;
  isLost: boolean;
}

const ID = 'job';
const DEPTH_MAX = 2;
const ROUNDS_MAX = 8;
/** A plain retry leaves a failure that other steps have followed, so later retries have `from`. */
const PLAIN_RETRIES_MAX = 3;
const TRIAL_MS_MAX = 10_000;
const DURATION_MS_MAX = 12;

export async function runInterleavingTrial(seed: number): Promise<Violation | undefined> {
  const random = seededRandom(seed);
  const cluster = new MemoryCluster(random);
  const run = async (): Promise<Violation | undefined> => {
    const kv = await cluster.connect();
    try {
      return await new Trial(random, cluster, kv).run();
    } finally {
      await kv.close();
    }
  };
  const [violation] = await Promise.all([run().finally(() => cluster.stop()), cluster.run()]);
  return violation;
}

class Trial {
  private readonly queue: Queue;
  private readonly children: Queue<{ readonly path: string; readonly failingRounds: number }>;
  private readonly program: readonly Statement[];
  private readonly beginsUnderRelease: boolean;
  private violation: Violation | undefined;
  /** How often the job has been retried. */
  private round = 0;
  private extraConcurrency = 0;
  private worker: Worker | undefined;
  private deployment: Deployment = { extraConcurrency: 0, isLost: false };
  private lease = 0;
  /** What each call has shown to others: the idempotency key of a step, or the id of a child. */
  private readonly keyByPath = new Map<string, string>();
  private readonly pathByKey = new Map<string, string>();
  /** The calls whose results the handler has received. */
  private readonly received = new Set<string>();

  constructor(
    private readonly random: () => number,
    private readonly cluster: MemoryCluster,
    private readonly kv: KvdClient,
  ) {
    this.queue = kv.queue('parents', { keepMs: 600_000 });
    this.children = kv.queue('children');
    this.program = [...this.generate(DEPTH_MAX, 0), this.generatePool(0)];
    this.beginsUnderRelease = random() < 0.3;
  }

  private below(limit: number): number {
    return Math.floor(this.random() * limit);
  }

  private generate(depth: number, min = 1): Statement[] {
    return Array.from({ length: min + this.below(3) }, (): Statement => {
      const roll = this.random();
      const name = this.random() < 0.8 ? 'page' : 'other';
      if (depth < DEPTH_MAX && roll < 0.1) return this.generatePool(depth);
      if (depth < DEPTH_MAX && roll < 0.2) return { type: 'nonCancelable', body: this.generate(depth + 1) };
      if (roll < 0.3) return { type: 'sleep', name };
      const failingRounds = min > 0 && this.random() < 0.2 ? 1 + this.below(2) : 0;
      return { type: roll < 0.5 ? 'child' : 'step', name, failingRounds };
    });
  }

  private generatePool(depth: number): Statement {
    const branches = Array.from({ length: 2 + this.below(3 - depth) }, () => this.generate(depth + 1));
    return { type: 'all', branches, concurrency: 1 + this.below(2) };
  }

  async run(): Promise<Violation | undefined> {
    const { queue, children, cluster, kv } = this;
    children.work(async ({ id, data: { path, failingRounds } }) => this.perform(path, id, failingRounds), {
      concurrency: 16,
      ttlMs: 600_000,
      onFailed: () => undefined,
    });
    await children.result((await children.add({ path: 'registration', failingRounds: 0 })).id);
    await queue.add(null, { id: ID, attempts: 1_000 });
    while (this.round < ROUNDS_MAX && this.violation === undefined) {
      // A worker of 0.7.0 stores the same history, without call records.
      const isReleased = this.round === 0 && this.beginsUnderRelease;
      await this.startWorker();
      let job = await queue.get(ID);
      for (; job?.state !== 'done' && job?.state !== 'failed'; job = await queue.get(ID)) {
        if (cluster.nowMs > TRIAL_MS_MAX)
          return this.violation ?? { rule: 'ends', message: 'the job is stuck' };
        await cluster.delay(this.below(40));
        if (!isReleased && this.random() < 0.3) await this.replaceWorker();
      }
      await this.worker?.close();
      if (job.state === 'done') return this.violation;
      if (!job.error?.includes('some branches have failed')) this.report('ends', String(job.error));
      if (isReleased)
        await kv
          .txn()
          .then(op.deletePrefix(`kvd/queue/parents/wait/${ID}/${CALL_RECORD_PREFIX}`))
          .commit();
      await this.retry(isReleased);
      this.mayChangeCode();
    }
    return this.violation ?? { rule: 'ends', message: 'the job keeps failing' };
  }

  private async retry(isReleased: boolean): Promise<void> {
    const { queue } = this;
    this.round += 1;
    const isPlain = this.round <= PLAIN_RETRIES_MAX && this.random() < 0.8;
    if (
      isPlain &&
      (await queue.retry(ID).then(
        () => true,
        () => false,
      ))
    )
      return;
    const events = await queue.history(ID);
    const from = this.below(events.findIndex(({ outcome }) => outcome === 'failed') + 1);
    const name = events[from]?.name ?? '';
    // A step that has failed can share its name with a wait.
    for (const { value, outcome } of events.slice(events.findIndex((each) => each.name === name))) {
      if (outcome !== 'done') continue;
      const path = String(value);
      this.pathByKey.set(this.keyByPath.get(path) ?? '', `the forgotten success of ${path}`);
      this.keyByPath.delete(path);
      this.received.delete(path);
    }
    if (isReleased) for (const keys of [this.keyByPath, this.pathByKey]) keys.clear();
    // The last command of a refusal says that the effects of the failed calls stand.
    await queue
      .retry(ID, { from: name })
      .catch(({ message }: Error) => queue.retry(ID, adviceIn(message).at(-1)?.options));
  }

  private async startWorker(): Promise<void> {
    const { queue, cluster, extraConcurrency } = this;
    const deployment = { extraConcurrency, isLost: false };
    this.deployment = deployment;
    const formerLease = cluster.lastLease;
    this.worker = queue.workflow(
      async (job) => {
        if (!(await this.execute(job, this.program, '', deployment)))
          throw new Error('some branches have failed');
      },
      { structured: true, ttlMs: 600_000, alwaysReplay: this.random() < 0.2, onFailed: () => undefined },
    );
    while (cluster.lastLease === formerLease) await cluster.delay(1);
    this.lease = cluster.lastLease;
  }

  private async replaceWorker(): Promise<void> {
    this.deployment.isLost = true;
    await this.cluster.submit({ type: 'lease-revoke', origin: NO_ORIGIN, lease: this.lease });
    void this.worker?.close();
    this.mayChangeCode();
    await this.startWorker();
  }

  /** Until a history has call records, only the order identifies its calls. */
  private mayChangeCode(): void {
    if (!this.beginsUnderRelease && this.random() < 0.3) this.extraConcurrency += 1;
  }

  /** Stops at the first failure, and returns whether there was none. */
  private async execute(
    job: Job,
    body: readonly Statement[],
    outer: string,
    deployment: Deployment,
  ): Promise<boolean> {
    for (const [index, statement] of body.entries())
      if (!(await this.executeOne(job, statement, `${outer}/${index}`, deployment))) return false;
    return true;
  }

  private async executeOne(
    job: Job,
    statement: Statement,
    path: string,
    deployment: Deployment,
  ): Promise<boolean> {
    switch (statement.type) {
      case 'all': {
        const branches = statement.branches.map(
          (body, i) => (job: Job) => this.execute(job, body, `${path}.${i}`, deployment),
        );
        return (
          await job.all(branches, { concurrency: statement.concurrency + deployment.extraConcurrency })
        ).every(Boolean);
      }
      case 'nonCancelable':
        return job.nonCancelable((job) => this.execute(job, statement.body, path, deployment));
      case 'sleep':
        return job.sleep(statement.name, this.below(DURATION_MS_MAX)).then(() => true);
      case 'step': {
        const task = ({ idempotencyKey }: { idempotencyKey: string }): Promise<string> =>
          this.perform(path, idempotencyKey, statement.failingRounds, deployment.isLost);
        return this.observe(job, path, job.step(statement.name, task));
      }
      case 'child':
        return this.observe(
          job,
          path,
          job.call(statement.name, this.children, { path, failingRounds: statement.failingRounds }),
        );
    }
  }

  private async observe(job: Job, path: string, call: Promise<unknown>): Promise<boolean> {
    const [hasSucceeded, outcome] = await call.then(
      (value) => [true, value] as const,
      (error: Error) => [false, /failure of (\S+)/.exec(error.message)?.[1]] as const,
    );
    if (job.signal.aborted) throw job.signal.reason;
    if (outcome !== path) this.report('own-outcome', `${path} receives the outcome of ${String(outcome)}`);
    if (hasSucceeded) this.received.add(path);
    return hasSucceeded;
  }

  private async perform(path: string, key: string, failingRounds: number, isLost = false): Promise<string> {
    if ((this.keyByPath.get(path) ?? key) !== key)
      this.report('stable-key', `${path} has a new key or child`);
    if ((this.pathByKey.get(key) ?? path) !== path)
      this.report('own-key', `${path} has the key or child of ${this.pathByKey.get(key)}`);
    if (this.received.has(path) && !isLost) this.report('runs-once', `${path} runs again`);
    this.keyByPath.set(path, key);
    this.pathByKey.set(key, path);
    await this.cluster.delay(this.below(DURATION_MS_MAX));
    if (this.round < failingRounds) throw new PermanentError(`failure of ${path}`);
    return path;
  }

  private report(rule: Violation['rule'], message: string): void {
    this.violation ??= { rule, message: `in round ${this.round}, ${message}` };
  }
}
