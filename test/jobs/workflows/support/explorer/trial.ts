/**
 * Runs one program, one event at a time. Between two events it lists what can happen next, and a chooser decides.
 * Afterward an operator repairs the job as the manual says.
 */
import type { JobHistoryEvent, KvdClient, RetryOptions } from '@kvd/client';
import { CANCEL_REQUEST, type KvdError, op } from '@kvd/store-protocol';
import { adviceIn, UNKNOWN_STEP } from './advice.js';
import type { Deployment } from './deployment.js';
import {
  ATTEMPT_TIMEOUT_MS,
  type Activity,
  COUNTERS,
  type Ending,
  Interpreter,
  JOB_OPTIONS,
  KEEP_MS,
} from './interpreter.js';
import { type JobData, Jobs, type ObservedJob, QUEUES, type QueueName } from './jobs.js';
import { Oracle, type Violation } from './oracle.js';
import { describeProgram, type Program, ROOT, signalsOf } from './programs.js';
import type { HeldCommit, SteppedCluster } from './stepped-cluster.js';

/**
 * By default, the oldest transaction commits, or else a job is dispatched, or else the oldest activity succeeds, or else time passes.
 * Any other choice is a *deviation*: another order, a call that does not succeed, or an intervention from outside.
 */
export type Deviation = 'order' | 'failure' | 'intervention';

export interface Choice {
  readonly label: string;
  readonly deviation?: Deviation;
  /** Undefined for the choice that ends the exploration. */
  readonly run?: () => unknown;
}

/** Returns the index of a choice. The first is the default. */
export type Chooser = (choices: readonly Choice[]) => number;

export interface TrialResult {
  readonly violation: Violation | undefined;
  readonly trace: readonly string[];
}

const EVENTS_MAX = 1_000;
/** Each job of a tree may need a retry for its compensations, and another to go on. */
const REPAIRS_MAX = 16;

export async function runTrial(
  deployment: Deployment,
  program: Program,
  choose: Chooser,
): Promise<TrialResult> {
  await deployment.beginTrial();
  return new Trial(deployment).run(program, choose);
}

class Trial {
  private readonly trace: string[] = [];
  private readonly jobs = new Jobs(() => this.cluster.wallMs);
  private readonly oracle = new Oracle(this.jobs, this.trace);
  private readonly interpreter = new Interpreter(this.oracle);
  private readonly cluster: SteppedCluster<QueueName>;
  private readonly kv: KvdClient;
  /** The queues whose waiting jobs could not be dispatched since the last event, because a suspect of a crash has to run alone. */
  private readonly blocked = new Set<QueueName>();
  private readonly historyNames = new Map<ObservedJob, string[]>();
  private hasLostWorker = false;
  private hasPatch = false;
  /** The last refusal of a plain retry of the canceled root. The operator has since been trying to run it again. */
  private lastRefusal: string | undefined;
  /** True once a call has failed, or an operator has done anything other than a deployment. */
  private mayFail = false;
  /** A failed job that has been asked to cancel, as long as nothing else has gone wrong since. */
  private compensating: ObservedJob | undefined;

  constructor(private readonly deployment: Deployment) {
    const { jobs, oracle, interpreter } = this;
    const { cluster } = deployment;
    this.cluster = cluster;
    this.kv = deployment.operator;
    deployment.handle = (queue, job) =>
      interpreter[queue === 'plain' ? 'plain' : 'workflow'](job, jobs.get(queue, job.id) as ObservedJob);
    cluster.onChange = (key, value) => {
      if (key.startsWith(COUNTERS)) oracle.onCommitted(key.slice(COUNTERS.length));
      else jobs.onChange(key, value);
    };
    cluster.onSent = (commit) => this.onSent(commit);
  }

