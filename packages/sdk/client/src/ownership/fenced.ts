/**
 * Fenced writes, which the cluster applies only while the writer holds a lock, leadership or a semaphore permit
 * (ownership.ts). Each is a transaction with one extra condition: the owner's key must still exist, with the same
 * createRevision.
 */
import { checkNoOptions, KvdError } from '@kvd/store-protocol';
import type { Bytes } from '../bytes.js';
import type { DeleteOptions, PutOptions } from '../options.js';
import { badRequest } from '../checks.js';
import type { Ownership } from './ownership.js';
import { op, type Transact, TxnBuilder } from '../txn.js';
import { deleteInTransaction, type KeyOrPrefix, putInTransaction, type Writes } from '../writes.js';
import type { DeleteResult, PutResult } from '../results.js';

/**
 * The base class of a held lock and of leadership.
 *
 * The state machine rejects its put(), delete() and txn() with KVD_LOCK_LOST as soon as this client is no longer the
 * owner, even if this process was suspended and has not noticed yet. Other writes are not fenced. To protect a resource
 * outside the cluster, send the fencing token with each request, and have the resource reject any request whose token
 * is lower than the highest it has seen.
 */
export abstract class Fenced {
  /** Fencing token: a revision. Each owner has a higher one than those before it. */
  readonly token: number;
  /** The owner's key in the cluster. It is attached to the owner's lease; its createRevision is `token`. */
  readonly key: string;
  /**
   * Fires when ownership is lost, but not on release() or resign(). Its reason is a KvdError: KVD_LOCK_LOST if the
   * lease was not renewed in time, the key was deleted or the client was closed; KVD_WRONG_CLUSTER if another cluster
   * has replaced this one. A disconnection that ends before the lease expires does not cost the ownership.
   */
  readonly signal: AbortSignal;

  /** @internal */
  constructor(
    protected readonly writes: Writes,
    protected readonly ownership: Ownership,
  ) {
    this.token = ownership.token;
    this.key = ownership.key;
    this.signal = ownership.signal;
  }

  /** Like kv.put(), but only while this client is the owner. */
  put(key: Bytes, value: Bytes, options?: PutOptions): Promise<PutResult> {
    return putInTransaction(this.transact, key, value, options);
  }

  /** Like kv.delete(), but only while this client is the owner. */
  delete(key: KeyOrPrefix, options?: DeleteOptions): Promise<DeleteResult> {
    return deleteInTransaction(this.transact, key, options);
  }

  /**
   * Like kv.txn(), but only while this client is the owner. The `else` branch may only read, because it is also taken
   * when ownership is lost.
   */
  txn(): TxnBuilder {
    checkNoOptions('txn', arguments[0]);
    return new TxnBuilder(this.transact, [], [], []);
  }

  private readonly transact: Transact = async (parts, options) => {
    if (parts.failure.some(({ type }) => type !== 'get'))
      throw badRequest('the else branch of a fenced transaction may only contain gets');
    this.ownership.check();
    const compares = [this.ownership.condition, ...parts.compares];
    // If the transaction fails, the owner's key shows whether ownership was lost or a caller's condition was false.
    const failure = [op.get(this.key), ...parts.failure];
    const result = await this.writes.transact({ ...parts, compares, failure }, options);
    if (result.succeeded) return result;
    const [ownerResult, ...results] = result.results;
    if (ownerResult?.type !== 'entry')
      throw new KvdError('KVD_INTERNAL', 'the response does not include the current owner', 'not-done');
    if (ownerResult.entry?.createRevision !== this.token) throw this.ownership.onWriteRejected();
    return { ...result, results };
  };
}
