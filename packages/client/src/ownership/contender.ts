/**
 * Gets a lock, an office or a permit: takes a place in the queue (queue.ts), and waits for its turn. Each
 * contender watches only the key of the one that it waits for, so only the next in line wakes up when that
 * one leaves.
 */
import { checkOptions, errorMessage, ERRORS, KvdError, TIMEOUT_MS_MAX, withCause } from '@kvd/protocol';
import { type Bytes, toBytes } from '../bytes.js';
import { bad } from '../checks.js';
import { onAbort } from '../dispatch/abort.js';
import type { Entry } from '../entry.js';
import type { Lease, Leases } from '../lease.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import { compare, op } from '../txn.js';
import { isFinal, leave, Ownership, type Parts } from './ownership.js';
import { Patience } from './patience.js';
import { isSomebodys, keyOf, markOf, obstacleOf, queueOf } from './queue.js';
import type { WaitingRooms } from './waiting-room.js';

/** What is contended for. */
export interface Place {
  /** The prefix of the contenders' keys. */
  readonly prefix: string;
  /** Names it in messages. */
  readonly what: string;
  /** How many may be in at once, as far as this contender is concerned. */
  readonly room: number;
  /** Where to wait until anybody leaves a semaphore. Absent: it is a lock or an office. */
  readonly rooms?: WaitingRooms;
  /** True if it is given back when the client is closed. */
  readonly isGivenBack?: boolean;
}

export interface ContendOptions extends OperationOptions {
  /** Time in ms after which a holder that is gone loses ownership. Default: 10,000. */
  readonly ttlMs?: number;
  /** Time to wait for the lock or office in ms. Default: no limit. */
  readonly timeoutMs?: number;
  /** Reject with KVD_CONDITION_FALSE instead of waiting while somebody else is the owner. Default: false. */
  readonly tryOnce?: boolean;
  readonly principal?: string;
  readonly reason?: string;
}

const DEFAULT_TTL_MS = 10_000;
/** Errors that mean a lost place in the queue. A new place can be taken. */
const LOST_PLACE: ReadonlySet<string> = new Set([
  'KVD_LOCK_LOST',
  'KVD_LEASE_NOT_FOUND',
  'KVD_SESSION_EXPIRED',
  'KVD_FENCED',
]);
/** Limit of the value that an owner stores under its key. */
const OWNER_BYTES_MAX = 32 * 1024;

/**
 * Waits until this client is an owner. A contender that loses its place in the queue, as when the cluster was away for
 * longer than ttlMs, takes a new one.
 */
export async function contend(
  parts: Parts,
  place: Place,
  value: Bytes,
  options: ContendOptions,
): Promise<Ownership> {
  const { what } = place;
  const { ttlMs = DEFAULT_TTL_MS, timeoutMs, signal, tryOnce = false, ...rest } = options;
  checkOptions(rest);
  // A refused fenced write returns this value, and the cluster keeps that result for retries.
  const { length } = toBytes(value, 'value');
  if (length > OWNER_BYTES_MAX) throw tooLarge(what, length);
  if (signal?.aborted) throw withCause(new KvdError('KVD_CLOSED', `${what}: aborted`), signal.reason);
  if (timeoutMs !== undefined && !(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX))
    throw bad(`timeoutMs: ${timeoutMs} is not a number of ms from 1 to ${TIMEOUT_MS_MAX}`);
  parts.over.throwIfAborted();
  const patience = new Patience(what, timeoutMs, parts.over, signal);
  try {
    for (;;) {
      try {
        return await queueUp(parts, place, value, { ...rest, ttlMs, tryOnce }, patience);
      } catch (error) {
        if (patience.signal.aborted) throw patience.signal.reason;
        if (!mayPass(error)) throw error;
        // Without a timeout of its own, only waiting in the queue may last for ever: a contender that never
        // was in the queue, or tries once, gets the error.
        if (timeoutMs === undefined && (tryOnce || !patience.hasLease)) throw error;
      }
      await patience.pause();
    }
  } finally {
    patience.end();
  }
}

