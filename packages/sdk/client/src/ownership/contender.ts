/**
 * Acquires a lock, leadership or a semaphore permit: joins the wait queue (wait-queue.ts) and waits to be admitted,
 * that is, to become a holder (or "owner"). A contender is one such attempt. It creates a key under the resource's
 * prefix, attached to its own lease; the queue is those keys in order of creation. Each contender watches only the key
 * of the contender that blocks it, so a release wakes only the next in line.
 *
 * An uncontended acquisition takes one round trip. The transaction that creates the key is sent together with the grant
 * of the lease (pending-lease.ts), and reports whether the queue was empty.
 *
 * Rule: a contender is admitted without reading the queue only if the transaction that created its key found no key
 *   under the prefix. Its fencing token is the revision of that transaction.
 * Why it is safe: the range is compared and the key is created in one step of the state machine, so the contender is
 *   the head of the queue, which is always admitted (wait-queue.ts). Both branches write the same keys,
 *   so nobody overtakes a waiter. The compare needs the
 *   permission to read the prefix, as reading the queue does. A retry after a lost response gets the stored result,
 *   which may be old: the lease is therefore checked, and the key is watched from the revision that created it.
 */
import {
  checkOptions,
  errorMessage,
  ERRORS,
  KvdError,
  type RangeCompare,
  TIMEOUT_MS_MAX,
  withCause,
} from '@kvd/store-protocol';
import { type Bytes, toBytes, toRange } from '../bytes.js';
import { badRequest } from '../checks.js';
import { onAbort } from '../abort.js';
import type { Entry } from '../entry.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import { PendingLease } from '../pending-lease.js';
import { op, type TxnResult } from '../txn.js';
import { isClientUnusable, Ownership } from './ownership.js';
import type { ClientContext } from '../client-context.js';
import { AcquireDeadline } from './acquire-deadline.js';
import { hasOwner, keyOf, sharedMarkerOf, blockerOf, queueOf } from './wait-queue.js';
import type { SemaphoreWaiters } from './semaphore-waiters.js';

/** The lock, election or semaphore to acquire. */
export interface AcquireTarget {
  /** The prefix of the contenders' keys. */
  readonly prefix: string;
  /** Its description in error messages. */
  readonly description: string;
  /**
   * The capacity: how many concurrent holders this contender allows. It is 1 for an exclusive lock or an election, n
   * for a semaphore, and Infinity for a shared lock.
   */
  readonly capacity: number;
  /**
   * A semaphore's contender may be admitted when any holder leaves, so it waits on this shared watch of the whole
   * queue. Absent for a lock or an election.
   */
  readonly semaphoreWaiters?: SemaphoreWaiters;
  /** True if it is released when the client is closed. */
  readonly isReleasedOnClose?: boolean;
}

/** Options of waiting for a lock, for leadership or for a semaphore's permit. */
export interface ContendOptions extends OperationOptions {
  /** The TTL in ms, after which an unreachable holder loses ownership. Default: 10,000. */
  readonly ttlMs?: number;
  /** How long to wait for the lock or leadership, in ms. Default: no limit. */
  readonly timeoutMs?: number;
  /** Reject with KVD_CONDITION_FALSE instead of waiting if another client is the owner. Default: false. */
  readonly tryOnce?: boolean;
  /** The author recorded in the history for the contender's key. */
  readonly principal?: string;
  /** The reason recorded in the history for the contender's key. */
  readonly reason?: string;
}

const DEFAULT_TTL_MS = 10_000;
/** Errors that mean that the position in the queue was lost. The contender can queue again. */
const POSITION_LOST_CODES: ReadonlySet<string> = new Set([
  'KVD_LOCK_LOST',
  'KVD_LEASE_NOT_FOUND',
  'KVD_SESSION_EXPIRED',
  'KVD_FENCED',
]);
/** The size limit of the value that an owner stores under its key. */
const OWNER_BYTES_MAX = 32 * 1024;

/**
 * Waits until this client is an owner. A contender that loses its position in the queue, as when the cluster was
 * unavailable for longer than ttlMs, queues again.
 */
