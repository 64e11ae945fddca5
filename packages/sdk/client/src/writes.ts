/**
 * Implements the client's write methods: put, delete, deleteRange, add and transactions. It validates the arguments and
 * passes the request to `Caller`, which sends it to the cluster.
 *
 * A plain put or delete is sent as a standalone command, which is the fast path. A write with a condition, or a put
 * with a lease or a TTL, is sent as a transaction. The `note` of a write is what the change history records about it,
 * such as the `reason` option.
 */
import {
  checkKey,
  checkOptions,
  checkValue,
  type Compare,
  crossesSystemKeyspace,
  KvdError,
  toDeleteRange,
  type TxnOperation,
  type TxnParts,
} from '@kvd/store-protocol';
import { type Bytes, type KeyRange, toBytes } from './bytes.js';
import {
  badRequest,
  checkFields,
  checkFlag,
  checkObject,
  checkRevision,
  noteOf,
  commonOptionsOf,
} from './checks.js';
import { deleteInParts } from './delete-in-parts.js';
import type { Caller } from './requests/caller.js';
import type {
  Conditions,
  DeleteOptions,
  DeleteRangeOptions,
  MutationOptions,
  PutOptions,
  RangeOptions,
} from './options.js';
import type { Reads } from './reads.js';
import {
  type AddResult,
  asDeleted,
  asPut,
  asPutInTxn,
  asTxn,
  type DeleteResult,
  type PutResult,
} from './results.js';
import { commitScoped } from './scoped-deletions.js';
import { commitTraced } from './tracing.js';
import { compare, op, type Transact, TxnBuilder, type TxnResult } from './txn.js';

/** What `kv.delete()` deletes: one key, or with `{ prefix }` all keys that begin with it. */
export type KeyOrPrefix = Bytes | { readonly prefix: Bytes };

const CONDITIONS = ['ifUnchanged', 'ifAbsent', 'ifRevision'];
/**
 * Options of a put that a delete accepts and ignores, so that an application can pass the same options object to both.
 */
const LEASE_OPTIONS = ['lease', 'keepLease'];
/** Options that only a put accepts. A delete rejects them, because a caller may expect it to be delayed. */
const EXPIRY_OPTIONS = ['ttlMs', 'expiresMs'];
const DELETE_OPTIONS = [...CONDITIONS, ...LEASE_OPTIONS];
const PUT_OPTIONS = [...DELETE_OPTIONS, ...EXPIRY_OPTIONS];

type TtlOptions = PutOptions & { readonly ttlMs: number };

export class Writes {
  constructor(
    private readonly caller: Caller,
    private readonly reads: Reads,
  ) {}

  put(key: Bytes, value: Bytes, options: PutOptions | undefined): Promise<PutResult> {
    const task = {
      type: 'put',
      key: toBytes(key),
      value: toBytes(value, 'value'),
      note: noteOf(options),
    } as const;
    checkKey(task.key);
    checkValue(task.value);
    const hasConditions = isConditional(options);
    if (!hasConditions && !hasLifetime(options)) return this.caller.submit(task, asPut, options);
    return this.caller.trace('put', key, () =>
      !hasConditions && hasOnlyTtl(options)
        ? this.putWithTtl(task.key, task.value, options)
        : putInTransaction(this.transact, key, value, options),
    );
  }

  /**
   * Sends the same transaction as putInTransaction(), at less cost: caches put most of their keys this way. The command
   * is encoded at once, which validates the TTL and makes copies of the key and the value unnecessary.
   */
  private putWithTtl(key: Uint8Array, value: Uint8Array, options: TtlOptions): Promise<PutResult> {
    checkOptions(options, PUT_OPTIONS);
    const success = [{ type: 'put', key, value, lease: 0, ttlMs: options.ttlMs } as const];
    const command = { type: 'txn', compares: [], ranges: [], success, failure: [] } as const;
    return this.caller.mutate(command, asPutInTxn, commonOptionsOf(options));
  }

  async delete(key: KeyOrPrefix, options: DeleteOptions | undefined): Promise<DeleteResult> {
    if (isPrefix(key)) return this.deleteRange({ ...key, prefix: toBytes(key.prefix, 'prefix') }, options);
    if (isConditional(options))
      return this.caller.trace('delete', key, () => deleteInTransaction(this.transact, key, options));
    const task = { type: 'delete', key: toBytes(key), note: noteOf(options) } as const;
    checkKey(task.key);
    return this.caller.submit(task, asDeleted, options, LEASE_OPTIONS);
  }

  async deleteRange(range: RangeOptions, deleteOptions: DeleteRangeOptions = {}): Promise<DeleteResult> {
    const fullRange = toDeleteRange(checkObject('range', range));
    checkOptions(checkObject('options', deleteOptions), LEASE_OPTIONS);
    // A reason or timeout given in the same object as the bounds also applies.
    const options = { ...(range as DeleteRangeOptions), ...deleteOptions };
    // With `inParts`, the range is deleted by several requests instead of atomically. `onPart` reports the progress.
    const { inParts, onPart = () => {} } = options;
    if (typeof onPart !== 'function') throw badRequest('onPart: expected a function');
    const note = noteOf(options);
    const deleteAtOnce = (part: KeyRange): Promise<DeleteResult> =>
      crossesSystemKeyspace(part)
        ? this.deleteAroundSystemKeys(part, commonOptionsOf(options))
        : this.caller.submit({ type: 'delete-range', ...part, note }, asDeleted, commonOptionsOf(options));
    if (!checkFlag('inParts', inParts)) return deleteAtOnce(fullRange);
    return deleteInParts(this.reads, { range: fullRange, options, deleteAtOnce, onPart });
  }