  async run(body: Program, choose: Chooser): Promise<TrialResult> {
    const { oracle, cluster } = this;
    const data: JobData = { path: ROOT, input: '', body };
    await this.deployment.apply(op.enqueue('parents', data, { id: ROOT, ...JOB_OPTIONS }));
    this.hasPatch = describeProgram(body).includes('patch');
    await this.explore(choose);
    const isSlow = describeProgram(body).includes('slowStep');
    if (this.jobs.at(ROOT)?.state === 'failed' && !this.mayFail && !isSlow)
      oracle.report(3, 'the job fails without a cause');
    const root = this.jobs.at(ROOT) as ObservedJob;
    if (this.compensating !== undefined) oracle.checkCompensated(this.compensating, 2);
    for (let round = 0; round < REPAIRS_MAX && root.state === 'failed' && !oracle.violation; round += 1)
      await this.repair(root);
    for (const job of this.jobs.all) if (job.hasCompleted) oracle.checkNothingUndone(job);
    for (const { path, awaitedSignals } of this.jobs.inState('suspended'))
      if (awaitedSignals.size > 0) oracle.report(2, `${path} waits for a signal that it had accepted`);
    if (!root.hasCompleted) {
      const { error = '' } = (await cluster.until(this.kv.queue('parents').get(ROOT))) ?? {};
      oracle.report(3, `the job is still ${root.state}. ${error.split('\n')[0]}`);
    }
    const result = { violation: oracle.violation, trace: [...this.trace] };
    const deletion = this.deployment.endTrial(this.jobs.all.filter(({ state }) => state !== 'deleted'));
    for (const activity of this.interpreter.activities) activity.end('fails');
    await deletion;
    return result;
  }

  private async explore(choose?: Chooser): Promise<void> {
    for (let count = 0; count < EVENTS_MAX && this.oracle.violation === undefined; count += 1) {
      const [first = { label: 'the end' }, ...others] = this.events();
      const reorderings = others.map((choice): Choice => ({ ...choice, deviation: 'order' }));
      const choices = choose && [first, ...reorderings, ...this.failures(), ...(await this.interventions())];
      const choice = (choices?.[choose?.(choices) ?? 0] ?? first) as Choice;
      if (choice.run === undefined) return;
      await this.perform(choice);
    }
  }

  private async perform({ label, run, deviation }: Choice): Promise<void> {
    const { cluster, interpreter, oracle, jobs } = this;
    this.trace.push(deviation === undefined ? label : `${label} (${deviation})`);
    if (!label.startsWith('dispatch')) this.blocked.clear();
    if (deviation === 'failure' || deviation === 'intervention') {
      this.compensating = undefined;
      this.mayFail ||= !label.startsWith('deploy');
    }
    cluster.wallMs += 1;
    await run?.();
    await cluster.settle();
    const cutOff = [...interpreter.activities].filter(({ run }) => run.job.state !== 'running');
    for (const activity of cutOff) activity.end('throws');
    if (cutOff.length > 0) await cluster.settle();

    oracle.propagate((job) => this.isBusy(job));
    const running = [...interpreter.activities].map(({ path }) => path);
    // After a crash, a job may have to wait for the code of any other.
    const mayBeIsolated = this.hasLostWorker && running.length > 0;
    if (cluster.held.length === 0 && jobs.inState('waiting').length === 0 && !mayBeIsolated)
      oracle.checkCanceledScopes(running);
  }

  private isBusy({ state, queue }: ObservedJob): boolean {
    const isHeldBack = this.hasLostWorker && state === 'running';
    if (state === 'waiting' || state === 'delayed' || isHeldBack) return true;
    return this.cluster.held.some(({ owner }) => owner === queue);
  }