export async function contend(
  context: ClientContext,
  target: AcquireTarget,
  value: Bytes,
  options: ContendOptions,
): Promise<Ownership> {
  const { description } = target;
  const { ttlMs = DEFAULT_TTL_MS, timeoutMs, signal, tryOnce = false, ...mutationOptions } = options;
  checkOptions(mutationOptions);
  // The value must be small. A write that is rejected because ownership was lost reads the owner's key, and the cluster
  // keeps that result in case the write is retried.
  const { length } = toBytes(value, 'value');
  if (length > OWNER_BYTES_MAX) throw tooLarge(description, length);
  if (signal?.aborted) throw withCause(new KvdError('KVD_CLOSED', `${description}: aborted`), signal.reason);
  if (timeoutMs !== undefined && !(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX))
    throw badRequest(`timeoutMs: ${timeoutMs} is not a number of ms from 1 to ${TIMEOUT_MS_MAX}`);
  context.closedSignal.throwIfAborted();
  const deadline = new AcquireDeadline(description, timeoutMs, context.closedSignal, signal);
  try {
    for (;;) {
      try {
        return await enqueueAndWait(context, target, value, { ...mutationOptions, ttlMs, tryOnce }, deadline);
      } catch (error) {
        if (deadline.signal.aborted) throw deadline.signal.reason;
        if (!isRetryable(error)) throw error;
        // With a timeout, every attempt is retried until then. Without one, the retries could last forever, which is
        // acceptable only for a contender that wants to wait and has reached the cluster at least once. (`hasLease` is
        // set once any attempt has been granted a lease, the first step of joining the queue.)
        const mayRetryForever = !tryOnce && deadline.hasLease;
        if (timeoutMs === undefined && !mayRetryForever) throw error;
      }
      await deadline.pause();
    }
  } finally {
    deadline.end();
  }
}

/** Joins the queue once and waits until it is admitted. */
async function enqueueAndWait(
  context: ClientContext,
  target: AcquireTarget,
  value: Bytes,
  { ttlMs, ...options }: MutationOptions & { readonly ttlMs: number; readonly tryOnce: boolean },
  deadline: AcquireDeadline,
): Promise<Ownership> {
  const { description } = target;
  // Fires when the lease is lost, or the client is about to close.
  const interrupted = new AbortController();
  const cancelSignal = AbortSignal.any([deadline.signal, interrupted.signal]);
  const pending = new PendingLease(context.leases, { ttlMs, signal: cancelSignal });
  pending.granted.then(
    ({ signal }) => {
      deadline.hasLease = true;
      onAbort(signal, () => interrupted.abort(signal.reason));
    },
    () => undefined,
  );
  let ownership: Ownership | null = null;
  let unregister = (): void => undefined;
  // Closing the client releases the ownership, or gives up the lease if the contender is still waiting.
  const releaseOnClose = (): Promise<void> => {
    if (ownership !== null) return ownership.releaseOnClose();
    interrupted.abort(new KvdError('KVD_CLOSED', 'the client was closed'));
    return pending.abandon();
  };
  try {
    if (target.isReleasedOnClose) unregister = context.resources.add(releaseOnClose);
    ownership = await new Contender(context, target, pending, cancelSignal).waitUntilAdmitted(value, options);
    ownership.onEnd(unregister);
    return ownership;
  } catch (error) {
    unregister();
    if (pending.lease?.signal.aborted) {
      const { reason } = pending.lease.signal;
      // The contender's key may still exist in the cluster and block the next contender, so revoke the lease anyway.
      void pending.abandon(Math.min(ttlMs, TIMEOUT_MS_MAX));
      throw isClientUnusable(reason)
        ? reason
        : withCause(new KvdError('KVD_LOCK_LOST', `${description}: ${errorMessage(reason)}`), reason);
    }
    const abandoned = pending.abandon();
    // A cluster that has not answered the grant is not waited for again.
    if (pending.lease !== null) await abandoned;
    throw error;
  }
}

/** True if another attempt can succeed after this error. */
function isRetryable(error: unknown): boolean {
  return error instanceof KvdError && (ERRORS[error.code].retry || POSITION_LOST_CODES.has(error.code));
}

function tooLarge(what: string, bytes: number): KvdError {
  const message = `${what}: a value of ${bytes} bytes exceeds the limit of ${OWNER_BYTES_MAX}`;
  return new KvdError('KVD_TOO_LARGE', message);
}

class Contender {
  constructor(
    private readonly context: ClientContext,
    private readonly target: AcquireTarget,
    private readonly pendingLease: PendingLease,
    /** Fires when there is no point in waiting any longer. */
    private readonly cancelSignal: AbortSignal,
  ) {}