/** Takes one place in the queue and waits for its turn. */
async function queueUp(
  parts: Parts,
  place: Place,
  value: Bytes,
  { ttlMs, ...options }: MutationOptions & { readonly ttlMs: number; readonly tryOnce: boolean },
  patience: Patience,
): Promise<Ownership> {
  const { what } = place;
  const lease = await grantUnless(parts.leases, ttlMs, patience.signal);
  patience.hasLease = true;
  const givenUp = AbortSignal.any([patience.signal, lease.signal]);
  let ownership: Ownership | null = null;
  let keep = (): void => undefined;
  try {
    if (place.isGivenBack) keep = parts.belongings.add(async () => ownership?.giveBack() ?? leave(lease));
    ownership = await new Contender(parts, place, lease, givenUp).waitForTurn(value, options);
    ownership.onEnd(keep);
    return ownership;
  } catch (error) {
    keep();
    const { aborted: isLost, reason } = lease.signal;
    if (isLost) {
      // The contender's key may still exist in the cluster, and hold up the next.
      void leave(lease, ttlMs);
      throw isFinal(reason)
        ? reason
        : withCause(new KvdError('KVD_LOCK_LOST', `${what}: ${errorMessage(reason)}`), reason);
    }
    await leave(lease);
    throw error;
  }
}

/** True if another attempt can succeed after this error. */
function mayPass(error: unknown): boolean {
  return error instanceof KvdError && (ERRORS[error.code].retry || LOST_PLACE.has(error.code));
}

/**
 * Waits for the grant even if the contender gives up meanwhile, and then revokes it: no lease is left behind.
 */
async function grantUnless(leases: Leases, ttlMs: number, givenUp: AbortSignal): Promise<Lease> {
  const grant = leases.grant({ ttlMs, keepAlive: true });
  let stayOn = (): void => undefined;
  const onGivenUp = new Promise<never>((_, reject) => {
    stayOn = onAbort(givenUp, () => reject(givenUp.reason as Error));
  });
  try {
    return await Promise.race([grant, onGivenUp]);
  } catch (error) {
    if (givenUp.aborted) void grant.then((lease) => leave(lease)).catch(() => undefined);
    throw error;
  } finally {
    stayOn();
  }
}

function tooLarge(what: string, bytes: number): KvdError {
  const message = `${what}: a value of ${bytes} bytes, at most ${OWNER_BYTES_MAX} are possible`;
  return new KvdError('KVD_TOO_LARGE', message);
}

class Contender {
  private readonly key: string;

  constructor(
    private readonly parts: Parts,
    private readonly place: Place,
    private readonly lease: Lease,
    /** Fires when waiting has become useless. */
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
      const queue = queueOf(rooms === undefined ? entries : entries.filter(isSomebodys), prefix);
      const at = queue.findIndex((each) => each.key === key);
      const own = queue[at];
      if (own === undefined) throw new KvdError('KVD_LOCK_LOST', `${what}: the place in the queue is gone`);
      const obstacle = obstacleOf(queue, at);
      if (obstacle === 'nothing') {
        // The lease may have ended while this process was stopped.
        this.lease.checkTime();
        givenUp.throwIfAborted();
        const ownership = new Ownership(parts, what, key, own.createRevision, this.lease);
        ownership.guard(revision);
        return ownership;
      }
      if (tryOnce) throw new KvdError('KVD_CONDITION_FALSE', `${what} is held by somebody else`);
      if (obstacle === 'anybody') await rooms?.wait(prefix, key, revision, givenUp);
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
      // The events of the other's key are compacted: read the queue again.
      unlessCompacted(error);
    }
  }
}

const NOTHING_READ: { readonly entries: Entry[]; readonly revision: number } = { entries: [], revision: 0 };

/**
 * For a read that can be repeated because its revision was compacted meanwhile. @throws unknown Any other
 * error
 */
function unlessCompacted(error: unknown): typeof NOTHING_READ {
  if (error instanceof KvdError && error.code === 'KVD_COMPACTED') return NOTHING_READ;
  throw error;
}
