/** Evaluates the operations of one transaction branch that send a signal, and that add, withdraw or move a wait (WORKFLOWS.md). */
import {
  type AddWait,
  type CallJob,
  type Enqueue,
  firstNumberOf,
  GENERATION_RECORD,
  JOB_SIGNALS_MAX,
  JOB_WAITS_MAX,
  linkValue,
  type MoveWait,
  reopenedWaitValue,
  SIGNAL_NUMBER_LIMIT,
  type SignalJob,
  signalKey,
  VALUE_BYTES_MAX,
  waitKey,
  type WaitTarget,
  waitWithoutValue,
  type WithdrawWait,
} from '@kvd/store-protocol';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import {
  type BranchJobs,
  type JobBranch,
  type JobContext,
  type Outcome,
  type Target,
  TOO_MANY_WAITS,
} from './job-branch.js';
import { cancelRequestAfter } from './cancel-request.js';
import { type ChildIdentity, childIdentityOf, nextGenerationValue } from './child-identity.js';
import type { KeyChange } from './job-changes.js';
import type { JobEvents } from './job-events.js';
import { hasData } from './job-record.js';
import type { QueueIndex } from './queue-index.js';
import { fromKeyString, toKeyString } from './queue-keys.js';
import { asNonNegativeInteger } from './records.js';
import {
  type EndedWait,
  isSignalNumber,
  jobNameOf,
  type JobRef,
  type ParentLink,
  parseWithdrawnWait,
  pendingWaitValue,
  signalValue,
  timesIn,
  withdrawnWaitValue,
  movedWaitValue,
} from './wait-records.js';
import { nextSequence } from './wait-sequence.js';

/** What these operations need from those that add jobs. */
export interface JobAdder {
  readonly events: JobEvents;
  enqueue(
    operation: Omit<Enqueue, 'type'>,
    replacesEndedJob?: boolean,
    child?: ChildIdentity,
  ): Extract<Outcome, { type: 'enqueued' | 'error' }>;
  /** If the branch has reused the job's id, marks the key as one of the new job. */
  keepForNewJob(target: Target, key: string): void;
}

const TOO_MANY_SIGNALS = errorResult(
  'KVD_TOO_LARGE',
  `the job already has ${JOB_SIGNALS_MAX} signals that it has not received`,
);
const GROUP_DEADLOCK = errorResult(
  'KVD_BAD_REQUEST',
  'a child in the queue and group of one of its ancestors would wait for that ancestor forever; use another group or queue',
);
const ADDED = { type: 'wait-added', added: true } as const;
const NOT_MOVED = { type: 'wait-moved', moved: false } as const;
/** Bounds the search for a deadlock. Links that a client wrote directly can form a cycle. */
const ANCESTORS_MAX = 256;
const VALUE_FIELD = ',"value":';

export class WaitOperations {
  /** The last number given to a signal, by its key with the number 0. */
  private signalNumbers: Map<string, number> | undefined;
  /** A small operation can copy a large record, so this bounds the work of a transaction. */
  private movedBytes = 0;

  constructor(
    private readonly branch: JobBranch,
    private readonly context: JobContext,
    private readonly jobs: BranchJobs,
    private readonly adder: JobAdder,
  ) {}

  signal(operation: SignalJob): Outcome {
    const target = this.jobs.targetOf(operation.queue, operation.id);
    if (!this.jobs.isUnfinished(target)) return { type: 'job-signaled', signaled: false };
    if (this.jobs.signalCount(target) >= JOB_SIGNALS_MAX) return TOO_MANY_SIGNALS;
    const key = this.newSignalKey(target, toKeyString(operation.name));
    return (
      this.putSignal(target, key, signalValue(this.jobs.eventMs(target), operation.data)) ?? {
        type: 'job-signaled',
        signaled: true,
      }
    );
  }

  /** From capability `event-history` on, the numbers also order a job's signals of different names. */
  private newSignalKey(target: Target, name: string): string {
    const { id, prefix, queue } = target;
    const counterKey = prefix + signalKey(id, name, 0);
    this.signalNumbers ??= new Map();
    const last = this.signalNumbers.get(counterKey) ?? queue?.waits.lastSignalNumber({ id, name }) ?? 0;
    const lowest = this.context.queues.rules.ordersEvents
      ? firstNumberOf(this.branch.revision) + this.jobs.inBranch(target).signals.length
      : 0;
    const number = Math.max(last + 1, lowest);
    this.signalNumbers.set(counterKey, number);
    return prefix + signalKey(id, name, number);
  }

