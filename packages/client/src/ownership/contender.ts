/**
 * Acquires a lock, leadership or a semaphore permit: joins the wait queue (wait-queue.ts) and waits until it is admitted.
 * Each contender watches only the key of the contender that blocks it, so a release wakes only the next in line.
 */
import { checkOptions, errorMessage, ERRORS, KvdError, TIMEOUT_MS_MAX, withCause } from '@kvd/protocol';
import { type Bytes, toBytes } from '../bytes.js';
import { bad } from '../checks.js';
import { onAbort } from '../abort.js';
import type { Entry } from '../entry.js';
import type { Lease, Leases } from '../lease.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import { compare, op } from '../txn.js';
import { isFinal, abandonLease, Ownership } from './ownership.js';
import type { ClientContext } from '../client-context.js';
import { AcquireDeadline } from './acquire-deadline.js';
import { hasOwner, keyOf, markOf, blockerOf, queueOf } from './wait-queue.js';
import type { SemaphoreWaiters } from './semaphore-waiters.js';

/** The lock, election or semaphore to acquire. */
export interface AcquireTarget {
  /** The prefix of the contenders' keys. */
  readonly prefix: string;
  /** Its description in error messages. */
  readonly what: string;
  /** The capacity: how many concurrent holders this contender allows. */
  readonly room: number;
  /**
   * For a semaphore, the shared waiter lists in which to wait for any holder to leave. Absent for a lock or an
   * election.
   */
  readonly rooms?: SemaphoreWaiters;
  /** True if it is released when the client is closed. */
  readonly isGivenBack?: boolean;
}

export interface ContendOptions extends OperationOptions {
  /** The TTL in ms, after which an unreachable holder loses ownership. Default: 10,000. */
  readonly ttlMs?: number;
  /** How long to wait for the lock or leadership, in ms. Default: no limit. */
  readonly timeoutMs?: number;
  /** Reject with KVD_CONDITION_FALSE instead of waiting if another client is the owner. Default: false. */
  readonly tryOnce?: boolean;
  readonly principal?: string;
  readonly reason?: string;
}

