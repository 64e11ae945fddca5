/**
 * The reference model of how the state machine ends waits, resumes suspended jobs and cancels children (WORKFLOWS.md,
 * rules J3 and J5). It has no budget: a simulated revision never reaches the limit on moves.
 */
import { CANCEL_REQUEST, PARENT_RECORD, supports } from '@kvd/store-protocol';
import {
  endedWaitValueOf,
  endOf,
  formerChildAt,
  idsOf,
  isAwaited,
  isDone,
  isPending,
  isRemembered,
  jobClockOf,
  type JobState,
  lastSequenceOf,
  numbersBefore,
  parentOf,
  parentWaitOf,
  type PendingWait,
  queuePrefixOf,
  type Signal,
  signalsOf,
  subkeyPrefix,
  waitAt,
  type WaitEnd,
  waitFieldsOf,
  waitsOf,
  withdrawnTimesAt,
} from './job-records.js';
import { cancelerOf, cancelRequestOf } from './life-cycle-model.js';
import type { QueueDraft } from './queue-draft.js';
import { parseDoneRecord, parseJsonRecord } from './versions.js';

type Ending = Omit<WaitEnd, 'endMs' | 'sequence'>;

/** In all methods, `queue` is the key prefix `kvd/queue/NAME/`. */
export class WaitModel {
  private readonly hasHistory: boolean;
  private readonly hasJobClocks: boolean;
  private readonly retainsChildren: boolean;

  constructor(
    private readonly draft: QueueDraft,
    private readonly wallMs: number,
    clusterVersion: number,
    private readonly deleteJob: (jobKey: string) => void,
  ) {
    this.hasHistory = supports(clusterVersion, 'event-history');
    this.hasJobClocks = supports(clusterVersion, 'log-ordered-signals');
    this.retainsChildren = supports(clusterVersion, 'retained-children');
  }

  /** Works until nothing is left to do. Waits time out only in `dueQueues`. */
  settle(dueQueues: readonly string[]): void {
    let hasWorked: boolean;
    do {
      hasWorked = false;
      for (const queue of dueQueues) while (this.step(queue, true)) hasWorked = true;
      for (const queue of this.draft.affectedQueues) while (this.step(queue, false)) hasWorked = true;
    } while (hasWorked);
  }

  /** Lets the children of a done job continue, before a new job with its id replaces it. */
  releaseChildren(jobKey: string): void {
    const [, queue = '', id] = /^(kvd\/queue\/[^/]+\/)job\/(.+)$/.exec(jobKey) ?? [];
    if (id === undefined || !isDone(this.draft, queue, id)) return;
    for (const wait of waitsOf(this.draft, queue, id).filter(isPending)) this.unlinkChild(wait);
  }

  /** Rule J16: a failed child counts as canceled, unless its parent has completed with that failure, and without a request to cancel. */
  private markIfGivenUp(queue: string, id: string): void {
    const { draft } = this;
    const link = parentOf(draft, queue, id);
    const key = subkeyPrefix(queue, 'wait', id) + CANCEL_REQUEST;
    if (
      link?.outcome !== 'failed' ||
      endOf(draft, queue, id)?.name !== 'failed' ||
      waitAt(draft, key) !== null
    )
      return;
    const parentQueue = queuePrefixOf(link.queue);
    const callKey = subkeyPrefix(parentQueue, 'wait', link.id) + link.name;
    const child = formerChildAt(draft, callKey);
    const hasOutcome =
      child?.queue === queue && child.id === id && waitFieldsOf(draft, callKey)['reopened'] !== true;
    if (hasOutcome && cancelRequestOf(draft, parentQueue, link.id) === null) return;
    const endMs = this.eventMsOf(queue, id);
    const sequence = Math.max(lastSequenceOf(draft, queue, id), numbersBefore(draft.revision)) + 1;
    draft.put(
      key,
      JSON.stringify({
        endMs,
        outcome: 'canceled',
        sequence,
        sinceMs: endMs,
        final: true,
        afterFailure: true,
      }),
    );
  }

  /** Does one thing. Returns false if there is nothing to do. */
  private step(queue: string, firesTimers: boolean): boolean {
    const { draft } = this;
    const pending = waitsOf(draft, queue).filter(isPending);

    const abandoned = pending.find(({ id }) => isDone(draft, queue, id));
    if (abandoned !== undefined) {
      this.unlinkChild(abandoned);
      draft.delete(abandoned.key);
      return true;
    }

    const orphan = idsOf(draft, queue, 'parent').find(
      (id) =>
        parentOf(draft, queue, id) !== null &&
        !isAwaited(draft, queue, id) &&
        !isRemembered(draft, queue, id),
    );
    if (orphan !== undefined) {
      this.markIfGivenUp(queue, orphan);
      const hasLostParent = parentOf(draft, queue, orphan)?.outcome === undefined;
      if (hasLostParent && endOf(draft, queue, orphan) === null) this.deleteJob(`${queue}job/${orphan}`);
      else draft.delete(`${queue}parent/${orphan}`);
      return true;
    }

    const timedOut = pending.filter((wait) => firesTimers && untilMsOf(wait) <= this.wallMs);
    const next =
      pending.find((wait) => this.canEndNow(queue, wait)) ??
      timedOut.sort((a, b) => untilMsOf(a) - untilMsOf(b))[0];
    if (next === undefined) return false;
    this.end(queue, (this.hasHistory ? this.firstToEnd(queue, next) : undefined) ?? next);
    return true;
  }