  private putSignal(target: Target, key: string, value: Uint8Array): ErrorResult | null {
    this.jobs.inBranch(target).signals.push(key);
    this.adder.keepForNewJob(target, key);
    return this.branch.putOrDelete(key, value);
  }

  add({ wait, signal, timeoutMs }: AddWait): Outcome {
    const target = this.jobs.targetOf(wait.queue, wait.id);
    const refusal = this.refusalOfWait(target, wait);
    if (refusal !== null) return refusal;
    const { wallMs, queues } = this.context;
    const key = waitKey(target.id, toKeyString(wait.name));
    const stored = queues.rules.withdrawsWaits ? this.jobs.storedValueOf(target.prefix + key) : null;
    const times = (stored && parseWithdrawnWait(stored)) ?? {
      sinceMs: this.jobs.eventMs(target),
      untilMs: timeoutMs === null ? null : wallMs + timeoutMs,
    };
    const value = pendingWaitValue({
      ...times,
      signal: signal === null ? null : toKeyString(signal),
      child: null,
    });
    this.jobs.inBranch(target).pendingWaits += 1;
    return this.jobs.write(target, [[key, value]]) ?? ADDED;
  }

  /** Rule J6: a child is added only together with the parent's wait for it, and a wait is added only once. */
  call(operation: CallJob): Outcome {
    const { queue, id, name } = operation.wait;
    const parent = this.jobs.targetOf(queue, id);
    const refusal = this.refusalOfWait(parent, operation.wait);
    if (refusal !== null) return refusal;
    if (this.context.queues.rules.refusesGroupDeadlocks && this.wouldDeadlock(operation))
      return GROUP_DEADLOCK;
    const former = parent.queue?.waits.getEnded({ id: parent.id, name: toKeyString(name) });
    const endedLink = former && this.context.queues.links.endedLinkOf(parent.queue as QueueIndex, former);
    // Rule J15: the id is no obstacle if this very call has added the job that holds it.
    const holdsId =
      endedLink !== undefined &&
      former?.child?.queue === toKeyString(operation.queue) &&
      former.child.id === toKeyString(operation.id);
    const enqueued =
      this.adoptChild(parent, operation, former, endedLink) ??
      this.adder.enqueue(
        operation,
        holdsId || this.isIdOnlyRetained(operation),
        this.identityOf(parent, operation),
      );
    if (enqueued.type === 'error') return enqueued;

    const child = this.jobs.targetOf(operation.queue, enqueued.id);
    const condition = {
      sinceMs: this.jobs.eventMs(parent),
      untilMs: null,
      signal: null,
      child: { queue: toKeyString(operation.queue), id: child.id },
    };
    const key = waitKey(parent.id, toKeyString(name));
    if (!enqueued.added)
      return (
        this.jobs.write(parent, [[key, this.jobs.endedWaitValue(parent, condition, 'duplicate')]]) ?? ADDED
      );
    this.jobs.inBranch(parent).pendingWaits += 1;
    this.adder.keepForNewJob(child, `${child.prefix}parent/${child.id}`);
    const link = Buffer.from(linkValue({ queue, id }, name));
    return (
      this.jobs.write(child, [[`parent/${child.id}`, link]]) ??
      this.jobs.write(parent, [[key, pendingWaitValue(condition)]]) ??
      ADDED
    );
  }

  private identityOf({ id, prefix, jobKey }: Target, { wait }: CallJob): ChildIdentity | undefined {
    if (!this.context.queues.rules.derivesChildIdentity) return undefined;
    const generation = this.jobs.storedValueOf(prefix + waitKey(id, GENERATION_RECORD));
    return childIdentityOf(wait, this.jobs.storedValueOf(jobKey), generation);
  }

  /** Rule J19: the children that the job adds from now on get other keys than those that it has forgotten. */
  private beginGeneration({ id, prefix }: Target): ErrorResult | null {
    const key = prefix + waitKey(id, GENERATION_RECORD);
    if (!this.context.queues.rules.derivesChildIdentity || this.branch.hasChanged(key)) return null;
    return this.branch.putOrDelete(key, nextGenerationValue(this.jobs.storedValueOf(key)));
  }

