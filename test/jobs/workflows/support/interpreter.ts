/**
 * Runs a program as the handler of a job, with the promises that a user would write, and tells the oracle what it observes.
 * A *path* such as `/1/0` identifies one execution of a statement, whatever the engine calls it.
 */
import { type Job, op, PermanentError } from '@kvd/client';
import { errorOf } from './errors.js';
import { isCancellation, type Oracle, type RunObserver } from './oracle.js';
import { type Call, type Combinator, isCall, type Program, type Statement } from './program.js';

export const QUEUE = 'q';
/** A lost worker uses up an attempt. */
export const JOB_OPTIONS = { attempts: 100, backoffMs: 0, keepMs: 3_600_000 };
export const COUNTERS = 'counter';
/** Holds text, so that adding to it fails. */
export const NOT_A_COUNTER = 'text';

export interface JobData {
  readonly path: string;
  readonly body: Statement;
}

export interface Environment {
  readonly method: Program['method'];
  readonly oracle: Oracle;
  /** True once the cluster has given up the worker that runs the handler. */
  isLost: boolean;
  delay(ms: number): Promise<void>;
  onHandlerEnd(path: string): void;
}

export class Interpreter {
  /** The paths of the calls that have to reject, because they follow a strict cancellation. */
  private readonly canceledPaths = new Set<string>();

  constructor(
    private readonly job: Job,
    private readonly environment: Environment,
    private readonly observer: RunObserver = environment.oracle.onRun(job.id, (job.data as JobData).path),
    private readonly isInScope = false,
  ) {}

  async handle(): Promise<string> {
    const { path, body } = this.job.data as JobData;
    try {
      await this.run(body, path, 0);
      return `<${path}:child>`;
    } catch (error) {
      throw this.finalError(error);
    } finally {
      this.observer.onEnd();
      this.environment.onHandlerEnd(path);
    }
  }

  /** A retry of the job would reopen its failed steps, and rightly observe something else. */
  private finalError(error: unknown): unknown {
    return this.environment.method === 'work' ? new PermanentError('gave up', { cause: error }) : error;
  }

  private async run(statement: Statement, path: string, round: number): Promise<void> {
    if (isCall(statement)) {
      await this.observe(path, this.call(statement, path, round));
      return;
    }
    const { parts } = statement;
    const runRound = (each: number): Promise<void> => this.runAll(parts, `${path}/${each}`, each);
    const runTry = (): Promise<void> => this.runAll(parts.slice(0, 1), `${path}/try`, round);
    const runSecondBlock = (): Promise<void> => this.runAll(parts.slice(1), path, round);
    switch (statement.type) {
      case 'sequence':
        return this.runAll(parts, path, round);
      case 'loop':
        for (let each = 0; each < statement.rounds; each += 1) await runRound(each);
        return;
      case 'pool': {
        let next = 0;
        const work = async (): Promise<void> => {
          while (next < statement.rounds) await runRound(next++);
        };
        await Promise.all([work(), work()]);
        return;
      }
      case 'catch':
        try {
          return await runTry();
        } catch {
          return runSecondBlock();
        }
      case 'finally':
        try {
          return await runTry();
        } finally {
          await runSecondBlock();
        }
      case 'defer': {
        const promise = this.call(statement.call, `${path}/call`, round);
        await this.runAll(parts, path, round);
        await this.observe(`${path}/call`, promise);
        return;
      }
      case 'scope':
        return this.job.nonCancelable((job) =>
          new Interpreter(job, this.environment, this.observer, true)
            .runAll(parts, path, round)
            .catch((error: unknown) => Promise.reject(this.finalError(error)))
            .finally(this.observer.onScope(path)),
        );
      case 'progress':
        await this.job.setProgress(path);
        return this.runAll(parts, path, round);
      case 'remind': {
        const wait = this.call(statement.wait, `${path}/wait`, round);
        for (let each = 0; each < statement.rounds; each += 1) {
          const reminder = this.job.sleep('remind', statement.ms).then(() => 'remind');
          if ((await this.observe(path, Promise.race([wait, reminder]))) !== 'remind') return;
          await runRound(each);
        }
        await this.observe(`${path}/wait`, wait);
        return;
      }
      case 'job.race':
      case 'job.all':
      case 'overlap':
        throw new Error(`only a structured program has '${statement.type}'`);
      default:
        return this.combine(statement, path, round);
    }
  }

  private async runAll(parts: readonly Statement[], path: string, round: number): Promise<void> {
    for (const [index, part] of parts.entries()) await this.run(part, `${path}/${index}`, round);
  }

  private async combine({ type, parts, isChained }: Combinator, path: string, round: number): Promise<void> {
    const hasOneWinner = type === 'race' || type === 'any';
    const promises = parts.map((part, index) => {
      const partPath = `${path}/${index}`;
      if (!isCall(part)) return this.run(part, partPath, round).then(() => index);
      const promise = this.call(part, partPath, round);
      // Promise.all() drops a value if another part fails, so the signal counts as received when a callback has it.
      if (part.type === 'signal' && !hasOneWinner)
        return promise.then((value) => this.observer.onOutcome(partPath, 'value', value));
      return isChained ? promise.then((value) => ({ index, value })) : promise;
    });
    await this.observe(
      path,
      (Promise[type] as (inputs: unknown[]) => Promise<unknown>).call(Promise, promises),
    );
  }

  private async observe(path: string, promise: Promise<unknown>): Promise<unknown> {
    let value: unknown;
    try {
      value = await promise;
    } catch (error) {
      if (this.isInScope && isCancellation(error))
        this.environment.oracle.report('scope-is-protected', `${path} is canceled`);
      this.observer.onOutcome(path, 'error', error);
      throw error;
    }
    this.onEffect(path);
    this.observer.onOutcome(path, 'value', value);
    return value;
  }

  private onEffect(path: string): void {
    if (this.canceledPaths.has(path))
      this.environment.oracle.report('stays-canceled', `${path} works after the cancellation`);
  }

  private call(call: Call, path: string, round: number): Promise<unknown> {
    const { job } = this;
    if (this.environment.oracle.isStrict && this.observer.isCanceled() && !this.isInScope)
      this.canceledPaths.add(path);
    switch (call.type) {
      case 'step':
        return this.step(call, path, round);
      case 'transaction':
        return job.transact(call.name, op.add(call.fails ? NOT_A_COUNTER : COUNTERS + path, 1));
      case 'sleep':
        return job.sleep('sleep', call.ms);
      case 'signal':
        return job.waitFor(call.name, { timeoutMs: this.isChild ? (call.timeoutMs ?? 1) : call.timeoutMs });
      case 'child':
        return job.call('child', QUEUE, { path, body: { type: 'sequence', parts: call.parts } }, JOB_OPTIONS);
    }
  }

  /** Nobody sends signals to a child. */
  private get isChild(): boolean {
    return (this.job.data as JobData).path !== '';
  }

  private step(step: Call & { type: 'step' }, path: string, round: number): Promise<unknown> {
    const { job, environment } = this;
    const { name, takesMs, failures = 0, error = 'plain', attempts = 1, backoffMs = 0 } = step;
    const task = async (attempt: number): Promise<string> => {
      this.onEffect(path);
      const token = await environment.oracle.onStep(job.id, path, attempt, environment.isLost);
      if (takesMs > 0) await environment.delay(takesMs);
      if (round + attempt > failures) return token;
      throw environment.oracle.onThrow(token, errorOf(error, token));
    };
    return environment.method === 'workflow'
      ? job.step(name, ({ attempt }) => task(attempt), { attempts, backoffMs })
      : job.step(name, () => task(1));
  }
}