  /** A transaction deletes the keys on both sides of `kvd/` in one revision. */
  private async deleteAroundSystemKeys(range: KeyRange, options: MutationOptions): Promise<DeleteResult> {
    const success = [{ type: 'delete-range', ...range } as const];
    return asDeleteResult(await this.transact({ compares: [], success, failure: [] }, options));
  }

  // Atomically adds `delta` to the counter stored in `key`, and returns the new value.
  async add(key: Bytes, delta: number | bigint, options: MutationOptions | undefined): Promise<AddResult> {
    const parts = { compares: [], success: [op.add(key, delta)], failure: [] };
    const { revision, results } = await this.caller.trace('add', key, () => this.transact(parts, options));
    const [result] = results;
    if (result?.type !== 'added')
      throw new KvdError('KVD_INTERNAL', 'the response does not include the sum', 'unknown');
    return { revision, value: result.value };
  }

  /**
   * Sends a transaction: `success` runs if all conditions hold, otherwise `failure`. `compares` are conditions on
   * single keys, and `ranges` are conditions on key ranges.
   */
  readonly transact: Transact = async (parts, options) => {
    const names = ['compares', 'ranges', 'success', 'failure', 'type', 'origin'];
    // The first argument begins the error message for a field that is not in `names`.
    checkFields('a transaction has no field', checkObject('transaction', parts), names);
    const { compares = [], ranges = [], success = [], failure = [] } = parts as Partial<TxnParts>;
    return commitTraced([success, failure], (branches) =>
      commitScoped(branches[0], branches[1], (success, failure) =>
        this.caller.mutate({ type: 'txn', compares, ranges, success, failure }, asTxn, options),
      ),
    );
  };

  txn(): TxnBuilder {
    return new TxnBuilder(this.transact, [], [], []);
  }
}

/** A put as a transaction, with its lease or TTL and its conditions. */
export async function putInTransaction(
  transact: Transact,
  key: Bytes,
  value: Bytes,
  options: PutOptions = {},
): Promise<PutResult> {
  const { lease, keepLease = false, ttlMs, expiresMs } = options;
  const put = op.put(key, value, {
    keepLease,
    expiresMs,
    ...(lease !== undefined && { lease }),
    ...(ttlMs !== undefined && { ttlMs }),
  });
  const { revision } = await applyConditionally(transact, key, put, options);
  return { revision };
}

/** A deletion as a transaction, with its conditions. */
export async function deleteInTransaction(
  transact: Transact,
  key: KeyOrPrefix,
  options: DeleteOptions = {},
): Promise<DeleteResult> {
  const result = await (isPrefix(key)
    ? transact({ compares: [], success: [op.deleteRange(key)], failure: [] }, options)
    : applyConditionally(transact, key, op.delete(key), options));
  return asDeleteResult(result);
}

function asDeleteResult({ revision, results: [result] }: TxnResult): DeleteResult {
  return { revision, deleted: result?.type === 'deleted' ? result.deleted : 0 };
}

/**
 * Runs `operation` in a transaction guarded by the conditions in `options`. Throws KVD_CONDITION_FALSE if one fails.
 */
async function applyConditionally(
  transact: Transact,
  key: Bytes,
  operation: TxnOperation,
  options: PutOptions,
): Promise<TxnResult> {
  checkOptions(checkObject('options', options), operation.type === 'put' ? PUT_OPTIONS : DELETE_OPTIONS);
  const { ifUnchanged, ifAbsent, ifRevision } = options;
  const compares: Compare[] = [];
  // Both come from an earlier read, so an explicit undefined is a condition too: the key must be absent.
  if ('ifUnchanged' in options) compares.push(compare.unchanged(key, ifUnchanged));
  if (checkFlag('ifAbsent', ifAbsent)) compares.push(compare.absent(key));
  if ('ifRevision' in options)
    compares.push(compare.modRevision(key, '=', checkRevision('ifRevision', ifRevision)));
  const result = await transact({ compares, success: [operation], failure: [] }, commonOptionsOf(options));
  if (result.succeeded) return result;
  const revision = ifUnchanged?.modRevision ?? ifRevision;
  // Without a revision, or with revision 0, the condition was that the key does not exist.
  const message = revision ? `the key was not last changed by revision ${revision}` : 'the key exists';
  throw new KvdError('KVD_CONDITION_FALSE', message);
}

function isPrefix(key: KeyOrPrefix): key is { readonly prefix: Bytes } {
  return typeof key === 'object' && key !== null && 'prefix' in key;
}

/** True if the options of a put give the key a lease or an expiry time. */
function hasLifetime(options: PutOptions | undefined): boolean {
  if (options === undefined) return false;
  const { lease, keepLease, ttlMs, expiresMs } = options;
  return (
    lease !== undefined || ttlMs !== undefined || expiresMs !== undefined || checkFlag('keepLease', keepLease)
  );
}

function hasOnlyTtl(options: PutOptions | undefined): options is TtlOptions {
  if (options?.ttlMs === undefined) return false;
  return options.lease === undefined && options.keepLease === undefined && options.expiresMs === undefined;
}

function isConditional(options: Conditions | undefined): boolean {
  if (options === undefined) return false;
  const { ifAbsent } = checkObject('options', options);
  return 'ifUnchanged' in options || checkFlag('ifAbsent', ifAbsent) || 'ifRevision' in options;
}