  /**
   * If a retry has reopened this call, and its child still exists with the same data, the call continues with that child.
   * A child that has failed is retried, and keeps its steps. Returns null if a new child is needed.
   *
   * Rule J17: only a retry with `from` lets other data replace the failed child of a structured parent.
   * Why: a new child repeats the steps of the old one under new keys. Without `from`, the results that preceded the call stand.
   */
  private adoptChild(
    parent: Target,
    operation: CallJob,
    former: EndedWait | undefined,
    endedLink: ParentLink | undefined,
  ): ReturnType<JobAdder['enqueue']> | null {
    const child = former?.child;
    // The success of a call is reopened only in order to repeat it.
    if (child?.queue !== toKeyString(operation.queue) || endedLink?.outcome === 'done') return null;
    const id = fromKeyString(child.id);
    const target = this.jobs.targetOf(operation.queue, id);
    const isRetained = endedLink !== undefined;
    const isSameCall = (record: Buffer | null): boolean =>
      record !== null &&
      ((isRetained && former?.keepsChild === true) ||
        ((operation.id === '' || operation.id === id) && hasData(record, operation.data, isRetained)));
    const isSame =
      target.jobKey !== parent.jobKey &&
      !this.branch.hasChanged(target.jobKey) &&
      !this.branch.isDeletedByRange(target.jobKey) &&
      isSameCall(this.jobs.storedValueOf(target.jobKey));
    const job = target.queue?.findJob(child.id);
    if (!isSame || job === undefined || target.queue?.waits.linkOf(child.id) !== endedLink) return null;
    const adopted = { type: 'enqueued', id, added: true } as const;
    // Rule R1: the parent receives the failure of a child that a client has canceled.
    const hasFailedAgain = job.state === 'failed' && job.revision > (endedLink?.revision ?? Infinity);
    const staysCanceled = this.context.queues.rules.keepsCancelRequests
      ? target.queue?.cancelRequestOf(child.id)?.request?.isDirect
      : hasFailedAgain && target.queue?.cancelerOf(child.id) === 'client';
    if (staysCanceled) return adopted;
    const retried = this.adder.events.apply(
      { type: 'retry-job', queue: operation.queue, id, required: false },
      'call',
    );
    return retried.type === 'error' ? retried : adopted;
  }

  /** Rule J15: true if the job with the child's id would have expired, had this parent not kept it for an earlier call. */
  private isIdOnlyRetained({ wait, queue: childQueue, id }: CallJob): boolean {
    const queue = this.context.queues.get(toKeyString(childQueue));
    const link = queue?.waits.linkOf(toKeyString(id));
    if (
      link?.outcome !== 'failed' ||
      link.queue !== toKeyString(wait.queue) ||
      link.id !== toKeyString(wait.id)
    )
      return false;
    const end = queue?.endOf(toKeyString(id));
    const untilMs = end?.state === 'done' ? end.unretained?.untilMs : end?.untilMs;
    return (untilMs ?? Infinity) <= this.context.wallMs;
  }

  /** True if the child's ancestors occupy all slots of its group. */
  private wouldDeadlock({ wait, queue: childQueue, group }: CallJob): boolean {
    const { queues } = this.context;
    const queue = group === null ? undefined : queues.get(toKeyString(childQueue));
    if (group === null || queue === undefined) return false;
    let freeSlots = queue.concurrency.perGroup;
    let job: JobRef | undefined = { queue: toKeyString(wait.queue), id: toKeyString(wait.id) };
    for (let count = 0; job !== undefined && count < ANCESTORS_MAX; count += 1) {
      const isMember =
        job.queue === queue.name && queue.groups.memberOf(job.id)?.group === toKeyString(group);
      if (isMember && queue.endOf(job.id) === undefined) freeSlots -= 1;
      job = queues.get(job.queue)?.waits.parentOf(job.id);
    }
    return freeSlots <= 0;
  }

  /** Returns null if the job may add this wait, and otherwise the outcome of the operation. */
  refusalOfWait(target: Target, { claim, name: text }: WaitTarget): Outcome | null {
    const { id, prefix, queue } = target;
    const { withdrawsWaits } = this.context.queues.rules;
    const item = { id, name: toKeyString(text) };
    const key = prefix + waitKey(id, item.name);
    const isReopened = withdrawsWaits && queue?.waits.getEnded(item)?.isReopened === true;
    if (
      !this.jobs.isHeld(target, claim) ||
      queue === undefined ||
      (queue.waits.has(item) && !isReopened) ||
      this.branch.hasChanged(key)
    )
      return { type: 'wait-added', added: false };
    const { pendingWaits, endedWaits } = this.jobs.inBranch(target);
    const isFull = queue.waits.countTowardLimit(id) + pendingWaits + endedWaits >= JOB_WAITS_MAX;
    return isFull && !(withdrawsWaits && this.branch.isStored(key)) ? TOO_MANY_WAITS : null;
  }