const DEFAULT_TTL_MS = 10_000;
/** Errors that mean that the position in the queue was lost. The contender can queue again. */
const LOST_PLACE: ReadonlySet<string> = new Set([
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
  parts: ClientContext,
  place: AcquireTarget,
  value: Bytes,
  options: ContendOptions,
): Promise<Ownership> {
  const { what } = place;
  const { ttlMs = DEFAULT_TTL_MS, timeoutMs, signal, tryOnce = false, ...rest } = options;
  checkOptions(rest);
  // A rejected fenced write returns this value, and the cluster keeps that result for retries.
  const { length } = toBytes(value, 'value');
  if (length > OWNER_BYTES_MAX) throw tooLarge(what, length);
  if (signal?.aborted) throw withCause(new KvdError('KVD_CLOSED', `${what}: aborted`), signal.reason);
  if (timeoutMs !== undefined && !(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX))
    throw bad(`timeoutMs: ${timeoutMs} is not a number of ms from 1 to ${TIMEOUT_MS_MAX}`);
  parts.over.throwIfAborted();
  const deadline = new AcquireDeadline(what, timeoutMs, parts.over, signal);
  try {
    for (;;) {
      try {
        return await queueUp(parts, place, value, { ...rest, ttlMs, tryOnce }, deadline);
      } catch (error) {
        if (deadline.signal.aborted) throw deadline.signal.reason;
        if (!isRetryable(error)) throw error;
        // Without an explicit timeout, only the wait in the queue may last forever: a contender that was never in the
        // queue, or that tries only once, gets the error.
        if (timeoutMs === undefined && (tryOnce || !deadline.hasLease)) throw error;
      }
      await deadline.pause();
    }
  } finally {
    deadline.end();
  }
}

/** Joins the queue once and waits until it is admitted. */
async function queueUp(
  parts: ClientContext,
  place: AcquireTarget,
  value: Bytes,
  { ttlMs, ...options }: MutationOptions & { readonly ttlMs: number; readonly tryOnce: boolean },
  deadline: AcquireDeadline,
): Promise<Ownership> {
  const { what } = place;
  const lease = await grantUnless(parts.leases, ttlMs, deadline.signal);
  deadline.hasLease = true;
  const givenUp = AbortSignal.any([deadline.signal, lease.signal]);
  let ownership: Ownership | null = null;
  let unregister = (): void => undefined;
  try {
    if (place.isGivenBack)
      unregister = parts.belongings.add(async () => ownership?.giveBack() ?? abandonLease(lease));
    ownership = await new Contender(parts, place, lease, givenUp).waitForTurn(value, options);
    ownership.onEnd(unregister);
    return ownership;
  } catch (error) {
    unregister();
    const { aborted: isLost, reason } = lease.signal;
    if (isLost) {
      // The contender's key may still exist in the cluster and block the next contender.
      void abandonLease(lease, ttlMs);
      throw isFinal(reason)
        ? reason
        : withCause(new KvdError('KVD_LOCK_LOST', `${what}: ${errorMessage(reason)}`), reason);
    }
    await abandonLease(lease);
    throw error;
  }
}

/** True if another attempt can succeed after this error. */
function isRetryable(error: unknown): boolean {
  return error instanceof KvdError && (ERRORS[error.code].retry || LOST_PLACE.has(error.code));
}

/**
 * Grants a lease. If the contender gives up in the meantime, the grant is still awaited and then revoked, so that no
 * lease is leaked.
 */
async function grantUnless(leases: Leases, ttlMs: number, givenUp: AbortSignal): Promise<Lease> {
  const grant = leases.grant({ ttlMs, keepAlive: true });
  let removeAbortListener = (): void => undefined;
  const onGivenUp = new Promise<never>((_, reject) => {
    removeAbortListener = onAbort(givenUp, () => reject(givenUp.reason as Error));
  });
  try {
    return await Promise.race([grant, onGivenUp]);
  } catch (error) {
    if (givenUp.aborted) void grant.then((lease) => abandonLease(lease)).catch(() => undefined);
    throw error;
  } finally {
    removeAbortListener();
  }
}

function tooLarge(what: string, bytes: number): KvdError {
  const message = `${what}: a value of ${bytes} bytes exceeds the limit of ${OWNER_BYTES_MAX}`;
  return new KvdError('KVD_TOO_LARGE', message);
}

class Contender {
  private readonly key: string;

  constructor(
    private readonly parts: ClientContext,
    private readonly place: AcquireTarget,
    private readonly lease: Lease,
    /** Fires when there is no point in waiting any longer. */
    private readonly givenUp: AbortSignal,
  ) {
    this.key = keyOf(place.prefix, lease.id, place.room);
  }

  async waitForTurn(
    value: Bytes,
    { tryOnce = false, ...options }: MutationOptions & { tryOnce?: boolean },
  ): Promise<Ownership> {
    const { givenUp, parts, key } = this;
    const { prefix, what, rooms } = this.place;
    await this.enterQueue(value, options);
    for (;;) {
      const { entries, revision } = await this.readQueue().catch(unlessCompacted);
      if (revision === 0) continue;
      const queue = queueOf(rooms === undefined ? entries : entries.filter(hasOwner), prefix);
      const at = queue.findIndex((each) => each.key === key);
      const own = queue[at];
      if (own === undefined)
        throw new KvdError('KVD_LOCK_LOST', `${what}: the position in the wait queue was lost`);
      const obstacle = blockerOf(queue, at);
      if (obstacle.type === 'none') {
        // The lease may have expired while this process was suspended.
        this.lease.checkTime();
        givenUp.throwIfAborted();
        const ownership = new Ownership(parts, what, key, own.createRevision, this.lease);
        ownership.guard(revision);
        return ownership;
      }
      if (tryOnce) throw new KvdError('KVD_CONDITION_FALSE', `${what} is held by another client`);
      if (obstacle.type === 'any-holder') await rooms?.wait(prefix, key, revision, givenUp);
      else await this.waitForEndOf(obstacle.key, revision);
    }
  }

  private async enterQueue(value: Bytes, options: MutationOptions): Promise<void> {
    const { key } = this;
    const lease = { lease: this.lease.id };
    const mark = markOf(key, this.place.room);
    const enter = {
      compares: [compare.absent(key)],
      success: [op.put(key, value, lease), ...(mark === undefined ? [] : [op.put(mark, '', lease)])],
      failure: [],
    };
    await this.parts.writes.transact(enter, { ...options, signal: this.givenUp });
  }

  private readQueue(): Promise<{ entries: Entry[]; revision: number }> {
    return this.parts.reads.all({
      prefix: this.place.prefix,
      keysOnly: true,
      consistency: 'linearizable',
      // There is no other limit: `givenUp` ends the read.
      timeoutMs: TIMEOUT_MS_MAX,
      signal: this.givenUp,
    });
  }

  private async waitForEndOf(key: string, revision: number): Promise<void> {
    const watch = this.parts.watch({ key, fromRevision: revision + 1, signal: this.givenUp });
    try {
      for await (const event of watch) if (event.type === 'delete') return;
    } catch (error) {
      // The events of the blocking key have been compacted: read the queue again.
      unlessCompacted(error);
    }
  }
}

const NOTHING_READ: { readonly entries: Entry[]; readonly revision: number } = { entries: [], revision: 0 };

/**
 * The error handler for a read that can be repeated if its revision was compacted in the meantime.
 * @throws unknown Any other error
 */
function unlessCompacted(error: unknown): typeof NOTHING_READ {
  if (error instanceof KvdError && error.code === 'KVD_COMPACTED') return NOTHING_READ;
  throw error;
}
