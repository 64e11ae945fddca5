/** What an operator can see of the jobs of a trial: their states, their timers, and which children they are waiting for. */
import { CANCEL_REQUEST, type JobState, POSTPONEMENT_RECORD, type WaitRecord } from '@kvd/store-protocol';
import type { Program } from './programs.js';

export const QUEUES = ['parents', 'workflows', 'plain'] as const;
export type QueueName = (typeof QUEUES)[number];

export interface JobData {
  /** That of the call that has added the job. */
  readonly path: string;
  /** The results of the steps that precede that call in a sequence. With another input, a job has other effects. */
  readonly input: string;
  readonly body?: Program | undefined;
}

export interface ObservedJob extends JobData {
  readonly queue: QueueName;
  readonly id: string;
  /** Tells apart the jobs that have had the same id. */
  readonly number: number;
  state: JobState | 'deleted';
  hasCompleted: boolean;
  /** True if its history has a request to cancel. */
  hasRequest: boolean;
  /** True from a postponement until its next dispatch. */
  isPostponed: boolean;
  /** How often it has been dispatched. */
  dispatches: number;
  dispatchedMs: number;
  /** The deadlines of its waits, also of those that are withdrawn, and when each signal was sent. By path. */
  readonly deadlines: Map<string, number>;
  readonly signals: Map<string, number>;
  /** The signals for which it has a pending wait. */
  readonly awaitedSignals: Set<string>;
  /** How often it had been dispatched when its parent asked it to cancel, or infinity. */
  dispatchesAtFinalRequest: number;
  /** The job that has called it, and whether that call is pending. */
  parent: ObservedJob | undefined;
  isAwaited: boolean;
}

const KEY = /^kvd\/queue\/(\w+)\/(\w+)\/([^/]+)(?:\/(.+))?$/;
const STATES: Readonly<Record<string, JobState>> = {
  ready: 'waiting',
  later: 'delayed',
  running: 'running',
  suspended: 'suspended',
  failed: 'failed',
  done: 'done',
};

export class Jobs {
  /** Parents precede their children. */
  readonly all: ObservedJob[] = [];
  /** The ends of delays and sleeps, by key. */
  readonly timers = new Map<string, number>();
  /** Called when a parent begins to wait for a child. */
  onCalled: (child: ObservedJob) => void = () => undefined;

  constructor(private readonly nowMs: () => number) {}

  get(queue: string, id: string): ObservedJob | undefined {
    return this.all.findLast((job) => job.queue === queue && job.id === id);
  }

  /** The latest job that the call with this path has added. */
  at(path: string): ObservedJob | undefined {
    return this.all.findLast((job) => job.path === path);
  }

  inState(state: JobState, queue?: QueueName): ObservedJob[] {
    return this.all.filter((job) => job.state === state && job.queue === (queue ?? job.queue));
  }

  onChange(key: string, value: string | undefined): void {
    const [, queue = '', kind = '', id = '', name] = KEY.exec(key) ?? [];
    const job = this.get(queue, kind === 'ready' || kind === 'later' ? (value ?? '') : id);
    this.timers.delete(key);
    if (kind === 'job') {
      if (job !== undefined) job.state = 'deleted';
      if (value !== undefined) this.add(queue as QueueName, id, value);
    }
    if (job === undefined) return;
    if (kind === 'wait') return this.onWaitChanged(job, key, name ?? '', value);
    if (value === undefined) return;
    job.state = STATES[kind] ?? job.state;
    job.hasCompleted ||= kind === 'done';
    if (kind === 'running')
      Object.assign(job, { dispatches: job.dispatches + 1, dispatchedMs: this.nowMs(), isPostponed: false });
    if (kind === 'later') this.timers.set(key, Number.parseInt(id, 10));
  }

  private add(queue: QueueName, id: string, record: string): void {
    const { data } = JSON.parse(record) as { readonly data: JobData };
    const number = this.all.length;
    const links = { parent: undefined, isAwaited: false };
    this.all.push({
      ...data,
      ...links,
      queue,
      id,
      number,
      state: 'waiting',
      dispatches: 0,
      dispatchedMs: 0,
      deadlines: new Map(),
      signals: new Map(),
      awaitedSignals: new Set(),
      dispatchesAtFinalRequest: Infinity,
      hasCompleted: false,
      hasRequest: false,
      isPostponed: false,
    });
  }

  private onWaitChanged(parent: ObservedJob, key: string, name: string, value: string | undefined): void {
    const { sinceMs, endMs, untilMs, child, signal, final } = JSON.parse(value ?? '{}') as WaitRecord;
    if (name === POSTPONEMENT_RECORD) parent.isPostponed = value !== undefined;
    if (name === CANCEL_REQUEST) parent.hasRequest = value !== undefined;
    if (name === CANCEL_REQUEST)
      parent.dispatchesAtFinalRequest = final
        ? Math.min(parent.dispatchesAtFinalRequest, parent.dispatches)
        : Infinity;
    const isPending = sinceMs !== undefined && endMs === undefined;
    if (isPending && untilMs !== undefined) this.timers.set(key, untilMs);
    if (untilMs !== undefined) parent.deadlines.set(name, untilMs);
    if (value === undefined) parent.deadlines.delete(name);
    if (isPending && signal !== undefined) parent.awaitedSignals.add(signal);
    else parent.awaitedSignals.delete(name);
    for (const job of this.all) if (job.parent === parent && job.path === name) job.isAwaited = false;
    const called = isPending && child !== undefined ? this.get(child.queue, child.id) : undefined;
    if (called === undefined) return;
    called.parent = parent;
    called.isAwaited = true;
    this.onCalled(called);
  }
}
