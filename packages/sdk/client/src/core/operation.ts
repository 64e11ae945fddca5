/**
 * One client operation, from the call until its promise settles: the request (`task`), its deadline, and the state of
 * its attempts. An attempt is one transmission of the request to a replica; sender.ts makes the attempts. A write that
 * must not be applied twice gets a sequence number in the client's session, by which the cluster recognizes a retry.
 *
 * This file also decides which outcome may be reported when the operation fails. 'not-done' (definitely not applied) is
 * allowed only if no attempt can have been applied, or can still be. Otherwise the outcome is 'unknown'
 * (indeterminate), whatever later attempts return.
 */
import {
  copyBytes,
  encodeCommand,
  type ErrorCode,
  ERRORS,
  KvdError,
  operationId,
  type Origin,
  type Outcome,
  outcomeOf,
  type ReadBounds,
  type Request,
  type Response,
  withCause,
  withOrigin,
} from '@kvd/store-protocol';
import type { RevisionFloor } from './revision-floor.js';
import type { SequenceNumber } from './session.js';
import type { IdempotentTask, ReadTask, SequencedTask, Task } from './task.js';

/**
 * A replica is given a shorter timeout than the client has left, so that its response arrives in time. This margin is a
 * fraction of the remaining time, within the bounds below.
 */
const RESPONSE_MARGIN_FRACTION = 0.1;
/**
 * The minimum time reserved for the response, because a replica checks its deadlines only every 100 ms. Never more than
 * half of the remaining time.
 */
const RESPONSE_MARGIN_MS_MIN = 250;
const RESPONSE_MARGIN_MS_MAX = 500;
/** Bytes that an operation counts for, besides its key and value. */
const OVERHEAD_BYTES = 128;

export class Operation {
  /** The id of its requests, the same on every connection; 0 while the operation still waits in the client's queue. */
  requestId = 0;
  /** Its sequence number in the session, or null if it has none (yet). */
  sequenceNumber: SequenceNumber | null = null;
  /** Number of attempts that were sent, and neither answered nor lost. */
  outstanding = 0;
  /** An attempt was lost or returned 'unknown', so it may have been applied. */
  uncertain = false;
  /** True once succeed() or fail() has been called. */
  settled = false;
  /** When to retry the operation; 0 if no retry is scheduled. */
  retryAtMs = 0;
  /** The number of retries after a rejection. It determines the backoff. */
  refusals = 0;
  lastError: KvdError | null = null;
  /** Called once, after the operation has settled. */
  onSettled: (() => void) | null = null;
  /** The size that counts toward the client's limits in bytes. */
  readonly bytes: number;
  /** True if the operation gets a sequence number in the session, because it must not be applied twice. */
  readonly isMutation: boolean;
  /** Set once the operation's outcome is being queried from the cluster. */
  isResolvingOutcome = false;
  /** The bounds of a stale read, or null if it has none or has become linearizable. */
  private bounds: ReadBounds | null = null;
  /** The encoded command that every attempt sends, unless the operation is a read. */
  private command: Uint8Array | null = null;

  constructor(
    public task: Task,
    readonly timeoutMs: number,
    readonly deadlineMs: number,
    private readonly onResponse: (response: Response) => void,
    private readonly onError: (error: KvdError) => void,
  ) {
    this.bytes = OVERHEAD_BYTES + payloadBytes(task);
    // Exactly the SequencedTask variants have a `note` field, even if it is null.
    this.isMutation = 'note' in task;
  }

  get startedMs(): number {
    return this.deadlineMs - this.timeoutMs;
  }

  get usesNearest(): boolean {
    return usesNearest(this.task);
  }

  /** Called when the operation begins. A read with `bounds` must not see a state below the floor. */
  applyFloor(floor: RevisionFloor): void {
    const { task } = this;
    if ('bounds' in task && task.bounds !== undefined) this.bounds = floor.boundsOf(task, task.bounds);
  }

  /** Copies the caller's buffers, which the caller may modify before they are sent. */
  copyBuffers(): void {
    const task = this.task;
    if (task.type === 'put') this.task = { ...task, key: copyBytes(task.key), value: copyBytes(task.value) };
    else if (task.type === 'delete') this.task = { ...task, key: copyBytes(task.key) };
  }

  /**
   * Builds the request for an attempt that is made now.
   * @throws KvdError KVD_TOO_LARGE: with its sequence number, the command is too large
   */
  request(nowMs: number): Request {
    const remainingMs = Math.max(1, this.deadlineMs - nowMs);
    const marginMs = Math.min(
      Math.max(remainingMs * RESPONSE_MARGIN_FRACTION, RESPONSE_MARGIN_MS_MIN),
      RESPONSE_MARGIN_MS_MAX,
      remainingMs / 2,
    );
    const timeoutMs = Math.max(1, Math.floor(remainingMs - marginMs));
    const { task } = this;
    if ('note' in task)
      return {
        type: 'mutate',
        timeoutMs,
        command: (this.command ??= encodeSequenced(task, this.sequenceNumber)),
      };
    if ('bounds' in task && 'consistency' in task) {
      const { bounds: requested, ...read } = task;
      const bounds = this.bounds ?? requested;
      return bounds === undefined ? { ...read, timeoutMs } : { ...read, timeoutMs, bounds };
    }
    if (task.type === 'get') {
      const { consistency, key, revision } = task;
      return { type: 'get', timeoutMs, consistency, key, revision };
    }
    if (isRead(task)) return { ...task, timeoutMs };
    return { type: 'mutate', timeoutMs, command: (this.command ??= encodeIdempotent(task)) };
  }

