/**
 * Runs one handler against an outside system, one event at a time, and judges it by that system's ledger.
 *
 * The promise: when a job has ended, every effect that it has caused belongs to a completed job, or has been compensated, or the job is
 * shown as needing a person. No effect happens twice, no compensation overtakes its step, and no cancellation is lost.
 * No job completes while one of its effects is undone, whether it has kept the step's result or has repeated the step under its old key.
 * The operator does only what the refusals say, and a retry that is accepted makes a request.
 */
import type { JobHistoryEvent, JobView, Queue, RetryOptions } from '@kvd/client';
import { type KvdError, op } from '@kvd/store-protocol';
import { adviceIn, UNKNOWN_STEP } from '../advice.js';
import type { Deployment } from '../deployment.js';
import { type JobData, Jobs, type ObservedJob, QUEUES } from '../jobs.js';
import type { Violation } from '../oracle.js';
import { ROOT } from '../programs.js';
import type { Choice, Chooser, TrialResult } from '../trial.js';
import type { Handler, World } from './handlers.js';
import { type Ending, OutsideSystem, type Request } from './outside-system.js';

export type Intervention =
  | 'cancel'
  | 'correct'
  | 'correct and restart'
  | 'crash'
  | 'delete'
  | 'deploy'
  | 'follow'
  | 'repair'
  | 'restart'
  | 'restore'
  | 'retry'
  | 'revive';

const FAILURES: readonly Ending[] = ['loses its response', 'fails for good', 'is refused'];
const JOB_KEY = /^kvd\/queue\/\w+\/(?!worker|started|offline|completed)\w+\//;
const EVENTS_MAX = 300;
const REFUSALS_MAX = 5;

export class EffectTrial {
  private violation: Violation | undefined;
  private readonly trace: string[] = [];
  private readonly jobs = new Jobs(() => this.deployment.cluster.wallMs);
  private readonly outside = new OutsideSystem();
  private readonly world: World;
  /** The current keys of the jobs, and a copy of them. */
  private readonly keys = new Map<string, string>();
  private backup: ReadonlyMap<string, string> | undefined;
  private isWithdrawn = false;
  /** True once the job has ended after its cancellation. */
  private isWithdrawalOver = false;
  /** True once a request or a worker has failed. */
  private hasFault = false;
  /** True from a retry that the operator has been led to, until the next request. */
  private isRetryInVain = false;

  constructor(
    private readonly deployment: Deployment,
    private readonly interventions: readonly Intervention[],
    declares: boolean,
  ) {
    const maps = { children: new Map(), owners: new Map(), effectsOf: new Map() };
    this.world = { outside: this.outside, version: 'old', declares, ...maps };
  }

  private get root(): ObservedJob {
    return this.jobs.at(ROOT) as ObservedJob;
  }

  private get queue(): Queue {
    return this.deployment.operator.queue('parents');
  }

  async run(handler: Handler, attempts: number, choose: Chooser): Promise<TrialResult> {
    const { deployment, world, jobs, keys } = this;
    await deployment.beginTrial();
    deployment.handle = async (_queue, job) => {
      await (world.children.get((job.data as JobData).path) ?? handler)(job, world);
      return 'completed';
    };
    deployment.cluster.onSent = () => undefined;
    deployment.cluster.onChange = (key, value) => {
      jobs.onChange(key, value);
      if (value === undefined) keys.delete(key);
      else if (JOB_KEY.test(key)) keys.set(key, value);
    };
    this.outside.onRequest = (request) => this.onRequest(request);
    await deployment.apply(op.enqueue('parents', { path: ROOT, input: '' }, { id: ROOT, attempts }));
    await this.explore(choose);
    const result = { violation: this.violation, trace: [...this.trace] };
    await deployment.endTrial(jobs.all.filter(({ state }) => state !== 'deleted'));
    return result;
  }

  private report(message: string): void {
    this.violation ??= { rule: 5, message };
  }

  private onRequest({ action, effect }: Request): void {
    this.trace.push(`  ${action} ${effect} begins`);
    this.isRetryInVain = false;
    if (action === 'do' && this.isWithdrawalOver) this.report(`${effect} begins after the withdrawal`);
    const isUnderWay = [...this.outside.pending].some((each) => each.effect === effect);
    if (action === 'undo' && isUnderWay) this.report(`the compensation of ${effect} overtakes its step`);
  }

  private async explore(choose: Chooser): Promise<void> {
    const { cluster } = this.deployment;
    for (let count = 0; count < EVENTS_MAX; count += 1) {
      const [first = { label: 'the end' }, ...others] = this.events();
      if (first.run === undefined) await this.judge();
      if (this.violation !== undefined) return;
      const choices: Choice[] = [
        first,
        ...others.map((choice): Choice => ({ ...choice, deviation: 'order' })),
        ...this.failures().map((choice): Choice => ({ ...choice, deviation: 'failure' })),
        ...(await this.operatorChoices()).map((choice): Choice => ({ ...choice, deviation: 'intervention' })),
      ];
      const { label, run, deviation } = choices[choose(choices)] as Choice;
      if (run === undefined) return;
      this.trace.push(label);
      this.hasFault ||= deviation === 'failure';
      cluster.wallMs += 1;
      await run();
      await cluster.settle();
    }
    this.report('the job does not end');
  }

