/**
 * The jobs of one transaction branch: what the branch has done to each so far. The queues' in-memory indexes do not see
 * the branch's changes, so the operations on jobs look here first.
 */
import { JOB_WAITS_MAX, type JobName, type TxnOperationResult, type WaitOutcome } from '@kvd/store-protocol';
import { asBuffer } from '@kvd/storage';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import type { SequenceAllocator } from '../journal/sequence-allocator.js';
import { type KvRecord, valueOf } from '../kv/kv-record.js';
import type { IndexedJob } from './indexed-job.js';
import type { KeyChange } from './job-changes.js';
import { isClaimOf } from './life-cycle.js';
import type { QueueIndex } from './queue-index.js';
import { prefixOf, toKeyString } from './queue-keys.js';
import type { QueueTable } from './queue-table.js';
import { endedWaitValue, type WaitCondition } from './wait-records.js';
import { nextSequence } from './wait-sequence.js';

/** The branch in which the operations run. */
export interface JobBranch {
  /** The revision that the branch's changes will get. */
  readonly revision: number;
  /** How many keys the branch has changed so far, apart from ranges. */
  readonly changeCount: number;
  /** Whether the key exists after the earlier operations of the branch. */
  exists(key: string): boolean;
  /** Whether the key existed before the transaction. */
  isStored(key: string): boolean;
  /** Whether the branch has put or deleted this single key. */
  hasChanged(key: string): boolean;
  isDeletedByRange(key: string): boolean;
  /** The key's record before the transaction, with its value. */
  storedRecordOf(key: string): KvRecord | null;
  /** Puts a key without a lease, or deletes it if the value is null. Fails if the branch has already changed it. */
  putOrDelete(key: string, value: Uint8Array | null): ErrorResult | null;
  /** Like `putOrDelete()`, for a key that is known not to be stored. */
  create(key: string, value: Uint8Array): ErrorResult | null;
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

/** An operation's result, or the error that aborts the transaction. */
export type Outcome = TxnOperationResult | ErrorResult;

/** A job that an operation names, in key strings. */
export interface Target {
  readonly id: string;
  readonly prefix: string;
  readonly jobKey: string;
  /** Undefined if the queue has no keys yet. */
  readonly queue: QueueIndex | undefined;
}

/** What the branch has done to one job. */
interface JobInBranch {
  /** `finished`: completed, so that the branch may add a successor with its id. */
  state: 'unchanged' | 'added' | 'finished';
  /** Whether the job that the branch has added inherits the signals of the one that it has completed. */
  isSuccessor: boolean;
  /** Whether an operation has moved the job to another state. */
  isMoved: boolean;
  pendingWaits: number;
  endedWaits: number;
  /** How many of the job's stored, pending waits the branch has withdrawn. */
  withdrawnWaits: number;
  /** Whether a step has given the job all its attempts again. */
  hasResetAttempts: boolean;
  /** The keys of the signals that the branch has sent or given back. */
  readonly signals: string[];
  /** The steps that the branch has recorded, each by the head of its value. */
  readonly steps: Buffer[];
}

export const TOO_MANY_WAITS = errorResult(
  'KVD_TOO_LARGE',
  `a job can have at most ${JOB_WAITS_MAX} waits and child jobs`,
);

/** Aborts a transaction in which an operation with `required` has had no effect. */
export function requirementFailed({ queue, id }: JobName, reason: string): ErrorResult {
  return errorResult('KVD_CONDITION_FALSE', `job '${id}' of queue '${queue}' ${reason}; nothing was changed`);
}

export class BranchJobs {
  /** By the key `job/ID`. */
  private readonly jobs = new Map<string, JobInBranch>();

  constructor(
    private readonly branch: JobBranch,
    private readonly context: JobContext,
  ) {}

  targetOf(queueName: string, jobId: string): Target {
    const name = toKeyString(queueName);
    const prefix = prefixOf(name);
    const id = toKeyString(jobId);
    return { id, prefix, jobKey: `${prefix}job/${id}`, queue: this.context.queues.get(name) };
  }

  /** The index still describes the job that had the id before this branch replaced it, so that job is not returned. */
  indexedJob(target: Target): IndexedJob | undefined {
    return this.stateInBranch(target) === 'added' ? undefined : target.queue?.findJob(target.id);
  }

  /** True if the job exists and is not done, after the earlier operations of this branch. */
  isUnfinished(target: Target): boolean {
    if (this.stateInBranch(target) === 'added') return true;
    const job = this.indexedJob(target);
    const isDone = job?.state === 'done' || this.branch.hasChanged(`${target.prefix}done/${target.id}`);
    return job !== undefined && !isDone && this.branch.exists(target.jobKey);
  }

  stateInBranch({ jobKey }: Target): JobInBranch['state'] {
    return this.jobs.get(jobKey)?.state ?? 'unchanged';
  }

  inBranch({ jobKey }: Target): JobInBranch {
    const job = this.jobs.get(jobKey) ?? {
      state: 'unchanged',
      isSuccessor: false,
      isMoved: false,
      pendingWaits: 0,
      endedWaits: 0,
      withdrawnWaits: 0,
      hasResetAttempts: false,
      signals: [],
      steps: [],
    };
    this.jobs.set(jobKey, job);
    return job;
  }

  /** The number of signals that the job has not received, after the earlier operations of this branch. */
  signalCount(target: Target): number {
    const job = this.jobs.get(target.jobKey);
    const stored =
      job?.state === 'added' && !job.isSuccessor ? 0 : (target.queue?.waits.signalCount(target.id) ?? 0);
    return stored + (job?.signals.length ?? 0);
  }

  /** The time of the job's signals and waits in this branch (J11). */
  eventMs({ id, queue }: Target): number {
    const { wallMs } = this.context;
    return queue?.waits.eventMs(id, wallMs) ?? wallMs;
  }

  /** Returns the record of a wait that this branch ends. */
  endedWaitValue(target: Target, condition: WaitCondition, outcome: WaitOutcome): Buffer {
    const number = this.takeSequence(target);
    const sequence = this.context.queues.rules.ordersEvents ? number : undefined;
    return endedWaitValue(condition, { outcome, endMs: this.eventMs(target), sequence });
  }

  /** Counts a wait that this branch ends, and returns its sequence. */
  takeSequence(target: Target): number {
    return nextSequence(target.queue, target.id, this.branch.revision, this.inBranch(target).endedWaits++);
  }

  /** The key's value before the transaction. */
  storedValueOf(key: string): Buffer | null {
    const record = this.branch.storedRecordOf(key);
    return record && asBuffer(valueOf(record));
  }

  write({ prefix }: Target, changes: readonly KeyChange[]): ErrorResult | null {
    for (const [key, value] of changes) {
      const failure = this.branch.putOrDelete(prefix + key, value);
      if (failure !== null) return failure;
    }
    return null;
  }

  /** True if the job is running under this claim, after the earlier operations of this branch. */
  isHeld(target: Target, claim: number): boolean {
    const job = this.indexedJob(target);
    return (
      job?.state === 'running' &&
      isClaimOf(job, claim) &&
      !this.branch.hasChanged(target.jobKey) &&
      !this.branch.hasChanged(`${target.prefix}running/${target.id}`)
    );
  }
}
