/**
 * Runs one handler against an outside system, one event at a time, and judges it by that system's ledger.
 *
 * The promise: when a job has ended, every effect that it has caused belongs to a completed job, or has been compensated, or the job is
 * shown as needing a person. No effect happens twice, no compensation overtakes its step, and no cancellation is lost.
 * No job completes while one of its effects is undone, whether it has kept the step's result or has repeated the step under its old key.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { JobHistoryEvent, JobView, Queue } from '@kvd/client';
import { type KvdError, op } from '@kvd/store-protocol';
import type { Deployment } from '../deployment.js';
import { type JobData, Jobs, type ObservedJob, QUEUES } from '../jobs.js';
import type { Violation } from '../oracle.js';
import { ROOT } from '../programs.js';
import type { Choice, Chooser, TrialResult } from '../trial.js';
import type { Handler, World } from './handlers.js';
import { type Ending, OutsideSystem, type Request } from './outside-system.js';

export type Intervention =
  'cancel' | 'crash' | 'deploy' | 'repair' | 'restart' | 'restore' | 'retry' | 'revive';

const FAILURES: readonly Ending[] = ['loses its response', 'fails for good', 'is refused'];
const JOB_KEY = /^kvd\/queue\/\w+\/(?!worker|started|offline|completed)\w+\//;
const EVENTS_MAX = 300;

export class EffectTrial {
  private violation: Violation | undefined;
  private readonly trace: string[] = [];
  private readonly jobs = new Jobs(() => this.deployment.cluster.wallMs);
  private readonly outside = new OutsideSystem();
  private readonly world: World = {
    outside: this.outside,
    version: 'old',
    children: new Map(),
    owners: new Map(),
  };
  /** The current keys of the jobs, and a copy of them. */
  private readonly keys = new Map<string, string>();
  private backup: ReadonlyMap<string, string> | undefined;
  private isWithdrawn = false;
  /** True once the job has ended after its cancellation. */
  private isWithdrawalOver = false;
  /** True once a request or a worker has failed. */
  private hasFault = false;

  constructor(
    private readonly deployment: Deployment,
    private readonly interventions: readonly Intervention[],
  ) {}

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
      // A suspect of a crash waits for its previous run, which a timer of one ms ends. This later timer fires after that one.
      if (this.hasFault && label.startsWith('dispatch')) await sleep(1).then(() => cluster.settle());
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
          cluster.until(this.restart('kvd:cancel', true).catch(unlessRefusal)),
        );
      case 'restart': {
        // The guide has the operator finish a failed compensation before going back.
        if (root.state !== 'failed') return [];
        const events = await cluster.until(queue.history(ROOT));
        const unfinished = events.find(({ name, outcome }) => name.startsWith('undo') && outcome !== 'done');
        const first = events.find(({ type }) => type === 'step');
        const isSkipped = first === undefined || events.indexOf(first) > events.findIndex(isRequest);
        const from = unfinished?.name ?? (this.isWithdrawn && isSkipped ? 'kvd:cancel' : first?.name);
        return offer(from !== undefined, `retry() from '${from}', revoking any cancellation ahead`, () =>
          cluster.until(this.restart(from as string, unfinished === undefined).catch(unlessRefusal)),
        );
      }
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

  private async restart(from: string, revokes: boolean): Promise<void> {
    await this.queue.retry(ROOT, { from, ...(revokes && { revoke: 'kvd:cancel' }) });
    if (!revokes) return;
    this.isWithdrawn = false;
    this.isWithdrawalOver = false;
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
    if (root?.state !== 'done' && root?.state !== 'failed')
      return this.report(`the job stays ${root?.state}`);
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
    if (!this.hasFault && this.outside.effects.size === 0 && needsPerson(root))
      this.report('a clean cancellation is shown as a failure');
  }
}

function isRequest({ type }: JobHistoryEvent): boolean {
  return type === 'cancel';
}

function needsPerson(job: JobView | undefined): boolean {
  return job?.state === 'failed' && !job.canceled;
}

function endingOf({ action, effect, end }: Request, ending: Ending): Choice {
  return { label: `${action} ${effect} ${ending}`, run: () => end(ending) };
}

function unlessRefusal(error: unknown): void {
  if ((error as KvdError).code !== 'KVD_BAD_REQUEST') throw error;
}