  private events(): Choice[] {
    const { deployment, jobs } = this;
    const { cluster } = deployment;
    const commits = QUEUES.flatMap((queue) => cluster.held.find(({ owner }) => owner === queue) ?? []);
    const timerMs = Math.min(...jobs.timers.values());
    const fireTimer = (): Promise<unknown> => {
      cluster.wallMs = Math.max(cluster.wallMs, timerMs);
      return cluster.fireTimers();
    };
    return [
      ...commits.map((commit) => ({
        label: `the worker of ${commit.owner} commits`,
        run: () => cluster.commit(commit),
      })),
      ...QUEUES.filter((queue) => jobs.inState('waiting', queue).length > 0).map((queue) => ({
        label: `dispatch in ${queue}`,
        run: () => deployment.dispatch(queue),
      })),
      ...[...this.outside.pending].map((request) => endingOf(request, 'succeeds')),
      ...(jobs.timers.size > 0 ? [{ label: 'the next timer fires', run: fireTimer }] : []),
    ];
  }

  private failures(): Choice[] {
    return [...this.outside.pending].flatMap((request) =>
      FAILURES.map((ending) => endingOf(request, ending)),
    );
  }

  private async operatorChoices(): Promise<Choice[]> {
    const choices: Choice[] = [];
    for (const intervention of this.interventions) choices.push(...(await this.choicesOf(intervention)));
    return choices;
  }

  private async choicesOf(intervention: Intervention): Promise<Choice[]> {
    const { deployment, root, queue, world } = this;
    const { cluster } = deployment;
    const isRunning = this.jobs.inState('running').length > 0;
    const offer = (isPossible: boolean, label: string, run: () => unknown): Choice[] =>
      isPossible ? [{ label, run }] : [];
    switch (intervention) {
      case 'cancel':
        // A job that has failed is in a person's hands, which is what `repair` stands for.
        return offer(
          !this.isWithdrawn && root.state !== 'done' && root.state !== 'failed',
          'requestCancel()',
          () => this.withdraw(),
        );
      case 'delete':
        return offer(this.isWithdrawn && root.state !== 'deleted', 'cancel()', () =>
          cluster.until(queue.cancel(ROOT).catch(unlessRefusal)),
        );
      case 'follow':
        return offer(root.state === 'failed', 'retry(), and what the refusals say', () => this.follow({}));
      case 'correct':
      case 'correct and restart':
        return offer(root.state === 'failed', `the new version is deployed, to ${intervention}`, async () => {
          world.version = 'new';
          await this.follow(intervention === 'correct' ? {} : { from: await this.firstCall() });
        });
      case 'crash':
        return offer(isRunning, 'the workers die', () => this.loseWorkers());
      case 'deploy':
        return offer(
          world.version === 'old',
          'the workers die, and the new version replaces them',
          async () => {
            await this.loseWorkers();
            world.version = 'new';
          },
        );
      case 'restore':
        return this.backup === undefined
          ? offer(root.state !== 'done', 'a backup is taken', () => (this.backup = new Map(this.keys)))
          : offer(true, 'the backup is restored', () => this.restore());
      case 'retry':
        return offer(root.state === 'failed', 'retry()', () =>
          cluster.until(queue.retry(ROOT).catch(unlessRefusal)),
        );
      case 'revive':
        return offer(root.state === 'failed' && this.isWithdrawn, "retry() from 'kvd:cancel'", () =>
          this.follow({ from: 'kvd:cancel' }),
        );
      case 'restart':
        return offer(
          root.state === 'failed',
          'retry() from the first call, revoking any cancellation',
          async () => this.follow({ from: await this.firstCall(), revoke: 'kvd:cancel' }),
        );
      case 'repair': {
        if (root.state !== 'failed') return [];
        if (!this.isWithdrawn) return offer(true, 'requestCancel()', () => this.withdraw());
        const [first] = await cluster.until(queue.history(ROOT));
        const from = first?.name ?? 'kvd:cancel';
        return offer(from !== 'kvd:cancel', `retry() from '${from}'`, () =>
          cluster.until(queue.retry(ROOT, { from }).catch(unlessRefusal)),
        );
      }
    }
  }

  private async withdraw(): Promise<void> {
    this.isWithdrawn = await this.deployment.cluster.until(this.queue.requestCancel(ROOT));
  }

  /** The earliest step or child, among those whose effects match. */
  private async firstCall(matches?: (effect: string) => boolean): Promise<string> {
    const events = await this.deployment.cluster.until(this.queue.history(ROOT));
    const isFirst = ({ name }: JobHistoryEvent): boolean => {
      const effect = this.world.effectsOf.get(name);
      return effect !== undefined && (matches?.(effect) ?? true);
    };
    return (events.find(isFirst) ?? events[0])?.name ?? 'kvd:cancel';
  }

