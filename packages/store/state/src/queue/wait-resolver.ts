/**
 * The part of the job dispatcher that ends waits, resumes suspended jobs, and cancels children whose parent is gone
 * (WORKFLOWS.md). It does the work that job-waits.ts has found, one item at a time, in a draft of the revision.
 *
 * Rule J3: a wait ends once. The revision that records its outcome also deletes the signal, or ends the link, that caused it.
 * Why safe: an ended wait is no longer in the index of pending waits, so nothing else can end it.
 */
import {
  CANCEL_REQUEST,
  ERROR_CAUSE_BYTES_MAX,
  JOB_WAITS_MAX,
  jsonMembers,
  linkValue,
  PARENT_RECORD,
  parseRecordJson,
  signalKey,
  VALUE_BYTES_MAX,
  waitKey,
} from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import { cancelRequestAfter } from './cancel-request.js';
import type { ChildLinks } from './child-links.js';
import { type DoneJob, type FailedJob, stateKeyOf, type SuspendedJob } from './indexed-job.js';
import type { QueueIndex } from './queue-index.js';
import { fromKeyString, keyIn } from './queue-keys.js';
import type { QueueRules } from './queue-rules.js';
import { resultErrorOfDone, resultOfDone } from './records.js';
import type { RevisionDraft } from './revision-draft.js';
import {
  cancelRequestValue,
  endedWaitValue,
  jobNameOf,
  type PendingWait,
  signalDataOf,
  type WaitEnd,
} from './wait-records.js';
import { nextSequence } from './wait-sequence.js';

/** Copying this many bytes of a signal or a result costs as much as one job move. */
const BYTES_PER_MOVE = 4_096;
/**
 * Quoting at most doubles JSON text. Control characters grow sixfold, and would push the wait's other fields out of the part
 * of its record that is parsed.
 */
const QUOTED_CAUSE_BYTES_MAX = 2 * ERROR_CAUSE_BYTES_MAX + 2;
const EMPTY = Buffer.alloc(0);

/** What the resolver needs from the dispatcher. */
export interface JobMover {
  resume(draft: RevisionDraft, queue: QueueIndex, job: SuspendedJob): void;
  /** Deletes the job with all its keys. */
  deleteJob(draft: RevisionDraft, queue: QueueIndex, id: string): void;
}

type Ending = Omit<WaitEnd, 'endMs' | 'sequence'>;

export class WaitResolver {
  constructor(
    private readonly links: ChildLinks,
    private readonly mover: JobMover,
  ) {}

  /**
   * Does the queue's next item of work, among the waits that are due at or before `dueMs`. Returns its cost in job
   * moves, or 0 if there is no work.
   */
  step(draft: RevisionDraft, queue: QueueIndex, dueMs: number, wallMs: number): number {
    const { abandoned, orphans, due } = queue.waits;
    if (abandoned.first !== undefined) return this.discardWait(draft, queue, abandoned.first);
    if (orphans.first !== undefined) return this.cancelOrphan(draft, queue, orphans.first, wallMs);
    const next = due.first;
    if (next === undefined || next.dueMs > dueMs) return 0;
    const eventMs = queue.waits.eventMs(next.wait.id, wallMs);
    const first = queue.rules.ordersEvents ? this.firstToEnd(queue, next.wait, eventMs) : undefined;
    return this.endWait(draft, queue, first ?? next.wait, eventMs);
  }

  /**
   * A job receives its signals in the order in which they were sent, whatever their names. A deadline precedes every later
   * signal or end of a child, even if its timer has not fired yet.
   */
  private firstToEnd({ waits }: QueueIndex, due: PendingWait, eventMs: number): PendingWait | undefined {
    if (due.child !== null) return waits.firstOverdue(due.id, eventMs);
    return due.signal === null ? undefined : waits.firstToEnd(due.id, eventMs);
  }

  /** Deletes one pending wait of a done job. If it is for a child, the child continues without a parent. */
  private discardWait(draft: RevisionDraft, queue: QueueIndex, id: string): number {
    const wait = queue.waits.firstPendingOf(id) as PendingWait;
    this.unlinkChild(draft, queue, wait);
    draft.delete(keyIn(queue, waitKey(id, wait.name)));
    return 1;
  }

  /** A child that has ended is kept, like any finished job. So is one that was retried after its parent had stopped waiting. */
  cancelOrphan(draft: RevisionDraft, queue: QueueIndex, id: string, wallMs: number): number {
    const sizeBefore = draft.size;
    if (this.links.isGivenUp(queue, id)) this.markAsCanceled(draft, queue, id, wallMs);
    if (queue.endOf(id) === undefined && queue.waits.parentOf(id) !== undefined)
      this.mover.deleteJob(draft, queue, id);
    else draft.delete(keyIn(queue, `parent/${id}`));
    return Math.max(1, draft.size - sizeBefore);
  }

