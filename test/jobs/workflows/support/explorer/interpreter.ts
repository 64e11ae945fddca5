/** The handlers that run a program. They report what they do, and each piece of their own code runs until the explorer ends it. */
import { once } from 'node:events';
import { type Job, type KvdError, op, PermanentError, type StepContext } from '@kvd/client';
import type { JobData, ObservedJob, QueueName } from './jobs.js';
import type { AttemptEnd, Oracle, Run } from './oracle.js';
import type { Program } from './programs.js';

/** `throws` leaves further attempts, and `fails` does not. Both are errors of its own. `stops` throws the reason of its signal. */
export type Ending = 'succeeds' | 'fails' | 'throws' | 'stops' | 'postpones';

/** The function of a step, or the handler of a plain child, while it runs. */
export interface Activity {
  readonly path: string;
  readonly run: Run;
  readonly signal: AbortSignal;
  readonly end: (ending: Ending) => void;
}

export const COUNTERS = 'counters/';
export const ATTEMPT_TIMEOUT_MS = 3_600_000;
export const KEEP_MS = 600_000;
const STEP_OPTIONS = { attempts: 2, backoffMs: 5_000 };
const SLEEP_MS = 10_000;
/** The backoff of a job, and its postponement. */
const DELAY_MS = 30_000;
export const JOB_OPTIONS = { attempts: 3, backoffMs: DELAY_MS };

export class Interpreter {
  readonly activities = new Set<Activity>();
  hasSlowSteps = true;
  /** The version of the handlers that the current workers have. */
  version: 'old' | 'new' = 'old';

  constructor(private readonly oracle: Oracle) {}

  async plain(job: Job, observed: ObservedJob): Promise<void> {
    const run = this.oracle.onRunBegun(observed, () => false);
    await this.perform(job, run, observed.path, `job ${observed.number}`, job.signal);
  }

  async workflow(job: Job, observed: ObservedJob): Promise<string | undefined> {
    const { body, path, input } = observed;
    const run = this.oracle.onRunBegun(observed, () => job.signal.aborted);
    await this.execute(job, run, body as Program, `${path}.w`, input);
    // A job without a result is deleted when it completes.
    return observed.queue === 'parents' ? 'completed' : undefined;
  }

  /** Returns the input of the next call in a sequence. */
  private async execute(job: Job, run: Run, program: Program, path: string, input: string): Promise<string> {
    const { oracle } = this;
    switch (program.type) {
      case 'step':
        return (
          input +
          (await this.step(job, run, path, {
            timesOut: program.timesOut === true && this.hasSlowSteps,
            interruptible: program.interruptible === true,
          }))
        );
      case 'transaction':
        await oracle.observeCall(
          run,
          path,
          job.transact(path, op.add(`${COUNTERS}${path}.${oracle.inputOf(run.job)}`, 1)),
        );
        return input;
      case 'sleep':
        await oracle.observeWait(run, path, job.sleep(path, SLEEP_MS));
        return input;
      case 'signal':
        await oracle.observeWait(run, path, job.waitFor(path));
        return input;
      case 'patch': {
        if (this.version === 'old') return input;
        const isPatched = await job.patched(path);
        oracle.onPatched(run, path, isPatched);
        if (isPatched) await this.step(job, run, path);
        return input;
      }
      case 'finish':
        await job.finishWith('completed', op.add(`${COUNTERS}${path}.${oracle.inputOf(run.job)}`, 1));
        return input;
      case 'audited': {
        try {
          await this.execute(job, run, program.body, `${path}.try`, input);
        } finally {
          const audit = job.nonCancelable((job) => this.step(job, run, `${path}.audit`));
          await oracle.observeCompensation(run, `${path}.audit`, audit);
        }
        return input;
      }
      case 'child': {
        const { body, hasId } = program;
        const queue: QueueName = body === undefined ? 'plain' : 'workflows';
        const data: JobData = { path, input, ...(body && { body }) };
        const options = {
          ...JOB_OPTIONS,
          attemptTimeoutMs: ATTEMPT_TIMEOUT_MS,
          keepFailedMs: KEEP_MS,
          ...(hasId && { id: path, keepMs: KEEP_MS }),
        };
        await oracle.observeCall(run, path, job.call(path, queue, data, options));
        return input;
      }
      case 'saga':
      case 'hold': {
        const key = await this.step(job, run, `${path}.do`);
        oracle.onSagaBegun(run, path, key);
        try {
          await this.execute(job, run, program.body, `${path}.try`, input);
        } catch (error) {
          if (program.type === 'hold' && (error as KvdError).code !== 'KVD_JOB_CANCELED') throw error;
          const undo = job.nonCancelable((job) => this.step(job, run, `${path}.undo`, {}, key));
          await oracle.observeCompensation(run, `${path}.undo`, undo);
          throw error;
        }
        oracle.onSagaCompleted(run, path, key);
        return input;
      }
      case 'sequence': {
        let next = input;
        for (const [index, part] of program.parts.entries())
          next = await this.execute(job, run, part, `${path}.${index}`, next);
        return next;
      }
      default: {
        const paths = program.parts.map((_, index) => `${path}.${index}`);
        const branches = program.parts.map((part, index) => async (job: Job): Promise<void> => {
          const others = paths.toSpliced(index, 1);
          try {
            await this.execute(job, run, part, paths[index] as string, input);
            if (program.type === 'race') oracle.onDecided(run, path, others);
          } catch (error) {
            oracle.onDecided(run, path, others);
            throw error;
          }
        });
        if (program.type === 'race') run.races.set(path, paths);
        const fork =
          program.type === 'all' ? job.all(branches) : job.race(Object.fromEntries(branches.entries()));
        await oracle.observeCall(run, path, fork as Promise<unknown>);
        return input;
      }
    }
  }

