/**
 * Evaluates the operations of one transaction branch (txn.ts) that add, move, cancel and signal jobs, and that make them
 * wait. The state machine generates the keys for these (JOBS.md, "Keys"). For example, adding a job writes two keys below
 * `kvd/queue/NAME/`: `job/ID` with its data, and `ready/POSITION` with its id.
 *
 * Each queue's in-memory index (`QueueIndex`) does not see this transaction's changes. The job dispatcher runs when the
 * changes are committed, and adds their consequences to the same revision.
 *
 * A key of type `string` is a key string, which has one character per byte. `toKeyString()` makes one from text.
 */
import {
  type AddWait,
  type CallJob,
  type CancelJob,
  type Enqueue,
  JOB_SIGNALS_MAX,
  JOB_WAITS_MAX,
  jobOrder,
  jobPositionKey,
  type MoveJob,
  queuePrefix,
  type SignalJob,
  signalKey,
  type TxnOperationResult,
  VALUE_BYTES_MAX,
  waitKey,
  type WaitTarget,
  supports,
} from '@kvd/protocol';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import type { SequenceAllocator } from '../journal/sequence-allocator.js';
import { freePosition } from './free-position.js';
import type { IndexedJob, RunningJob } from './indexed-job.js';
import { changesOfMove, changesOfResume, groupValue, jobRecordOf, type KeyChange } from './job-changes.js';
import type { QueueIndex } from './queue-index.js';
import { prefixOf, toKeyString } from './queue-keys.js';
import { parsePosition, type QueuePosition } from './queue-position.js';
import type { QueueTable } from './queue-table.js';
import { endedWaitValue, pendingWaitValue, signalValue } from './wait-records.js';

/** The branch in which the operations run. */
export interface JobBranch {
  /** Whether the key exists after the earlier operations of the branch. */
  exists(key: string): boolean;
  /** Whether the key existed before the transaction. */
  isStored(key: string): boolean;
  /** Whether the branch has put or deleted this single key. */
  hasChanged(key: string): boolean;
  isDeletedByRange(key: string): boolean;
  /** Puts a key without a lease, or deletes it if the value is null. Fails if the branch has already changed it. */
  putOrDelete(key: string, value: Uint8Array | null): ErrorResult | null;
  /** Forgets the branch's change of the key, so that it may be changed again. */
  undo(key: string): void;
}

export interface JobContext {
  /** Allocates sequence numbers for journal entries and jobs. */
  readonly numbers: SequenceAllocator;
  readonly queues: QueueTable;
  /** The cluster version in effect at the log slot that is being applied. */
  readonly clusterVersion: number;
  /** The command's position in the log, for generated job ids. It is unrelated to a job's position in its queue. */
  readonly position: number;
  /** The time at which the command was proposed. */
  readonly wallMs: number;
}

export type JobOperation = Enqueue | MoveJob | CancelJob | SignalJob | AddWait | CallJob;

/** An operation's result, or the error that aborts the transaction. */
type Outcome = TxnOperationResult | ErrorResult;

/** A job that an operation names, in key strings. */
interface Target {
  readonly id: string;
  readonly prefix: string;
  readonly jobKey: string;
  /** Undefined if the queue has no keys yet. */
  readonly queue: QueueIndex | undefined;
}

/** What the branch has done to one job. */
interface JobInBranch {
  /** `finished`: completed without retaining its id. */
  state: 'unchanged' | 'added' | 'finished';
  /** Whether `move-job` has changed the job's state. */
  isMoved: boolean;
  pendingWaits: number;
  endedWaits: number;
  signals: number;
}

export const JOB_TOO_LARGE = errorResult(
  'KVD_TOO_LARGE',
  `a job's data and options take more than ${VALUE_BYTES_MAX} bytes`,
);
const TOO_MANY_WAITS = errorResult(
  'KVD_TOO_LARGE',
  `a job can have at most ${JOB_WAITS_MAX} waits and child jobs`,
);
const CANCELS_NEW_JOB = errorResult('KVD_BAD_REQUEST', 'a transaction cannot cancel a job that it has added');
const TOO_MANY_SIGNALS = errorResult(
  'KVD_TOO_LARGE',
  `the job already has ${JOB_SIGNALS_MAX} signals that it has not received`,
);

