/**
 * Evaluates the operations of one transaction branch (txn.ts) that add jobs. It passes those that change a job's state to
 * job-events.ts, and those for waits and signals to wait-operations.ts. Adding a job writes two keys below
 * `kvd/queue/NAME/`: `job/ID` with its data, and `ready/POSITION` with its id.
 *
 * Each queue's in-memory index (`QueueIndex`) does not see this transaction's changes. The job dispatcher runs when the
 * changes are committed, and adds their consequences to the same revision.
 *
 * A key of type `string` is a key string, which has one character per byte. `toKeyString()` makes one from text.
 */
import {
  CANCEL_REQUEST,
  DEFAULT_JOB_ID_KEEP_MS,
  type Enqueue,
  queuePrefix,
  supports,
  type TxnOperation,
  VALUE_BYTES_MAX,
  waitKey,
  type WaitTarget,
} from '@kvd/store-protocol';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import { type ChildIdentity, identityFrom } from './child-identity.js';
import {
  BranchJobs,
  type JobBranch,
  type JobContext,
  type Outcome,
  requirementFailed,
  type Target,
} from './job-branch.js';
import { groupValue, type KeyChange, queueEntryOf } from './job-changes.js';
import { JobEvents } from './job-events.js';
import { jobRecordOf } from './job-record.js';
import { isRawRequeue } from './earlier-versions/move-job.js';
import { prefixOf, toKeyString } from './queue-keys.js';
import { positionOf, type QueuePosition } from './queue-position.js';
import { recordStep } from './record-step.js';
import { WaitOperations } from './wait-operations.js';

/** The operations that name a job, or a wait of one. */
export type JobOperation = Extract<TxnOperation, { readonly queue: string } | { readonly wait: WaitTarget }>;

export const JOB_TOO_LARGE = errorResult(
  'KVD_TOO_LARGE',
  `a job's data and options take more than ${VALUE_BYTES_MAX} bytes`,
);

export class JobOperations {
  /** For each `job/ID` whose id is reused, the keys that belong to the new job. The dispatcher deletes the others. */
  replaced: Map<string, Set<string>> | undefined;
  private readonly jobs: BranchJobs;
  readonly events: JobEvents;
  private readonly waits: WaitOperations;
  /** The number of job ids generated. */
  private generatedIds = 0;

  constructor(
    private readonly branch: JobBranch,
    private readonly context: JobContext,
    /** All operations of the branch. */
    private readonly operations: readonly TxnOperation[],
  ) {
    this.jobs = new BranchJobs(branch, context);
    this.events = new JobEvents(branch, context, this.jobs);
    this.waits = new WaitOperations(branch, context, this.jobs, this);
  }

  keepForNewJob({ jobKey }: Target, key: string): void {
    this.replaced?.get(jobKey)?.add(key);
  }

  run(operation: JobOperation): Outcome {
    switch (operation.type) {
      case 'enqueue':
        return this.isSignalWithStart(operation) ? this.startForSignal(operation) : this.enqueue(operation);
      case 'cancel-job':
        return this.events.cancel(operation);
      case 'move-job':
        return this.events.move(operation);
      case 'record-step':
        return recordStep(operation, this.branch, this.jobs);
      case 'signal-job':
        return this.waits.signal(operation);
      case 'add-wait':
        return this.waits.add(operation);
      case 'call-job':
        return this.waits.call(operation);
      case 'withdraw-wait':
        return this.waits.withdraw(operation);
      case 'move-wait':
        return this.waits.move(operation);
      default:
        return this.events.apply(operation);
    }
  }

  private isSignalWithStart(enqueue: Enqueue): boolean {
    const { queue, id } = enqueue;
    if (id === '' || !this.context.queues.rules.signalsWithStart) return false;
    // Few ids belong to a job that has ended, so most branches are not searched.
    if (this.context.queues.get(toKeyString(queue))?.endOf(toKeyString(id)) === undefined) return false;
    return this.operations
      .slice(this.operations.indexOf(enqueue))
      .some((each) => each.type === 'signal-job' && each.queue === queue && each.id === id);
  }