  private onSent({ owner, operations }: HeldCommit<QueueName>): void {
    const { jobs, oracle } = this;
    for (const operation of operations) {
      if (operation.type === 'call-job')
        oracle.onChildSent(jobs.get(owner, operation.wait.id) as ObservedJob, operation.wait.name);
      if (operation.type === 'complete-job' && operations.some(({ type }) => type === 'add'))
        oracle.onTransactionSent(jobs.get(owner, operation.id) as ObservedJob, 'finish');
      if (operation.type === 'record-step' && operations.some(({ type }) => type === 'add'))
        oracle.onTransactionSent(
          jobs.get(owner, operation.id) as ObservedJob,
          String(JSON.parse(Buffer.from(operation.name).toString())),
        );
    }
  }

  /** What happens if nothing goes wrong, in the default order. */
  private events(): Choice[] {
    const { cluster, jobs } = this;
    const commits = QUEUES.flatMap((queue) => cluster.held.find(({ owner }) => owner === queue) ?? [])
      .sort((a, b) => cluster.held.indexOf(a) - cluster.held.indexOf(b))
      .map((commit) => ({
        label: `the worker of ${commit.owner} commits ${commit.operations.map(({ type }) => type).join(', ')}`,
        run: () => cluster.commit(commit),
      }));
    const dispatches = QUEUES.filter(
      (queue) => jobs.inState('waiting', queue).length > 0 && !this.blocked.has(queue),
    ).map((queue) => ({ label: `dispatch in ${queue}`, run: () => this.dispatch(queue) }));
    const successes = [...this.interpreter.activities].map((activity) => this.ending(activity, 'succeeds'));
    const timerMs = Math.min(...jobs.timers.values());
    const timer = { label: 'the next timer fires', run: () => this.advance(timerMs - cluster.wallMs) };
    const signals = [...jobs.inState('suspended'), ...jobs.inState('running')].flatMap((job) =>
      this.signals(job, job.awaitedSignals),
    );
    const isStuck = this.interpreter.version === 'old' && jobs.all.some(({ isPostponed }) => isPostponed);
    const upgrade = isStuck ? [this.deploy('new')] : [];
    return [
      ...commits,
      ...dispatches,
      ...successes,
      ...upgrade,
      ...(jobs.timers.size > 0 ? [timer] : []),
      ...signals,
    ];
  }

  private deploy(version: Interpreter['version']): Choice {
    const run = async (): Promise<void> => {
      for (const queue of ['parents', 'workflows'] as const) await this.replaceWorker(queue, 'closed');
      this.interpreter.version = version;
    };
    return { label: `deploy the ${version} version`, run };
  }

  /** Each signal is sent once. */
  private signals(job: ObservedJob, names: Iterable<string>): Choice[] {
    const send = async (name: string): Promise<void> => {
      if (await this.cluster.until(this.kv.queue(job.queue).signal(job.id, name)))
        job.signals.set(name, this.cluster.wallMs);
    };
    return [...names]
      .filter((name) => !job.signals.has(name))
      .map((name) => ({ label: `signal(${name})`, run: () => send(name) }));
  }

  private async dispatch(queue: QueueName): Promise<void> {
    await this.deployment.dispatch(queue);
    if (this.jobs.inState('waiting', queue).length > 0) this.blocked.add(queue);
  }

  private ending(activity: Activity, ending: Ending): Choice {
    const run = (): void => {
      if (ending === 'postpones') this.oracle.onPostponed(activity.run.job, activity.path);
      activity.end(ending);
    };
    return { label: `${activity.path} ${ending}`, run };
  }

  private async advance(ms: number): Promise<void> {
    const running = this.jobs.inState('running');
    this.cluster.wallMs += Math.max(0, ms);
    await this.cluster.fireTimers();
    for (const job of running) if (job.state !== 'running') this.oracle.onInterrupted(job);
  }

  private failures(): Choice[] {
    const activities = [...this.interpreter.activities];
    const choices = activities.flatMap((activity) => {
      const endings: Ending[] = ['fails', 'throws', 'postpones'];
      if (activity.signal.aborted) endings.push('stops');
      return endings.map((ending) => this.ending(activity, ending));
    });
    if (activities.some(({ run }) => run.job.queue !== 'parents'))
      choices.push({ label: 'the running children time out', run: () => this.timeOut() });
    return choices.map((choice) => ({ ...choice, deviation: 'failure' }));
  }

