/**
 * Runs a program as a structured handler. Each instance has one job object, and keeps track of whether the contract says that it is
 * canceled. It checks every outcome against that.
 */
import { type Job, op, type StepContext } from '@kvd/client';
import { errorOf } from './errors.js';
import {
  COUNTERS,
  type Environment,
  JOB_OPTIONS,
  type JobData,
  NOT_A_COUNTER,
  QUEUE,
} from './environment.js';
import { isCancellation, type Rule, type RunObserver } from './oracle.js';
import { type Branches, type Call, isCall, type OVERLAPS, type Statement } from './program.js';

/** The signal of a step fires in the worker's next turn, which may follow a request to the cluster. */
const SIGNAL_DELAY_MS_MAX = 20;

interface Run {
  readonly environment: Environment;
  readonly observer: RunObserver;
  /** What the functions of `nonCancelable()` have thrown. */
  readonly cleanupErrors: Set<unknown>;
  hasEnded: boolean;
}

type Ending = { readonly value: unknown } | { readonly error: unknown };

export class StructuredInterpreter {
  /** `maybe`: a request may have been made, or the microtasks that follow the deciding branch are running. */
  private canceled: 'no' | 'maybe' | 'yes' = 'no';
  private hasReceivedError = false;
  /** The functions of `nonCancelable()` inside it that began before its own function had ended. */
  private openCleanups = 0;
  private hasEnded = false;

  private constructor(
    private readonly job: Job,
    private readonly run: Run,
    private readonly parent?: StructuredInterpreter,
    private readonly isProtected = false,
  ) {}

  static async handle(job: Job, environment: Environment, isAskedToCancel: boolean): Promise<string> {
    const { path, body } = job.data as JobData;
    const observer = environment.oracle.onRun(job.id, path);
    const run: Run = { environment, observer, cleanupErrors: new Set(), hasEnded: false };
    const root = new StructuredInterpreter(job, run);
    if (isAskedToCancel || path !== '') root.canceled = 'maybe';
    try {
      await root.execute(body, path);
      return `<${path}:child>`;
    } finally {
      run.hasEnded = true;
      if (!job.signal.aborted) {
        observer.onEnd();
        environment.onHandlerEnd(path);
      }
    }
  }

  private get ancestry(): StructuredInterpreter[] {
    return [this, ...(this.parent?.ancestry ?? [])];
  }

  private is(state: 'maybe' | 'yes'): boolean {
    return this.canceled === state || (!this.isProtected && this.parent?.is(state) === true);
  }

  /** Nothing is promised to a handler that has been given up. */
  private expect(holds: boolean, rule: Rule, path: string): void {
    if (!holds && !this.job.signal.aborted && !this.run.hasEnded)
      this.run.environment.oracle.report(rule, `at ${path}`);
  }

  private async execute(statement: Statement, path: string): Promise<unknown> {
    if (isCall(statement)) return this.call(statement, path);
    const { parts } = statement;
    const tryBlock = (): Promise<void> => this.executeAll(parts.slice(0, 1), `${path}/try`);
    const secondBlock = (): Promise<void> => this.executeAll(parts.slice(1), path);
    switch (statement.type) {
      case 'sequence':
        return this.executeAll(parts, path);
      case 'loop':
        for (let round = 0; round < statement.rounds; round += 1)
          await this.executeAll(parts, `${path}/${round}`);
        return undefined;
      case 'catch':
        return tryBlock().catch(secondBlock);
      case 'finally':
        try {
          return await tryBlock();
        } finally {
          await secondBlock();
        }
      case 'progress':
        await this.job.setProgress(path);
        return this.executeAll(parts, path);
      case 'scope':
        return this.job.nonCancelable((job) => this.cleanUp(job, parts, path));
      case 'all':
        // In a branch of its own, the calls that it leaves behind overlap no later wait.
        return this.branch({ type: 'job.all', parts: [statement] }, path, (inner) =>
          Promise.all(parts.map((part, index) => inner.execute(part, `${path}/${index}`))),
        );
      case 'job.race':
      case 'job.all':
        return this.branch(statement, path, (inner, part, index) => inner.execute(part, `${path}/${index}`));
      case 'overlap':
        return this.overlap(statement.how, path);
    }
  }

  private async executeAll(parts: readonly Statement[], path: string): Promise<void> {
    for (const [index, part] of parts.entries()) await this.execute(part, `${path}/${index}`);
  }

  private async cleanUp(job: Job, parts: readonly Statement[], path: string): Promise<void> {
    const onEnd = this.job.signal.aborted ? undefined : this.run.observer.onScope(path);
    const waiting = this.ancestry.filter(({ hasEnded }) => !hasEnded);
    for (const each of waiting) each.openCleanups += 1;
    try {
      await new StructuredInterpreter(job, this.run, this, true).executeAll(parts, path);
    } catch (error) {
      this.run.cleanupErrors.add(error);
      throw error;
    } finally {
      for (const each of waiting) each.openCleanups -= 1;
      onEnd?.();
    }
  }