export class JobOperations {
  /** For each `job/ID` whose id is reused, the keys that belong to the new job. The dispatcher deletes the others. */
  replaced: Map<string, Set<string>> | undefined;
  /** By the key `job/ID`. */
  private readonly jobs = new Map<string, JobInBranch>();
  /** The last number given to a signal, by its key with the number 0. */
  private signalNumbers: Map<string, number> | undefined;
  /** The number of job ids generated. */
  private generatedIds = 0;

  constructor(
    private readonly branch: JobBranch,
    private readonly context: JobContext,
  ) {}

  run(operation: JobOperation): Outcome {
    switch (operation.type) {
      case 'enqueue':
        return this.enqueue(operation);
      case 'move-job':
        return this.move(operation);
      case 'cancel-job':
        return this.cancel(operation);
      case 'signal-job':
        return this.signal(operation);
      case 'add-wait':
        return this.addWait(operation);
      case 'call-job':
        return this.call(operation);
    }
  }

  /** Adds a job. If its id is taken, nothing is written and the result has `added: false`. */
  private enqueue(operation: Omit<Enqueue, 'type'>): Extract<Outcome, { type: 'enqueued' | 'error' }> {
    const { wallMs, clusterVersion, queues } = this.context;
    const id = operation.id === '' ? this.generateJobId(operation.queue) : operation.id;
    const target = this.targetOf(operation.queue, id);
    const { jobKey, prefix } = target;
    // The queue's in-memory index knows whether a finished job still reserves the id.
    const queue = supports(clusterVersion, 'jobs') ? target.queue : undefined;
    const isIdReusable =
      queue?.isIdReusable(target.id, wallMs) === true && !queues.links.isAwaited(queue, target.id);
    const stateInBranch = this.stateInBranch(target);
    const added =
      stateInBranch === 'unchanged'
        ? isIdReusable || !this.branch.exists(jobKey)
        : stateInBranch === 'finished';
    const result = { type: 'enqueued', id, added } as const;
    if (!added) return result;

    const record = jobRecordOf(operation, supports(clusterVersion, 'jobs') ? wallMs : null);
    if (operation.group !== undefined && record.length > VALUE_BYTES_MAX) return JOB_TOO_LARGE;
    const entry = operation.group
      ? this.groupEntry(operation, operation.group, target)
      : this.queueEntry(operation, id, prefix);
    if ('type' in entry) return entry;
    // The branch may have finished a job with the same id. Both steps together count as one change to its key.
    this.branch.undo(jobKey);
    const failure = this.branch.putOrDelete(jobKey, record) ?? this.write(target, [entry]);
    if (failure !== null) return failure;

    // An earlier job with this id may have left keys. In clusters without capability `strict-queues` (`isStrict` is
    // false) they are deleted here. In newer clusters the job dispatcher deletes them, as told by `replaced`.
    if (!queues.isStrict) {
      const retained = isIdReusable ? queue.keysOf(target.id) : [];
      return (
        this.write(
          target,
          retained.map((key) => [key, null]),
        ) ?? result
      );
    }
    this.inBranch(target).state = 'added';
    if (queue?.hasKeysOf(target.id) === true) {
      const kept = new Set([prefix + entry[0]]);
      // A child that finishes by adding its own successor passes its parent on to it.
      if (stateInBranch === 'finished') kept.add(`${prefix}parent/${target.id}`);
      if (this.isLegacyRequeue(target))
        kept.add(`${prefix}tries/${target.id}`).add(`${prefix}notes/${target.id}`);
      this.replaced ??= new Map();
      this.replaced.set(jobKey, kept);
    }
    return result;
  }

  /**
   * Whether the job is added again by a worker that claims jobs itself, as in clusters without capability `jobs`. Such
   * a worker requeues a job by deleting `running/ID` and `job/ID` and enqueuing the id. The job must keep its attempt
   * count and its notes, or one that always fails would be retried forever. If the job's attempt count is deleted too,
   * the worker has finished the job, and the new one is its successor.
   */
  private isLegacyRequeue(target: Target): boolean {
    const isDeleted = (kind: string): boolean => {
      const key = `${target.prefix}${kind}/${target.id}`;
      return this.branch.isStored(key) && !this.branch.exists(key);
    };
    return !this.inBranch(target).isMoved && isDeleted('running') && !isDeleted('tries');
  }

