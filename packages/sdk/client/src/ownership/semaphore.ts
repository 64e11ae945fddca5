/**
 * Distributed semaphores: at most n holders at a time, admitted in FIFO order. Each holder or waiter has a leased key
 * under `kvd/semaphore/NAME/`; wait-queue.ts decides from those keys who holds a permit.
 */
import type { Bytes } from '../bytes.js';
import { badRequest, checkObject } from '../checks.js';
import type { MutationOptions } from '../options.js';
import type { Writes } from '../writes.js';
import { contend, type ContendOptions } from './contender.js';
import { Fenced } from './fenced.js';
import type { Ownership } from './ownership.js';
import type { ClientContext } from '../client-context.js';
import type { SemaphoreWaiters } from './semaphore-waiters.js';

/** Options of `semaphore.acquire()`. */
export interface PermitOptions extends ContendOptions {
  /** Informational text or bytes, such as the holder's name, stored under the holder's key. Up to 32 KiB. */
  readonly value?: Bytes;
}

/**
 * A permit that this client holds. It is kept alive in the background until release() is called or the client is
 * closed. If this process dies, the permit is freed after ttlMs at the latest.
 *
 * The permit's put(), delete() and txn() are rejected once the permit is lost. Its fencing token does not order the
 * holders, because several hold the semaphore at once.
 */
export class Permit extends Fenced {
  /** @internal */
  constructor(
    /** The name of the semaphore. */
    readonly semaphore: string,
    writes: Writes,
    ownership: Ownership,
  ) {
    super(writes, ownership);
  }

  /** Releases the permit to the next waiter. Does nothing if it is already lost. */
  async release(options?: MutationOptions): Promise<void> {
    await this.ownership.release(options);
  }

  /** Calls `release()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }
}

/** `kv.semaphore(name, n)`: a semaphore with at most n concurrent holders. */
export class Semaphore {
  /** @internal */
  constructor(
    private readonly context: ClientContext,
    private readonly waiters: SemaphoreWaiters,
    /** The name of the semaphore. */
    readonly name: string,
    /** The maximum number of concurrent holders. */
    readonly n: number,
  ) {
    if (typeof name !== 'string' || name === '') throw badRequest('a semaphore needs a name');
    if (!Number.isSafeInteger(n) || n < 1)
      throw badRequest(`invalid semaphore size ${n}: expected a positive integer`);
  }

  /** Waits for a permit. Takes the options of a lock, and rejects as kv.lock.acquire() does. */
  async acquire(options: PermitOptions = {}): Promise<Permit> {
    const { value = '', ...rest } = checkObject('options', options);
    const { context, name, n: capacity, waiters: semaphoreWaiters } = this;
    const target = {
      prefix: `kvd/semaphore/${name}/`,
      description: `semaphore '${name}'`,
      capacity,
      semaphoreWaiters,
      isReleasedOnClose: true,
    };
    return new Permit(name, context.writes, await contend(context, target, value, rest));
  }
}