  succeed(response: Response): void {
    if (this.settled) return;
    this.settled = true;
    if (this.sequenceNumber !== null) this.sequenceNumber.state = 'known';
    this.onResponse(response);
    this.onSettled?.();
  }

  fail(error: KvdError): void {
    if (this.settled) return;
    this.settled = true;
    const { sequenceNumber } = this;
    if (sequenceNumber !== null) sequenceNumber.state = error.outcome === 'unknown' ? 'unknown' : 'known';
    if (sequenceNumber?.state === 'unknown')
      error.operationId = operationId(sequenceNumber.session, sequenceNumber.sequence);
    this.onError(error);
    this.onSettled?.();
  }

  /** True if an attempt may have been applied, or may still be. Valid until a response shows otherwise. */
  get mayBeApplied(): boolean {
    return (this.isMutation || this.task.type === 'repeatable') && (this.uncertain || this.outstanding > 0);
  }

  /** Returns the error to fail with when the last response was `error`, which may apply to only one attempt. */
  finalError(error: KvdError): KvdError {
    if (!this.mayBeApplied || error.outcome === 'unknown') return error;
    // Some errors are recorded by the state machine, and so hold for all attempts. The argument `true` tells
    // outcomeOf() that another attempt may have been applied.
    if (outcomeOf(error.code, true) === 'not-done') return error;
    const code: ErrorCode = ERRORS[error.code].retry ? 'KVD_OUTCOME_UNKNOWN' : error.code;
    return withCause(
      new KvdError(
        code,
        `an earlier attempt may have been applied; the last attempt failed with: ${error.message}`,
        'unknown',
      ),
      error,
    );
  }

  /** The time of its next retry or its deadline, whichever is earlier. */
  get nextStepMs(): number {
    return this.retryAtMs > 0 ? Math.min(this.retryAtMs, this.deadlineMs) : this.deadlineMs;
  }

  /**
   * Returns the error to fail with when the deadline has passed. `neverSentReason` is used if the operation never left
   * the client's queue.
   */
  timeoutError(neverSentReason: string): KvdError {
    const { lastError } = this;
    const afterText = `after ${this.timeoutMs} ms${lastError === null ? '' : ` (last: ${lastError.code} ${lastError.message})`}`;
    if (this.requestId === 0)
      return new KvdError('KVD_UNAVAILABLE', `never sent, timed out ${afterText}: ${neverSentReason}`);
    if (this.mayBeApplied) return new KvdError('KVD_OUTCOME_UNKNOWN', `sent, but no response ${afterText}`);
    if (lastError !== null && this.outstanding === 0) return lastError;
    if (this.isMutation || this.task.type === 'repeatable')
      return new KvdError('KVD_UNAVAILABLE', `nothing was done, timed out ${afterText}`);
    return new KvdError('KVD_TIMEOUT', `no response ${afterText}`);
  }
}

/**
 * True for a stale read that the nearest replica should serve. Long polls stay on the active link, and so do lease
 * lookups, because granting a lease creates no revision that another replica could wait for.
 */
export function usesNearest(task: Task): boolean {
  return 'bounds' in task && task.type !== 'leases' && !(task.type === 'jobs' && task.after > 0);
}

/** The errors with which the state machine has refused a command, which every replica has therefore understood. */
export const REFUSALS_BY_APPLY = new WeakSet<KvdError>();

/** The error for a response of a type that the request cannot have. */
export function unexpectedResponse(response: Response, outcome: Outcome): KvdError {
  const type = response.type === 'result' ? response.result.type : response.type;
  return new KvdError('KVD_INTERNAL', `unexpected response of type '${type}'`, outcome);
}

function payloadBytes(task: Task): number {
  if (task.type === 'put') return task.key.length + task.value.length;
  return 'command' in task ? task.command.length : 'key' in task ? task.key.length : 0;
}

const IDEMPOTENT_TASKS: ReadonlySet<Task['type']> = new Set([
  'open-session',
  'keep-alive',
  'close-session',
  'repeatable',
]);

function isRead(task: IdempotentTask | ReadTask): task is ReadTask {
  return !IDEMPOTENT_TASKS.has(task.type);
}

/** Encodes the command of a mutation that has its sequence number. */
function encodeSequenced(task: SequencedTask, origin: Origin | null): Uint8Array {
  if (origin === null) throw new Error('a mutation has no sequence number');
  let command: Uint8Array;
  // Not `...task`: copying the fields by name is faster, and every put comes through here.
  if (task.type === 'put') command = encodeCommand({ type: 'put', origin, key: task.key, value: task.value });
  else if (task.type === 'numbered') command = withOrigin(task.command, origin);
  else command = encodeCommand({ ...task, origin });
  return task.note === null ? command : encodeCommand({ type: 'noted', ...task.note, command });
}

function encodeIdempotent(task: IdempotentTask): Uint8Array {
  if (task.type === 'repeatable') return task.command;
  if (task.type !== 'keep-alive') return encodeCommand(task);
  return encodeCommand({ type: 'txn', origin: task.origin, compares: [], success: [], failure: [] });
}
