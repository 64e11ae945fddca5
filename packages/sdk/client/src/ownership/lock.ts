/**
 * Distributed locks, exclusive or shared (read-write locks), granted in FIFO order. Each holder or waiter has a leased
 * key under `kvd/lock/NAME/`; wait-queue.ts decides from those keys who holds the lock.
 */
import type { Bytes } from '../bytes.js';
import { Fenced } from './fenced.js';
import type { MutationOptions } from '../options.js';
import { badRequest, checkFlag, checkObject } from '../checks.js';
import { contend, type ContendOptions } from './contender.js';
import type { Ownership } from './ownership.js';
import type { ClientContext } from '../client-context.js';
import { SHARED } from './wait-queue.js';
import type { Writes } from '../writes.js';

/** Options of `kv.lock.acquire()`. */
export interface LockOptions extends ContendOptions {
  /**
   * Informational text or bytes, such as the holder's name, stored under the holder's key. Up to 32 KiB. Default:
   * empty.
   */
  readonly value?: Bytes;
  /**
   * Acquires the lock in shared mode: there can be many readers, or one writer. The fencing tokens of concurrent shared
   * holders do not order them. Default: false.
   */
  readonly shared?: boolean;
}

/**
 * A lock that this client holds. It is kept alive in the background until release(). If this process dies or
 * closes the client, the lock is free after ttlMs at the latest.
 */
export class Lock extends Fenced {
  /** @internal */
  constructor(
    /** The name of the lock. */
    readonly name: string,
    writes: Writes,
    ownership: Ownership,
  ) {
    super(writes, ownership);
  }

  /** Releases the lock to the next waiter. Does nothing if it is already lost. */
  async release(options?: MutationOptions): Promise<void> {
    await this.ownership.release(options);
  }

  /** Calls `release()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }
}

/** `kv.lock`: acquires locks. */
export class Locks {
  /** @internal */
  constructor(private readonly context: ClientContext) {}

  /**
   * Waits for a lock. Locks are granted in the order in which they were requested. If the position in the queue is
   * lost, as when the cluster is unavailable for longer than ttlMs, the client queues again. An outage fails the
   * call only if it prevents the client from joining the queue at all, or outlasts `timeoutMs`.
   *
   * @throws KvdError KVD_TIMEOUT: the lock was not free within timeoutMs, or no lease was granted. KVD_CONDITION_FALSE:
   *   another client holds it, and tryOnce is set. KVD_CLOSED: the signal fired. KVD_UNAVAILABLE: the cluster could not
   *   be reached.
   */
  async acquire(name: string, options: LockOptions = {}): Promise<Lock> {
    if (typeof name !== 'string' || name === '') throw badRequest('a lock needs a name');
    const { value = '', shared, ...rest } = checkObject('options', options);
    const target = {
      prefix: `kvd/lock/${name}/`,
      description: `lock '${name}'`,
      // How many concurrent holders this client allows. SHARED means any number.
      capacity: checkFlag('shared', shared) ? SHARED : 1,
    };
    const ownership = await contend(this.context, target, value, rest);
    return new Lock(name, this.context.writes, ownership);
  }
}