  /** The key `ready/POSITION` of a new job, or `later/TIME-POSITION` if it is delayed. */
  private queueEntry(operation: Omit<Enqueue, 'type'>, id: string, prefix: string): KeyChange | ErrorResult {
    const dueMs = dueMsOf(operation, this.context.wallMs);
    const keyOf = (sequence: number): string =>
      jobPositionKey(jobOrder(sequence, operation.terms?.priority), dueMs);
    const isFree = (sequence: number): boolean => !this.branch.isStored(prefix + keyOf(sequence));
    const sequence = this.context.numbers.next(queuePrefix(operation.queue), isFree);
    return typeof sequence === 'number' ? [keyOf(sequence), Buffer.from(id)] : sequence;
  }

  /** The key `group/ID` of a new job. Its number follows those of the group's other jobs, even if a client wrote them. */
  private groupEntry(
    operation: Omit<Enqueue, 'type'>,
    group: string,
    { id, queue }: Target,
  ): KeyChange | ErrorResult {
    const last = queue?.groups.lastSequenceOf(toKeyString(group)) ?? 0n;
    const sequence = this.context.numbers.next(queuePrefix(operation.queue), (each) => each > last);
    if (typeof sequence !== 'number') return sequence;
    const position = parsePosition(jobOrder(sequence, operation.terms?.priority)) as QueuePosition;
    const dueMs = dueMsOf(operation, this.context.wallMs);
    return [`group/${id}`, groupValue({ group: toKeyString(group), position, dueMs, readyPosition: null })];
  }

  /** Completes, fails, suspends or requeues a job. If its state does not allow the move, the result has `moved: false`. */
  private move(operation: MoveJob): Outcome {
    const { to, claim, keepMs } = operation;
    const { wallMs, numbers, queues } = this.context;
    const target = this.targetOf(operation.queue, operation.id);
    const { id, queue, prefix } = target;
    const job = this.indexedJob(target);
    // A claim identifies one dispatch of the job to a worker, which must present it. A claim of 0 means that an
    // operator moves the job.
    const mayMoveRunningJob = job?.state === 'running' && (claim === 0 || claim === job.claim);
    const isOperatorRequeue = to === 'waiting' && claim === 0;
    if (queue !== undefined && job?.state === 'suspended' && isOperatorRequeue)
      return this.endSleep(target, queue, operation);
    const mayRequeue =
      isOperatorRequeue &&
      (job?.state === 'failed' ||
        job?.state === 'delayed' ||
        (job?.state === 'blocked' && job.dueMs > wallMs));
    if (!(mayMoveRunningJob || mayRequeue) || queue === undefined) return { type: 'job-moved', moved: false };

    // The job's place in the queue order: its old one, unless another job has taken that.
    const position = freePosition(queue, job.position, numbers);
    // `freePosition()` returns a position, which has a `rank`, or an error result.
    if (!('rank' in position)) return position;
    // The count of ended attempts. The index does not reflect this branch's range deletions yet.
    const tries = this.branch.isDeletedByRange(`${prefix}tries/${id}`)
      ? 0
      : (queue.extras.get(id).tries ?? 0);
    const { isStrict } = queues;
    const resumesAtOnce =
      to === 'suspended' && job.state === 'running' && !this.maySuspend(target, queue, job);
    const changes = changesOfMove(resumesAtOnce ? { ...operation, to: 'waiting', delayMs: 0 } : operation, {
      job,
      position,
      tries,
      wallMs,
      isStrict,
      member: queue.groups.memberOf(id),
      isLinked: queue.waits.parents.has(id) || this.hasPendingWaits(target, queue),
    });
    const jobInBranch = this.inBranch(target);
    jobInBranch.isMoved = true;
    // A done job that is not retained frees its id for a later `enqueue` of this branch.
    if (isStrict && to === 'done' && keepMs === 0) jobInBranch.state = 'finished';
    return this.write(target, changes) ?? { type: 'job-moved', moved: true };
  }

  /**
   * Rule J4: a job is suspended only if a wait is pending, and none has ended since the job was dispatched.
   * Why: the worker may not have seen that end, and nothing would resume the job for it.
   */
  maySuspend(target: Target, queue: QueueIndex, { id, claim }: RunningJob): boolean {
    const hasUnseenEnd =
      (this.jobs.get(target.jobKey)?.endedWaits ?? 0) > 0 ||
      queue.waits.endedOf(id).some(({ revision }) => revision > claim);
    return !hasUnseenEnd && this.hasPendingWaits(target, queue);
  }

  private hasPendingWaits({ id, jobKey }: Target, queue: QueueIndex): boolean {
    return (this.jobs.get(jobKey)?.pendingWaits ?? 0) > 0 || queue.waits.firstPendingOf(id) !== undefined;
  }