  /**
   * A job receives its signals in the order in which they were sent, whatever their names. Signals and the ends of children
   * follow the deadlines that had passed by then.
   */
  private firstToEnd(queue: string, { id, condition }: PendingWait): PendingWait | undefined {
    const pending = waitsOf(this.draft, queue, id).filter(isPending);
    const [earliest] = pending.toSorted((a, b) => untilMsOf(a) - untilMsOf(b));
    const eventMs = this.eventMsOf(queue, id);
    const overdueAt = (timeMs: number): PendingWait | undefined =>
      earliest !== undefined && this.deadlineOf(earliest) < timeMs ? earliest : undefined;
    if (condition.child !== undefined) return overdueAt(eventMs);
    if (condition.signal === undefined) return undefined;
    const [first] = pending
      .flatMap((wait) => {
        const signal = this.signalFor(queue, wait);
        return signal === undefined ? [] : { wait, ...signal };
      })
      .sort((a, b) => a.sentMs - b.sentMs || a.number - b.number);
    return first && (overdueAt(Math.min(first.sentMs, eventMs)) ?? first.wait);
  }

  private eventMsOf(queue: string, id: string): number {
    return this.hasJobClocks ? jobClockOf(this.draft, queue, id, this.wallMs) : this.wallMs;
  }

  /** On the job's clock, no deadline precedes the beginning of its wait. */
  private deadlineOf(wait: PendingWait): number {
    return Math.max(untilMsOf(wait), this.hasJobClocks ? wait.condition.sinceMs : 0);
  }

  private canEndNow(queue: string, wait: PendingWait): boolean {
    if (wait.condition.child === undefined) return this.signalFor(queue, wait) !== undefined;
    const child = this.linkedChildOf(wait);
    return child === null || endOf(this.draft, child.queue, child.id) !== null;
  }

  private end(queue: string, wait: PendingWait): void {
    const { draft } = this;
    const { key, id, condition } = wait;
    const endMs = this.eventMsOf(queue, id);
    const ending =
      condition.child === undefined ? this.takeSignal(queue, wait) : this.takeChildOutcome(wait, endMs);
    const sequence = Math.max(lastSequenceOf(draft, queue, id), numbersBefore(draft.revision)) + 1;
    const end = this.hasHistory ? { ...ending, sequence } : { outcome: ending.outcome, value: ending.value };
    draft.put(key, endedWaitValueOf(condition, { ...end, endMs }));
    draft.resume(queue, id, this.hasHistory);
  }

  /** The job's oldest signal of the name that the wait expects, if this is the oldest wait for that name. */
  private signalFor(queue: string, { key, id, condition: { signal } }: PendingWait): Signal | undefined {
    if (signal === undefined) return undefined;
    const [oldestWait] = waitsOf(this.draft, queue, id)
      .filter(({ condition }) => condition?.signal === signal)
      .sort((a, b) => a.revision - b.revision);
    return oldestWait?.key === key
      ? signalsOf(this.draft, queue, id).find(({ name }) => name === signal)
      : undefined;
  }

  /** A signal that was sent after the deadline stays in its key. */
  private takeSignal(queue: string, wait: PendingWait): Ending {
    const signal = this.signalFor(queue, wait);
    if (signal === undefined || signal.sentMs > this.deadlineOf(wait)) return { outcome: 'timeout' };
    this.draft.delete(signal.key);
    return { outcome: 'signal', value: signal.data, signal };
  }

  /** Rule J15: a structured parent's link stays if the child has failed, or still reserves its id. */
  private takeChildOutcome(wait: PendingWait, nowMs: number): Ending {
    const { draft } = this;
    const child = this.linkedChildOf(wait);
    if (child === null) return { outcome: 'canceled' };
    const end = endOf(draft, child.queue, child.id);
    const ending = this.endingOf(end);
    const { outcome } = ending;
    const { keepMs, endMs } = parseDoneRecord(end?.entry.value);
    const reservesId = outcome === 'done' && keepMs !== 0 && Number(endMs) + Number(keepMs) > nowMs;
    const isStructured =
      withdrawnTimesAt(draft, wait.key.slice(0, -wait.name.length) + PARENT_RECORD) !== null;
    if (this.retainsChildren && isStructured && (outcome === 'failed' || reservesId))
      draft.put(
        `${child.queue}parent/${child.id}`,
        JSON.stringify({ ...parentOf(draft, child.queue, child.id), outcome }),
      );
    else this.unlinkChild(wait);
    if (!this.retainsChildren || end?.name !== 'failed') return ending;
    return { ...ending, canceledBy: cancelerOf(draft, child.queue, child.id) };
  }

  private endingOf(end: JobState | null): Ending {
    if (end === null) return { outcome: 'timeout' };
    const [, resultError] = /^\{"untilMs":[\w":,]*,"resultError":(".*")\}$/.exec(end.entry.value) ?? [];
    if (resultError !== undefined) return { outcome: 'failed', value: resultError };
    const valuePattern = end.name === 'done' ? /,"result":(.*)\}$/s : /^\{"error":(.*),"failedMs":/s;
    const { cause } = end.name === 'failed' ? parseJsonRecord(end.entry.value) : {};
    const value = valuePattern.exec(end.entry.value)?.[1];
    return { outcome: end.name, value, cause: typeof cause === 'string' ? cause : undefined };
  }

  private unlinkChild(wait: PendingWait): void {
    const child = this.linkedChildOf(wait);
    if (child !== null) this.draft.delete(`${child.queue}parent/${child.id}`);
  }

  /** The child that the wait names, if that child names the wait too. */
  private linkedChildOf({
    key,
    condition: { child },
  }: PendingWait): { readonly queue: string; readonly id: string } | null {
    if (child === undefined) return null;
    const queue = queuePrefixOf(child.queue);
    return parentWaitOf(this.draft, queue, child.id)?.key === key ? { queue, id: child.id } : null;
  }
}

function untilMsOf({ condition }: PendingWait): number {
  return condition.untilMs ?? Number.POSITIVE_INFINITY;
}
