/**
 * Writes that the cluster does only while their writer is the owner of a lock or an office (ownership.ts).
 */
import { checkNoOptions, KvdError } from '@kvd/protocol';
import type { Bytes } from '../bytes.js';
import type { DeleteOptions, PutOptions } from '../options.js';
import { bad } from '../checks.js';
import type { Ownership } from './ownership.js';
import { op, type Transact, TxnBuilder } from '../txn.js';
import { deleteBy, type KeyOrPrefix, putBy, type Writes } from '../writes.js';
import type { DeleteResult, PutResult } from '../results.js';

/**
 * Common base of a lock that is held and of leadership.
 *
 * Its put(), delete() and txn() are refused with KVD_LOCK_LOST by the state machine as soon as the owner is
 * somebody else or nobody, even if this process was stopped meanwhile and does not know it yet. Other writes
 * are not fenced. To guard something outside of the cluster, send the token along, and refuse there whatever
 * comes with a lower token than the highest one seen.
 */
export abstract class Fenced {
  /** Fencing token: a revision. Each owner has a higher one than those before it. */
  readonly token: number;
  /** The owner's key in the cluster. It belongs to the owner's lease; its createRevision is `token`. */
  readonly key: string;
  /**
   * Fires when ownership is lost, but not when it is given up. Its reason is a KvdError: KVD_LOCK_LOST when
   * the lease was not kept alive in time or the key was deleted, KVD_WRONG_CLUSTER when another cluster has
   * taken the place of this one.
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

  /** As kv.put(), as long as this client is the owner. */
  put(key: Bytes, value: Bytes, options?: PutOptions): Promise<PutResult> {
    return putBy(this.transact, key, value, options);
  }

  /** As kv.delete(), as long as this client is the owner. */
  delete(key: KeyOrPrefix, options?: DeleteOptions): Promise<DeleteResult> {
    return deleteBy(this.transact, key, options);
  }

  /**
   * As kv.txn(), as long as this client is the owner. The `else` branch may only read: it is also taken when
   * the ownership is lost.
   */
  txn(): TxnBuilder {
    checkNoOptions('txn', arguments[0]);
    return new TxnBuilder(this.transact, [], [], []);
  }

  private readonly transact: Transact = async (parts, options) => {
    if (parts.failure.some(({ type }) => type !== 'get'))
      throw bad('the else of a fenced transaction may only get');
    this.ownership.check();
    const compares = [this.ownership.condition, ...parts.compares];
    const failure = [op.get(this.key), ...parts.failure];
    const result = await this.writes.transact({ ...parts, compares, failure }, options);
    if (result.succeeded) return result;
    const [own, ...results] = result.results;
    if (own?.type !== 'entry')
      throw new KvdError('KVD_INTERNAL', 'the replica did not say who the owner is', 'not-done');
    if (own.entry?.createRevision !== this.token) throw this.ownership.refused();
    return { ...result, results };
  };
}