  /** Returns its idempotency key. `undoes` is that of the step which it compensates for. */
  private step(
    job: Job,
    run: Run,
    path: string,
    { timesOut = false, interruptible = false } = {},
    undoes?: string,
  ): Promise<string> {
    const task = async ({ idempotencyKey, signal, attempt }: StepContext): Promise<string> => {
      let isPostponed = false;
      // The attempt of a lost worker does not count, and a postponement uses none.
      const onEnded = (end: AttemptEnd): void => {
        if (!run.isAbandoned() && !isPostponed) this.oracle.onAttemptEnded(run, path, end);
      };
      try {
        if (timesOut) await this.timeOut(run, path, idempotencyKey, signal);
        await this.perform(job, run, path, idempotencyKey, signal, undoes, () => (isPostponed = true));
      } catch (error) {
        const hasAttemptsLeft = !(error instanceof PermanentError) && attempt < STEP_OPTIONS.attempts;
        onEnded(hasAttemptsLeft && !interruptible ? 'will be retried' : 'failed');
        throw error;
      }
      onEnded('succeeded');
      if (undoes !== undefined) this.oracle.onUndone(undoes);
      return idempotencyKey;
    };
    const options = { ...STEP_OPTIONS, interruptible, ...(timesOut && { timeoutMs: 1 }) };
    const undone = undoes === undefined ? undefined : path.replace(/undo$/, 'do');
    return this.oracle.observeCall(run, path, job.step(path, task, { ...options, undoes: undone }));
  }

  private async timeOut(run: Run, path: string, key: string, signal: AbortSignal): Promise<never> {
    this.oracle.onEffectBegun(run, path);
    this.oracle.onEffect(run, path, key);
    await once(signal, 'abort');
    throw signal.reason;
  }

  private async perform(
    job: Job,
    run: Run,
    path: string,
    key: string,
    signal: AbortSignal,
    undoes?: string,
    onPostponed?: () => void,
  ): Promise<void> {
    this.oracle.onEffectBegun(run, path);
    const ending = await new Promise<Ending>((resolve) => {
      const end = (how: Ending): void => {
        this.activities.delete(activity);
        resolve(how);
      };
      const activity = { path, run, signal, end };
      this.activities.add(activity);
    });
    // Only a request that was turned away is known to have had no effect.
    if (ending === 'postpones') {
      onPostponed?.();
      return job.release({ delayMs: DELAY_MS });
    }
    this.oracle.onEffect(run, path, key, undoes);
    if (ending === 'fails') throw new PermanentError(`${path} has failed`);
    if (ending === 'throws') throw new Error(`${path} has thrown`);
    if (ending === 'stops') throw signal.reason;
  }
}