  async waitUntilAdmitted(
    value: Bytes,
    { tryOnce = false, ...options }: MutationOptions & { tryOnce?: boolean },
  ): Promise<Ownership> {
    const { prefix, description, capacity } = this.target;
    const { wasEmpty, revision: joinRevision } = await this.joinQueue(value, options);
    const lease = await this.pendingLease.granted;
    const key = keyOf(prefix, lease.id, capacity);
    const { token, revision } = wasEmpty
      ? { token: joinRevision, revision: joinRevision }
      : await this.waitInQueue(key, tryOnce);
    // The lease may have expired while this process was suspended, or while a response was delayed.
    lease.checkExpiry();
    this.cancelSignal.throwIfAborted();
    const ownership = new Ownership(this.context, description, key, token, lease);
    ownership.watchKey(revision);
    return ownership;
  }

  /** Creates the contender's key. `wasEmpty` is true only if the queue is known to have had no other key. */
  private async joinQueue(
    value: Bytes,
    options: MutationOptions,
  ): Promise<{ readonly wasEmpty: boolean; readonly revision: number }> {
    const { prefix, capacity } = this.target;
    const join = (ranges: readonly RangeCompare[]): Promise<TxnResult> =>
      this.pendingLease.write(async (lease) => {
        const key = keyOf(prefix, lease, capacity);
        const puts = [op.put(key, value, { lease })];
        // A contender for a shared lock writes a second key that marks it as shared.
        const sharedMarker = sharedMarkerOf(key, capacity);
        if (sharedMarker !== undefined) puts.push(op.put(sharedMarker, '', { lease }));
        const txn = { compares: [], ranges, success: puts, failure: puts };
        return this.context.writes.transact(txn, { ...options, signal: this.cancelSignal });
      });
    const isEmpty = { ...toRange({ prefix }), target: 'count', comparison: '=', number: 0 } as const;
    try {
      const { succeeded, revision } = await join([isEmpty]);
      return { wasEmpty: succeeded, revision };
    } catch (error) {
      // The queue is too long to be compared.
      if (!(error instanceof KvdError && error.code === 'KVD_TOO_LARGE')) throw error;
      return { wasEmpty: false, revision: (await join([])).revision };
    }
  }

  /** Waits until `key` is admitted. Returns its fencing token, and the revision at which it was seen to be admitted. */
  private async waitInQueue(
    key: string,
    tryOnce: boolean,
  ): Promise<{ readonly token: number; readonly revision: number }> {
    const { cancelSignal } = this;
    const { prefix, description, semaphoreWaiters } = this.target;
    for (;;) {
      const listing = await this.readQueue().catch(ignoreCompactedError);
      // A compaction interrupted the read, so repeat it.
      if (listing.revision === NOTHING_READ.revision) continue;
      const { entries, revision } = listing;
      // A semaphore ignores keys that were restored without a lease, because nobody would ever release them.
      const queue = queueOf(semaphoreWaiters === undefined ? entries : entries.filter(hasOwner), prefix);
      const position = queue.findIndex((each) => each.key === key);
      const ownEntry = queue[position];
      if (ownEntry === undefined)
        throw new KvdError('KVD_LOCK_LOST', `${description}: the position in the wait queue was lost`);
      // What this contender waits for: nothing, any holder of a semaphore, or the deletion of one key before its own.
      const blocker = blockerOf(queue, position);
      if (blocker.type === 'none') return { token: ownEntry.createRevision, revision };
      if (tryOnce) throw new KvdError('KVD_CONDITION_FALSE', `${description} is held by another client`);
      if (blocker.type === 'any-holder') await semaphoreWaiters?.wait(prefix, key, revision, cancelSignal);
      else await this.waitForDeletion(blocker.key, revision);
    }
  }

  private readQueue(): Promise<{ entries: Entry[]; revision: number }> {
    return this.context.reads.all({
      prefix: this.target.prefix,
      keysOnly: true,
      consistency: 'linearizable',
      // In effect no timeout: only `cancelSignal` ends the read.
      timeoutMs: TIMEOUT_MS_MAX,
      signal: this.cancelSignal,
    });
  }

  private async waitForDeletion(key: string, revision: number): Promise<void> {
    const watch = this.context.watch({ key, fromRevision: revision + 1, signal: this.cancelSignal });
    try {
      for await (const event of watch) if (event.type === 'delete') return;
    } catch (error) {
      // The events of the blocking key have been compacted: read the queue again.
      ignoreCompactedError(error);
    }
  }
}

/** Stands in for the result of a read that a compaction interrupted. */
const NOTHING_READ: { readonly entries: Entry[]; readonly revision: number } = { entries: [], revision: 0 };

/**
 * The error handler for a read that can be repeated if its revision was compacted in the meantime.
 * @throws unknown Any other error
 */
function ignoreCompactedError(error: unknown): typeof NOTHING_READ {
  if (error instanceof KvdError && error.code === 'KVD_COMPACTED') return NOTHING_READ;
  throw error;
}