  /**
   * Rule J20: the signal that follows must reach a job that will run. A completed job gives up the reservation that every chosen id gets
   * by default, but not one that was asked for, or that its parent needs.
   */
  private startForSignal(operation: Enqueue): Outcome {
    const target = this.jobs.targetOf(operation.queue, operation.id);
    const { id, queue } = target;
    const end = queue?.endOf(id);
    const isReplaced =
      end?.state === 'done' && end.keepMs === DEFAULT_JOB_ID_KEEP_MS && !queue?.waits.linkOf(id);
    const enqueued = this.enqueue(operation, isReplaced);
    if (enqueued.type === 'error' || enqueued.added || this.jobs.stateInBranch(target) === 'added')
      return enqueued;
    // A job that has failed keeps the signal for its retry.
    if (end?.state === 'failed' && !end.isCanceled) return enqueued;
    return requirementFailed(
      operation,
      end?.state === 'failed'
        ? 'was canceled and still holds its id, so it would never receive the signal. Drop it, or use another id'
        : 'has completed, and its keepMs or its parent still reserves its id, so it would never receive the signal. ' +
            'Drop it, use another id, or add such jobs without keepMs, so that a signal begins a new one',
    );
  }

  /** Adds a job. If its id is taken, nothing is written and the result has `added: false`. */
  enqueue(
    operation: Omit<Enqueue, 'type'>,
    replacesEndedJob = false,
    child = operation.identity === undefined ? undefined : identityFrom(operation.identity),
  ): Extract<Outcome, { type: 'enqueued' | 'error' }> {
    const { wallMs, clusterVersion, queues } = this.context;
    const id = operation.id === '' ? this.generateJobId(operation.queue, child) : operation.id;
    const target = this.jobs.targetOf(operation.queue, id);
    const { jobKey, prefix } = target;
    // The queue's in-memory index knows whether a finished job still reserves the id.
    const queue = supports(clusterVersion, 'jobs') ? target.queue : undefined;
    const isReplaced =
      replacesEndedJob && queue?.endOf(target.id) !== undefined && !this.jobs.inBranch(target).isMoved;
    const isIdReusable =
      queue !== undefined &&
      (isReplaced || (queue.isIdReusable(target.id, wallMs) && !queues.links.isAwaited(queue, target.id)));
    const stateInBranch = this.jobs.stateInBranch(target);
    const added =
      stateInBranch === 'unchanged'
        ? isIdReusable || !this.branch.exists(jobKey)
        : stateInBranch === 'finished';
    const result = { type: 'enqueued', id, added } as const;
    if (!added) return result;

    const record = jobRecordOf(operation, supports(clusterVersion, 'jobs') ? wallMs : null, child?.keySeed);
    if (operation.group !== undefined && record.length > VALUE_BYTES_MAX) return JOB_TOO_LARGE;
    const entry = operation.group
      ? this.groupEntry(operation, operation.group, target)
      : this.queueEntry(operation, target);
    if ('type' in entry) return entry;
    // The branch may have finished a job with the same id. Both steps together count as one change to its key.
    this.branch.undo(jobKey);
    const failure = this.branch.putOrDelete(jobKey, record) ?? this.writeEntry(target, entry);
    if (failure !== null) return failure;

    // An earlier job with this id may have left keys. The job dispatcher deletes them, as told by `replaced`.
    if (!queues.rules.dispatcherReplacesJobs) {
      const retained = isIdReusable ? queue.keysOf(target.id) : [];
      return (
        this.jobs.write(
          target,
          retained.map((key) => [key, null]),
        ) ?? result
      );
    }
    const job = this.jobs.inBranch(target);
    job.state = 'added';
    job.isSuccessor = stateInBranch === 'finished' && queues.rules.keepsUnreadSignals;
    if (queue?.hasKeysOf(target.id) === true) {
      const kept = new Set([prefix + entry[0]]);
      // A child that finishes by adding its own successor passes its parent on to it.
      if (stateInBranch === 'finished') kept.add(`${prefix}parent/${target.id}`);
      // A signal or a request to cancel is addressed to the id, so it applies to the successor too.
      if (job.isSuccessor) {
        for (const key of [...queue.waits.signalKeysOf(target.id), waitKey(target.id, CANCEL_REQUEST)])
          kept.add(prefix + key);
        for (const key of job.signals) kept.add(key);
      }
      if (this.isRawRequeue(target))
        kept.add(`${prefix}tries/${target.id}`).add(`${prefix}notes/${target.id}`);
      this.replaced ??= new Map();
      this.replaced.set(jobKey, kept);
    }
    return result;
  }