  /**
   * Runs a suspended job now, by making its earliest sleep due. A wait for a signal or a child is left alone, because
   * ending it would change what the job does, and not only when.
   */
  private endSleep(target: Target, queue: QueueIndex, { delayMs }: MoveJob): Outcome {
    const { wallMs, numbers } = this.context;
    const { id } = target;
    const sleeps = queue.waits.pendingOf(id).filter(({ signal, child }) => signal === null && child === null);
    const [sleep] = sleeps.toSorted((a, b) => (a.untilMs ?? 0) - (b.untilMs ?? 0));
    const job = queue.suspended.get(id);
    if (sleep === undefined || job === undefined) return { type: 'job-moved', moved: false };
    const position = freePosition(queue, job.position, numbers);
    if (!('rank' in position)) return position;
    return (
      this.write(target, [
        [waitKey(id, sleep.name), endedWaitValue(sleep, 'timeout', wallMs)],
        ...changesOfResume(job, position, delayMs === 0 ? 0 : wallMs + delayMs),
      ]) ?? { type: 'job-moved', moved: true }
    );
  }

  private cancel(operation: CancelJob): Outcome {
    const target = this.targetOf(operation.queue, operation.id);
    // The job is not stored yet, so deleting its key would do nothing.
    if (this.stateInBranch(target) === 'added') return CANCELS_NEW_JOB;
    const canceled = this.isUnfinished(target);
    return (
      (canceled ? this.branch.putOrDelete(target.jobKey, null) : null) ?? { type: 'job-canceled', canceled }
    );
  }

  private signal(operation: SignalJob): Outcome {
    const target = this.targetOf(operation.queue, operation.id);
    if (!this.isUnfinished(target)) return { type: 'job-signaled', signaled: false };
    const { id, jobKey, prefix, queue } = target;
    const job = this.inBranch(target);
    job.signals += 1;
    const storedCount = job.state === 'added' ? 0 : (queue?.waits.signalCount(id) ?? 0);
    if (storedCount + job.signals > JOB_SIGNALS_MAX) return TOO_MANY_SIGNALS;

    const name = toKeyString(operation.name);
    const counterKey = prefix + signalKey(id, name, 0);
    this.signalNumbers ??= new Map();
    const number =
      (this.signalNumbers.get(counterKey) ?? queue?.waits.lastSignalNumber({ id, name }) ?? 0) + 1;
    this.signalNumbers.set(counterKey, number);
    const key = prefix + signalKey(id, name, number);
    this.replaced?.get(jobKey)?.add(key);
    return (
      this.branch.putOrDelete(key, signalValue(this.context.wallMs, operation.data)) ?? {
        type: 'job-signaled',
        signaled: true,
      }
    );
  }

  private addWait({ wait, signal, timeoutMs }: AddWait): Outcome {
    const target = this.targetOf(wait.queue, wait.id);
    const refusal = this.refusalOfWait(target, wait);
    if (refusal !== null) return refusal;
    const { wallMs } = this.context;
    const value = pendingWaitValue({
      sinceMs: wallMs,
      untilMs: timeoutMs === null ? null : wallMs + timeoutMs,
      signal: signal === null ? null : toKeyString(signal),
      child: null,
    });
    this.inBranch(target).pendingWaits += 1;
    return (
      this.write(target, [[waitKey(target.id, toKeyString(wait.name)), value]]) ?? {
        type: 'wait-added',
        added: true,
      }
    );
  }

  /** Rule J6: a child is added only together with the parent's wait for it, and a wait is added only once. */
  private call(operation: CallJob): Outcome {
    const { queue, id, name } = operation.wait;
    const parent = this.targetOf(queue, id);
    const refusal = this.refusalOfWait(parent, operation.wait);
    if (refusal !== null) return refusal;
    const enqueued = this.enqueue(operation);
    if (enqueued.type === 'error') return enqueued;

    const { wallMs } = this.context;
    const child = this.targetOf(operation.queue, enqueued.id);
    const condition = {
      sinceMs: wallMs,
      untilMs: null,
      signal: null,
      child: { queue: toKeyString(operation.queue), id: child.id },
    };
    const key = waitKey(parent.id, toKeyString(name));
    const result = { type: 'wait-added', added: true } as const;
    if (!enqueued.added) {
      this.inBranch(parent).endedWaits += 1;
      return this.write(parent, [[key, endedWaitValue(condition, 'duplicate', wallMs)]]) ?? result;
    }
    this.inBranch(parent).pendingWaits += 1;
    this.replaced?.get(child.jobKey)?.add(`${child.prefix}parent/${child.id}`);
    const link = Buffer.from(JSON.stringify({ queue, id, name }));
    return (
      this.write(child, [[`parent/${child.id}`, link]]) ??
      this.write(parent, [[key, pendingWaitValue(condition)]]) ??
      result
    );
  }