  private async timeOut(): Promise<void> {
    await this.deployment.reportStarts();
    await this.advance(2 * ATTEMPT_TIMEOUT_MS);
    // Even without a backoff, the next attempt is due only in the next ms.
    await this.advance(1);
  }

  private async interventions(): Promise<Choice[]> {
    const { jobs } = this;
    const choices: Choice[] = [];
    for (const job of jobs.all) {
      if (job.state === 'done' || job.state === 'deleted') continue;
      choices.push({ label: `requestCancel(${job.path})`, run: () => this.requestCancel(job) });
      if (job.state !== 'failed') {
        this.historyNames.delete(job);
        continue;
      }
      choices.push({ label: `retry(${job.path})`, run: () => this.retry(job) });
      choices.push(...this.signals(job, job.body === undefined ? [] : signalsOf(job.body, `${job.path}.w`)));
      const names = this.historyNames.get(job) ?? (await this.historyOf(job)).map(({ name }) => name);
      this.historyNames.set(job, names);
      for (const options of [
        { force: true },
        ...names.map((from) => ({ from, revoke: CANCEL_REQUEST }) as const),
      ]) {
        const run = (): Promise<unknown> => {
          this.oracle.hasArbitraryRetry = true;
          return this.retry(job, options);
        };
        choices.push({ label: `retry(${job.path}, ${JSON.stringify(options)})`, run });
      }
    }
    for (const queue of QUEUES) {
      if (jobs.inState('failed', queue).length > 0)
        choices.push({ label: `retryAll(${queue})`, run: () => this.retryAll(queue) });
      if (jobs.inState('running', queue).length > 0)
        for (const how of ['lost', 'closed'] as const)
          choices.push({
            label: `the worker of ${queue} is ${how}`,
            run: () => this.replaceWorker(queue, how),
          });
    }
    if (this.hasPatch) choices.push(this.deploy(this.interpreter.version === 'old' ? 'new' : 'old'));
    const ended = [...jobs.inState('done'), ...jobs.inState('failed')];
    if (ended.some(({ queue, deadlines }) => queue !== 'parents' || deadlines.size > 0))
      choices.push({ label: 'keepMs and all deadlines pass', run: () => this.advance(KEEP_MS) });
    const isOver = jobs.at(ROOT)?.state === 'done' && jobs.inState('failed').length === 0;
    return isOver ? [] : choices.map((choice) => ({ ...choice, deviation: 'intervention' }));
  }

  private historyOf({ queue, id }: ObservedJob): Promise<readonly JobHistoryEvent[]> {
    return this.cluster.until(this.kv.queue(queue).history(id));
  }

  private async requestCancel(job: ObservedJob): Promise<void> {
    const { oracle } = this;
    const isFailed = job.state === 'failed';
    if (isFailed && !oracle.isCanceled(job)) this.compensating = job;
    // The job may be dispatched only in a later event.
    if (await this.cluster.until(this.kv.queue(job.queue).requestCancel(job.id)))
      oracle.onCancelAccepted(job);
    else if (isFailed) oracle.report(2, `${job.path} has failed, and cannot be asked to cancel`);
  }

  /** Returns the message of the refusal, if any. */
  private async retry(job: ObservedJob, options: RetryOptions = {}): Promise<string | undefined> {
    const history = options.from === undefined ? [] : await this.historyOf(job);
    try {
      await this.cluster.until(this.kv.queue(job.queue).retry(job.id, options));
    } catch (error) {
      if ((error as KvdError).code !== 'KVD_BAD_REQUEST') throw error;
      const { message } = error as KvdError;
      // Nothing undoes a call of these programs that has failed, so its effect stands if it has had one.
      const answer = adviceIn(message).at(-1)?.options;
      if (message.includes('may or may not stand')) return this.retry(job, answer);
      this.oracle.onRetryRefused(job, options, error);
      return message;
    }
    this.interpreter.hasSlowSteps = false;
    this.oracle.onRetried(
      job,
      history.slice(history.findIndex(({ name }) => name === options.from)),
      options,
    );
    return undefined;
  }