  private writeEntry(target: Target, [key, value]: KeyChange): ErrorResult | null {
    // A key under `ready/` was chosen because it does not exist.
    if (key.startsWith('ready/')) return this.branch.create(target.prefix + key, value as Uint8Array);
    return this.jobs.write(target, [[key, value]]);
  }

  private isRawRequeue(target: Target): boolean {
    const isDeleted = (kind: string): boolean => {
      const key = `${target.prefix}${kind}/${target.id}`;
      return this.branch.isStored(key) && !this.branch.exists(key);
    };
    return !this.jobs.inBranch(target).isMoved && isRawRequeue(isDeleted);
  }

  /** The key `ready/POSITION` of a new job, or `later/TIME-POSITION` if it is delayed. */
  private queueEntry(
    operation: Omit<Enqueue, 'type'>,
    { id, prefix, queue }: Target,
  ): KeyChange | ErrorResult {
    const dueMs = dueMsOf(operation, this.context.wallMs);
    const positionAt = (sequence: number): QueuePosition => positionOf(sequence, operation.terms?.priority);
    const isInIndex = dueMs === 0 && this.context.queues.indexesAllStateKeys;
    const isFree = (sequence: number): boolean =>
      isInIndex
        ? (queue?.isPositionFree(positionAt(sequence)) ?? true)
        : !this.branch.isStored(prefix + queueEntryOf(id, positionAt(sequence), dueMs)[0]);
    const sequence = this.context.numbers.next(queuePrefix(operation.queue), isFree);
    return typeof sequence === 'number' ? queueEntryOf(id, positionAt(sequence), dueMs) : sequence;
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
    const position = positionOf(sequence, operation.terms?.priority);
    const dueMs = dueMsOf(operation, this.context.wallMs);
    return [`group/${id}`, groupValue({ group: toKeyString(group), position, dueMs, readyPosition: null })];
  }

  /**
   * Generates an unused job id, in a form that a client would not choose (as it might choose a row number from its
   * database). The id consists of the time and the command's position in the log, with a counter appended for further
   * jobs of the same command. A child gets the id that follows from its call, if that is free.
   */
  private generateJobId(queue: string, child: ChildIdentity | undefined): string {
    const isFree = (id: string): boolean => !this.branch.exists(`${prefixOf(toKeyString(queue))}job/${id}`);
    if (child !== undefined && isFree(child.id)) return child.id;
    const { clusterVersion, position, wallMs } = this.context;
    const baseId = supports(clusterVersion, 'jobs')
      ? `auto-${wallMs.toString(36)}-${position.toString(36)}`
      : `${position}`;
    for (;;) {
      this.generatedIds += 1;
      const id = this.generatedIds === 1 ? baseId : `${baseId}.${this.generatedIds}`;
      if (isFree(id)) return id;
    }
  }
}

/** When a new job may start: the later of the end of its delay and its requested start time, or 0 for at once. */
function dueMsOf({ delayMs, terms: options }: Omit<Enqueue, 'type'>, wallMs: number): number {
  const delayEndMs = delayMs === 0 ? 0 : Math.min(wallMs + delayMs, Number.MAX_SAFE_INTEGER);
  const startMs = options?.startMs ?? 0;
  return Math.max(delayEndMs, startMs > wallMs ? startMs : 0);
}