  /** Returns null if the job may add this wait, and otherwise the outcome of the operation. */
  refusalOfWait(target: Target, { claim, name: text }: WaitTarget): Outcome | null {
    const { id, prefix, jobKey, queue } = target;
    const name = toKeyString(text);
    const job = this.indexedJob(target);
    const isHeld =
      job?.state === 'running' &&
      (claim === 0 || claim === job.claim) &&
      !this.branch.hasChanged(jobKey) &&
      !this.branch.hasChanged(`${prefix}running/${id}`);
    if (
      !isHeld ||
      queue === undefined ||
      queue.waits.has({ id, name }) ||
      this.branch.hasChanged(prefix + waitKey(id, name))
    )
      return { type: 'wait-added', added: false };
    const { pendingWaits, endedWaits } = this.inBranch(target);
    return queue.waits.waitCount(id) + pendingWaits + endedWaits >= JOB_WAITS_MAX ? TOO_MANY_WAITS : null;
  }

  private targetOf(queueName: string, jobId: string): Target {
    const name = toKeyString(queueName);
    const prefix = prefixOf(name);
    const id = toKeyString(jobId);
    return { id, prefix, jobKey: `${prefix}job/${id}`, queue: this.context.queues.get(name) };
  }

  /** The index still describes the job that had the id before this branch replaced it, so that job is not returned. */
  private indexedJob(target: Target): IndexedJob | undefined {
    return this.stateInBranch(target) === 'added' ? undefined : target.queue?.findJob(target.id);
  }

  /** True if the job exists and is not done, after the earlier operations of this branch. */
  private isUnfinished(target: Target): boolean {
    if (this.stateInBranch(target) === 'added') return true;
    const job = this.indexedJob(target);
    const isDone = job?.state === 'done' || this.branch.hasChanged(`${target.prefix}done/${target.id}`);
    return job !== undefined && !isDone && this.branch.exists(target.jobKey);
  }

  private stateInBranch({ jobKey }: Target): JobInBranch['state'] {
    return this.jobs.get(jobKey)?.state ?? 'unchanged';
  }

  private inBranch({ jobKey }: Target): JobInBranch {
    const job = this.jobs.get(jobKey) ?? {
      state: 'unchanged',
      isMoved: false,
      pendingWaits: 0,
      endedWaits: 0,
      signals: 0,
    };
    this.jobs.set(jobKey, job);
    return job;
  }

  private write({ prefix }: Target, changes: readonly KeyChange[]): ErrorResult | null {
    for (const [key, value] of changes) {
      const failure = this.branch.putOrDelete(prefix + key, value);
      if (failure !== null) return failure;
    }
    return null;
  }

  /**
   * Generates an unused job id, in a form that a client would not choose (as it might choose a row number from its
   * database). The id consists of the time and the command's position in the log, with a counter appended for further
   * jobs of the same command.
   */
  private generateJobId(queue: string): string {
    const { clusterVersion, position, wallMs } = this.context;
    const baseId = supports(clusterVersion, 'jobs')
      ? `auto-${wallMs.toString(36)}-${position.toString(36)}`
      : `${position}`;
    for (;;) {
      this.generatedIds += 1;
      const id = this.generatedIds === 1 ? baseId : `${baseId}.${this.generatedIds}`;
      if (!this.branch.exists(`${prefixOf(toKeyString(queue))}job/${id}`)) return id;
    }
  }
}

/** When a new job may start: the later of the end of its delay and its requested start time, or 0 for at once. */
function dueMsOf({ delayMs, terms: options }: Omit<Enqueue, 'type'>, wallMs: number): number {
  const delayEndMs = delayMs === 0 ? 0 : Math.min(wallMs + delayMs, Number.MAX_SAFE_INTEGER);
  const startMs = options?.startMs ?? 0;
  return Math.max(delayEndMs, startMs > wallMs ? startMs : 0);
}