  private async retryAll(queue: QueueName): Promise<void> {
    const failed = this.jobs.inState('failed', queue);
    await this.cluster.until(this.kv.queue(queue).retryAll({ onRefused: () => undefined }));
    for (const job of failed) if (job.state !== 'failed') this.oracle.onRetriedWithAll(job);
  }

  private async replaceWorker(queue: QueueName, how: 'lost' | 'closed'): Promise<void> {
    this.hasLostWorker ||= how === 'lost';
    const running = this.jobs.inState('running', queue);
    for (const job of running) this.oracle.onInterrupted(job);
    await this.deployment.replaceWorker(queue, how);
    // A worker commits its held writes while it closes, and may begin the steps that follow them.
    for (const job of running) this.oracle.onInterrupted(job);
  }

  /**
   * An error says to drop the job that has the id of a child. Returns false if no job at or below this one has that error. A child
   * that the same call has added, and that has only ended, must not need it.
   */
  private async freeIds(job: ObservedJob): Promise<boolean> {
    let hasFreed = false;
    for (const { name, outcome } of await this.historyOf(job)) {
      const child = this.jobs.at(name);
      if (child?.state !== 'done' && child?.state !== 'failed') continue;
      if (outcome === 'failed') hasFreed = (await this.freeIds(child)) || hasFreed;
      if (outcome !== 'duplicate' || (child.parent === job && !this.oracle.wasRetriedAlone(child))) continue;
      await this.cluster.until(this.kv.queue(child.queue).drop(child.id));
      hasFreed = true;
    }
    return hasFreed;
  }

  /** One round of the manual's procedure: a plain retry of the root, or else the retry that the refusal recommends. */
  private async repair(root: ObservedJob): Promise<void> {
    const { oracle } = this;
    const { effects } = oracle;
    const hasFreedIds = await this.freeIds(root);
    const wasCanceled = oracle.isCanceled(root);
    let refusal: string | undefined;
    const run = async (): Promise<void> => {
      if (wasCanceled && this.lastRefusal !== undefined) return this.follow(this.lastRefusal);
      refusal = await this.retry(root);
      if (refusal === undefined) return;
      if (wasCanceled && /no compensation (has failed|to repeat)/.test(refusal)) {
        oracle.checkCompensated(root, 1);
        this.lastRefusal = refusal;
      }
      await this.follow(refusal);
    };
    await this.perform({ label: 'the operator repairs the job', run });
    await this.explore();
    if (
      refusal === undefined &&
      !wasCanceled &&
      !hasFreedIds &&
      root.state === 'failed' &&
      oracle.effects === effects
    )
      oracle.report(3, 'a retry was accepted, and has changed nothing');
  }

  /** The operator types a command that the refusal shows: `--force` if nothing was undone, and otherwise the first. */
  private async follow(refusal: string): Promise<void> {
    const commands = adviceIn(refusal);
    const job = this.jobs.get(commands[0]?.queue ?? '', commands[0]?.id ?? '');
    if (job === undefined) return this.oracle.report(3, `a refusal shows no command: ${refusal}`);
    if (job.state !== 'failed') return;
    const forced = commands.find(({ options }) => options.force && !this.oracle.hasCompensated(job));
    const { options } = (forced ?? commands[0]) as (typeof commands)[number];
    const from = options.from === UNKNOWN_STEP ? (await this.historyOf(job))[0]?.name : options.from;
    this.trace.push(`  ${refusal}`);
    const next = await this.retry(job, { ...options, from });
    if (next !== undefined && next !== refusal) await this.follow(next);
  }
}