  /** Rule H3: withdrawing a wait gives back the signal that it has received, in that signal's former place. */
  withdraw({ wait, signal, reopens }: WithdrawWait): Outcome {
    const target = this.jobs.targetOf(wait.queue, wait.id);
    const item = { id: target.id, name: toKeyString(wait.name) };
    const key = waitKey(item.id, item.name);
    const isFailed = wait.claim === 0 && this.jobs.indexedJob(target)?.state === 'failed';
    const mayChange =
      (isFailed || this.jobs.isHeld(target, wait.claim)) && !this.branch.hasChanged(target.prefix + key);
    const ended = target.queue?.waits.getEnded(item);
    const indexed = ended ?? target.queue?.waits.getPending(item);
    if (!mayChange || indexed === undefined) return { type: 'wait-withdrawn', withdrawn: false };
    const record = this.jobs.storedValueOf(target.prefix + key) as Buffer;
    const fields = waitWithoutValue(record);
    const isChild =
      indexed.child !== null || Boolean(ended?.childOutcome) || fields['outcome'] === 'duplicate';
    const { links, rules } = this.context.queues;
    const request = isFailed ? null : (ended?.request ?? null);
    const isRequestInForce = cancelRequestAfter({ type: 'reopen' }, request, true, rules) !== null;
    if ((isChild && !reopens) || isRequestInForce) return { type: 'wait-withdrawn', withdrawn: false };

    if (ended === undefined) this.jobs.inBranch(target).withdrawnWaits += 1;
    const times = reopens ? null : timesIn(fields);
    let change: KeyChange = [key, times && withdrawnWaitValue(times)];
    const link = ended && links.endedLinkOf(target.queue as QueueIndex, ended);
    // Rule J17: `from` is carried out while the job is failed, and any other retry by its next worker, which does not undo a `from`.
    const isByFrom = isFailed || (ended?.isReopened === true && !ended.keepsChild);
    const keepsChild = link?.outcome === 'failed' && !isByFrom;
    if (ended?.child && (ended.childOutcome === 'failed' || link))
      change = [
        key,
        Buffer.from(reopenedWaitValue(jobNameOf(ended.child), this.jobs.eventMs(target), keepsChild)),
      ];
    const hasSignal = signal !== null && ended !== undefined && fields['outcome'] === 'signal';
    const mayReplaceChild = isChild && !keepsChild && (isFailed || fields['outcome'] === 'failed');
    return (
      this.jobs.write(target, [change]) ??
      (mayReplaceChild ? this.beginGeneration(target) : null) ??
      (hasSignal ? this.giveBack(target, toKeyString(signal), record, fields) : null) ?? {
        type: 'wait-withdrawn',
        withdrawn: true,
      }
    );
  }

  /** Rule H6: the outcome and the times stay the same. The worker decides whether anything depends on the former place. */
  move({ wait, before }: MoveWait): Outcome {
    const target = this.jobs.targetOf(wait.queue, wait.id);
    const item = { id: target.id, name: toKeyString(wait.name) };
    const key = waitKey(item.id, item.name);
    const ended = target.queue?.waits.getEnded(item);
    const mayChange = this.jobs.isHeld(target, wait.claim) && !this.branch.hasChanged(target.prefix + key);
    if (!mayChange || ended === undefined || this.movedBytes >= VALUE_BYTES_MAX) return NOT_MOVED;
    const record = this.jobs.storedValueOf(target.prefix + key) as Buffer;
    this.movedBytes += record.length;
    const job = this.jobs.inBranch(target);
    const sequence = nextSequence(target.queue, target.id, this.branch.revision, job.endedWaits);
    const value = movedWaitValue(ended, record, { sequence, before }, this.branch.revision);
    if (value === null || this.branch.isDeletedByRange(target.prefix + key)) return NOT_MOVED;
    job.endedWaits += 1;
    return this.jobs.write(target, [[key, value]]) ?? { type: 'wait-moved', moved: true };
  }

  /** `record` is that of the wait that has received the signal, and `fields` are its fields without the value. */
  private giveBack(
    target: Target,
    name: string,
    record: Buffer,
    fields: Readonly<Record<string, unknown>>,
  ): ErrorResult | null {
    const start = record.indexOf(VALUE_FIELD);
    const data = start < 0 ? Buffer.from('null') : record.subarray(start + VALUE_FIELD.length, -1);
    const sentMs = asNonNegativeInteger(fields['sentMs'] ?? fields['endMs']) ?? 0;
    const number = asNonNegativeInteger(fields['number']) ?? SIGNAL_NUMBER_LIMIT;
    const former = isSignalNumber(number, this.context.queues.rules)
      ? target.prefix + signalKey(target.id, name, number)
      : null;
    const key = former === null || this.branch.exists(former) ? this.newSignalKey(target, name) : former;
    return this.putSignal(target, key, signalValue(sentMs, data));
  }
}