  /** Rule J16: the request keeps `retryAll()` from running a child that nobody wants any longer. */
  private markAsCanceled(draft: RevisionDraft, queue: QueueIndex, id: string, wallMs: number): void {
    if (queue.waits.has({ id, name: CANCEL_REQUEST }) || queue.waits.countTowardLimit(id) >= JOB_WAITS_MAX)
      return;
    const event = { type: 'request', isFinal: true, isIdle: false, hasFailed: true } as const;
    const request = cancelRequestAfter(event, null, queue.hasHistory(id), queue.rules);
    const end = { endMs: queue.waits.eventMs(id, wallMs), sequence: nextSequence(queue, id, draft.revision) };
    if (request !== null)
      draft.put(keyIn(queue, waitKey(id, CANCEL_REQUEST)), cancelRequestValue(end, request));
  }

  endWait(draft: RevisionDraft, queue: QueueIndex, wait: PendingWait, endMs: number): number {
    const ending =
      wait.child === null
        ? this.takeSignal(draft, queue, wait)
        : this.takeChildOutcome(draft, queue, wait, wait.child.id, endMs);
    const { outcome, value } = ending;
    const end: WaitEnd = queue.rules.ordersEvents
      ? { ...ending, endMs, sequence: nextSequence(queue, wait.id, draft.revision) }
      : { outcome, value, endMs };
    draft.put(keyIn(queue, waitKey(wait.id, wait.name)), endedWaitValue(wait, end));
    const job = queue.suspended.get(wait.id);
    if (job !== undefined) this.mover.resume(draft, queue, job);
    return 1 + Math.floor((value?.length ?? 0) / BYTES_PER_MOVE);
  }

  /** A signal that was sent after the deadline loses, even if the timer has not fired yet. It is kept for a later wait. */
  takeSignal(draft: RevisionDraft, queue: QueueIndex, wait: PendingWait): Ending {
    const signal = queue.waits.signalFor(wait);
    if (signal === undefined || signal.sentMs > queue.waits.deadlineMs(wait)) return { outcome: 'timeout' };
    const key = keyIn(queue, signalKey(signal.id, signal.name, signal.number));
    const value = signalDataOf(draft.valueOf(key, VALUE_BYTES_MAX) ?? EMPTY);
    draft.delete(key);
    return { outcome: 'signal', value, signal };
  }

  private takeChildOutcome(
    draft: RevisionDraft,
    queue: QueueIndex,
    wait: PendingWait,
    childId: string,
    endMs: number,
  ): Ending {
    const childQueue = this.links.childQueueOf(queue, wait);
    if (childQueue === undefined) return { outcome: 'canceled' };
    const end = childQueue.endOf(childId);
    const record = end && (draft.valueOf(keyIn(childQueue, stateKeyOf(end)), VALUE_BYTES_MAX) ?? EMPTY);
    // Only a wait that a client wrote directly can have both a child and a timeout.
    const ending: Ending = end && record ? endingOf(end, record, queue.rules) : { outcome: 'timeout' };
    const { outcome } = ending;
    // Rule J15. A retry repeats a child that is done, and needs to know it only in order to take over its id.
    const isNeeded = outcome === 'failed' || (outcome === 'done' && !childQueue.isIdReusable(childId, endMs));
    const linkKey = keyIn(childQueue, `parent/${childId}`);
    if (isNeeded && queue.rules.retainsChildren && queue.waits.hasCallRecord(wait.id, PARENT_RECORD))
      draft.put(
        linkKey,
        linkValue(jobNameOf({ queue: queue.name, id: wait.id }), fromKeyString(wait.name), outcome),
      );
    else draft.delete(linkKey);
    if (end?.state !== 'failed' || !queue.rules.tracksCancelRequests) return ending;
    return { ...ending, canceledBy: childQueue.cancelerOf(childId) };
  }

  /** If the wait is for a child, that child continues without a parent. */
  unlinkChild(draft: RevisionDraft, queue: QueueIndex, wait: PendingWait): void {
    const childQueue = this.links.childQueueOf(queue, wait);
    if (childQueue !== undefined && wait.child !== null)
      draft.delete(keyIn(childQueue, `parent/${wait.child.id}`));
  }
}

/** `record` is the value of the child's key `done/ID` or `failed/ID`. */
function endingOf({ state }: DoneJob | FailedJob, record: Uint8Array, rules: QueueRules): Ending {
  // A parent must not take a result that could not be stored for the absence of one.
  const resultError = state === 'done' && rules.reportsResultErrors ? resultErrorOfDone(record) : undefined;
  if (resultError !== undefined) return { outcome: 'failed', value: Buffer.from(resultError) };
  if (state === 'done') return { outcome: 'done', value: resultOfDone(record) };
  const fields = jsonMembers(asBuffer(record).toString());
  const error = fields.get('error');
  const cause = parseRecordJson(fields.get('cause') ?? '');
  return {
    outcome: 'failed',
    value: error === undefined ? record.subarray(0, 0) : Buffer.from(error),
    cause:
      typeof cause === 'string' && Buffer.byteLength(JSON.stringify(cause)) <= QUOTED_CAUSE_BYTES_MAX
        ? cause
        : undefined,
  };
}