  private async branch(
    { type, parts, loser, concurrency = Infinity }: Branches,
    path: string,
    body: (inner: StructuredInterpreter, part: Statement, index: number) => Promise<unknown>,
  ): Promise<void> {
    const { cleanupErrors } = this.run;
    const started: StructuredInterpreter[] = [];
    let decision: Ending | undefined;
    let isDecided = false;
    let hasFailedCleanup = false;
    const decide = (first: StructuredInterpreter, ending: Ending): void => {
      if (decision !== undefined) return;
      decision = ending;
      for (const each of started) if (each !== first) each.canceled = 'maybe';
      process.nextTick(() => {
        isDecided = true;
        for (const each of started) if (each !== first && !each.hasEnded) each.canceled = 'yes';
      });
    };
    const functions = [...parts, ...(loser ? [loser] : [])].map(
      (part, index) =>
        async (job: Job): Promise<number> => {
          const inner = new StructuredInterpreter(job, this.run, this);
          const running = started.filter(({ hasEnded }) => !hasEnded).length;
          this.expect(index === started.length && running < concurrency && !isDecided, 'pool', path);
          if (decision !== undefined) inner.canceled = 'maybe';
          started.push(inner);
          try {
            await body(inner, part, index);
            if (type === 'job.race') decide(inner, { value: { key: `${index}`, value: index } });
            return index;
          } catch (error) {
            hasFailedCleanup ||= cleanupErrors.has(error);
            decide(inner, { error });
            throw error;
          } finally {
            inner.hasEnded = true;
          }
        },
    );
    const group =
      type === 'job.race'
        ? this.job.race(Object.fromEntries(functions.entries()))
        : this.job.all(functions, { concurrency });
    await this.observe(group, path, (ending) => {
      const expected = decision ?? { value: [...parts.keys()] };
      const isExpected =
        'error' in ending
          ? cleanupErrors.has(ending.error) || ('error' in expected && expected.error === ending.error)
          : JSON.stringify(ending) === JSON.stringify(expected);
      this.expect(
        started.every(({ hasEnded }) => hasEnded),
        'branches-end',
        path,
      );
      this.expect(
        started.every(({ openCleanups }) => openCleanups === 0),
        'scope-ends',
        path,
      );
      this.expect(isExpected, 'first-decides', path);
      this.expect(
        !hasFailedCleanup || ('error' in ending && !isCancellation(ending.error)),
        'failed-compensation',
        path,
      );
    });
  }

  private async observe(
    promise: Promise<unknown>,
    path: string,
    check: (ending: Ending) => void,
  ): Promise<void> {
    const ending: Ending = await promise.then(
      (value) => ({ value }),
      (error: unknown) => ({ error }),
    );
    const [how, outcome] =
      'error' in ending ? (['error', ending.error] as const) : (['value', ending.value] as const);
    check(ending);
    if (!this.job.signal.aborted) this.run.observer.onOutcome(path, how, outcome);
    if (how === 'error') throw outcome;
  }

  private call(call: Call, path: string): Promise<void> {
    const wasCanceled = this.is('yes');
    return this.observe(this.begin(call, path), path, (ending) => {
      if ('error' in ending && isCancellation(ending.error))
        return this.onCanceled(call, path, ending.error as Error);
      this.expect(!wasCanceled, 'stays-canceled', path);
      if (call.type === 'signal' || call.type === 'sleep')
        this.expect(!this.is('yes'), 'waits-are-canceled', path);
      if (call.type === 'step') this.expect(!this.hasReceivedError, 'steps-end-first', path);
    });
  }

  private onCanceled({ type }: Call, path: string, { message }: Error): void {
    this.expect(this.is('maybe') || this.is('yes'), 'scope-is-protected', path);
    if (type === 'child')
      this.expect(!this.run.environment.oracle.isUnfinished(path), 'children-end-first', path);
    this.hasReceivedError = true;
    if (message.startsWith('job ')) (this.ancestry.at(-1) as StructuredInterpreter).canceled = 'yes';
  }

  private begin(call: Call, path: string): Promise<unknown> {
    const { job } = this;
    switch (call.type) {
      case 'step':
        return job.step(call.name, (context) => this.attempt(call, path, context), {
          attempts: call.attempts ?? 1,
          backoffMs: call.backoffMs,
          interruptible: call.obeysSignal === true,
        });
      case 'transaction':
        return job.transact(call.name, op.add(call.fails ? NOT_A_COUNTER : COUNTERS + path, 1));
      case 'sleep':
        return job.sleep('sleep', call.ms);
      case 'signal':
        return job.waitFor(call.name, { timeoutMs: call.timeoutMs });
      case 'child':
        return job.call('child', QUEUE, { path, body: { type: 'sequence', parts: call.parts } }, JOB_OPTIONS);
    }
  }

  private async attempt(step: Call & { type: 'step' }, path: string, context: StepContext): Promise<string> {
    const { environment } = this.run;
    const token = await environment.oracle.onStep(this.job.id, path, context.attempt, environment.isLost);
    if (step.takesMs > 0) await environment.delay(step.takesMs);
    if (!step.obeysSignal)
      this.expect(!isCancellation(context.signal.reason), 'step-is-not-interrupted', path);
    else if (this.is('yes') && !context.signal.aborted) {
      await environment.delay(SIGNAL_DELAY_MS_MAX);
      this.expect(context.signal.aborted, 'step-signal-fires', path);
    }
    if (step.obeysSignal) context.signal.throwIfAborted();
    if (context.attempt > (step.failures ?? 0)) return token;
    throw environment.oracle.onThrow(token, errorOf(step.error ?? 'plain', token));
  }

  /** The second call has to fail the job at once, which fires its signal. */
  private overlap(how: (typeof OVERLAPS)[number], path: string): void {
    const { job } = this;
    const wait = (on: Job): unknown => on.waitFor('never');
    const calls = [
      (): unknown => (how.endsWith('in a branch') ? job.race({ wait }) : wait(job)),
      (): unknown => job.sleep('rival', 1),
    ];
    for (const call of how.startsWith('wait first') ? calls : calls.reverse()) call();
    this.run.environment.oracle.hasOverlap = true;
    this.expect(job.signal.aborted, 'overlap-fails', path);
  }
}