  private async follow(first: RetryOptions): Promise<void> {
    const { cluster, operator } = this.deployment;
    let next = { queue: 'parents', id: ROOT, options: first };
    for (let count = 0; count < REFUSALS_MAX; count += 1) {
      const { queue, id, options } = next;
      const retry = operator.queue(queue).retry(id, options);
      const refusal = await cluster.until(retry.then(() => '', unlessRefusal));
      this.trace.push(`  retry(${id}, ${JSON.stringify(options)}) ${refusal}`);
      if (refusal === '') {
        this.isRetryInVain = true;
        if (id === ROOT && !this.root.hasRequest) this.isWithdrawn = this.isWithdrawalOver = false;
        return;
      }
      const commands = adviceIn(refusal);
      if (commands[0] === undefined) return this.report(`a refusal shows no command: ${refusal}`);
      next = {
        ...commands[0],
        options: await this.choose(
          commands.map((each) => each.options),
          options,
        ),
      };
    }
    this.report('the refusals lead nowhere');
  }

  /** Answers the questions of a refusal by a look at the outside system: whether anything was undone, and which effects are gone. */
  private async choose(
    [first = {}, second]: readonly RetryOptions[],
    refused: RetryOptions,
  ): Promise<RetryOptions> {
    const { undone } = this.outside;
    if (second?.force && undone.size === 0) return second;
    if (first.from === UNKNOWN_STEP)
      return { ...first, from: await this.firstCall((effect) => undone.has(effect)) };
    const asked = (first.undone ?? []).filter((name) => !refused.undone?.includes(name));
    // A compensation has no entry. It is to happen again if its effect does.
    const isGone = (name: string): boolean =>
      undone.has(this.world.effectsOf.get(name) ?? name.replace('undo ', ''));
    const standing = asked.filter((name) => !isGone(name));
    return {
      ...first,
      undone: first.undone?.filter((name) => !standing.includes(name)),
      standing: [...(first.standing ?? []), ...standing],
    };
  }

  private async loseWorkers(): Promise<void> {
    this.hasFault = true;
    for (const queue of QUEUES) await this.deployment.replaceWorker(queue, 'lost');
  }

  /** Replaces the jobs with those of the backup. The clock, the log and the outside system go on. */
  private async restore(): Promise<void> {
    const { deployment, keys, backup = keys } = this;
    await this.loseWorkers();
    await deployment.apply(...[...keys.keys()].map((key) => op.delete(key)));
    const isRecord = (key: string): number => Number(key.includes('/job/'));
    const recordsFirst = [...backup].sort(([a], [b]) => isRecord(b) - isRecord(a));
    await deployment.apply(...recordsFirst.map(([key, value]) => op.put(key, value)));
  }

  private viewOf({ queue, id }: ObservedJob): Promise<JobView | undefined> {
    return this.deployment.cluster.until(this.deployment.operator.queue(queue).get(id));
  }

  /** Called whenever nothing is left to happen. */
  private async judge(): Promise<void> {
    const root = await this.viewOf(this.root);
    if (root === undefined) {
      for (const effect of this.outside.effects.keys()) this.report(`the deletion has left ${effect}`);
      return;
    }
    if (root.state !== 'done' && root.state !== 'failed') return this.report(`the job stays ${root.state}`);
    if (this.isRetryInVain && root.state === 'failed')
      this.report('a retry was accepted, and has changed nothing');
    this.isWithdrawalOver = this.isWithdrawn;
    if (this.isWithdrawn && !root.cancelRequested) this.report('the job does not show its cancellation');
    if (root.state === 'done')
      for (const effect of this.outside.undone)
        this.report(`the job has completed, although ${effect} is undone`);
    for (const [effect, count] of this.outside.effects) {
      if (count > 1) this.report(`${effect} has happened ${count} times`);
      const owner = await this.viewOf(this.jobs.at(this.world.owners.get(effect) as string) as ObservedJob);
      if (root.state !== 'done' && !needsPerson(root) && !needsPerson(owner))
        this.report(`${effect} is not undone, and no job is shown as needing a person`);
    }
    if (
      this.isWithdrawn &&
      !this.hasFault &&
      !this.world.hasTimeout &&
      this.outside.effects.size === 0 &&
      needsPerson(root)
    )
      this.report('a clean cancellation is shown as a failure');
  }
}

function needsPerson(job: JobView | undefined): boolean {
  return job?.state === 'failed' && !job.canceled;
}

function endingOf({ action, effect, end }: Request, ending: Ending): Choice {
  return { label: `${action} ${effect} ${ending}`, run: () => end(ending) };
}

/** Returns the message of the refusal. */
function unlessRefusal(error: unknown): string {
  if ((error as KvdError).code !== 'KVD_BAD_REQUEST') throw error;
  return (error as KvdError).message;
}
