/**
 * The client's etcd-style transactions: `kv.txn().if(conditions).then(operations).else(operations).commit()`. Defines
 * the conditions (`compare`), the builder, and the types that give each operation's result its own static type.
 */
import {
  checkNoOptions,
  type Compare,
  type Comparison,
  op as builders,
  type Operations,
  type TxnOperation,
  type TxnOperationResult,
  type TxnParts,
} from '@kvd/store-protocol';
import { type Bytes, ownedBytes } from './bytes.js';
import { Entry } from './entry.js';
import type { MutationOptions } from './options.js';
import { badRequest, checkObject } from './checks.js';
import { enqueue } from './jobs/enqueue.js';

/**
 * Builders for the operations of a transaction. A branch may change each key only once. A get sees the effects of the
 * operations before it.
 *
 *     await kv.txn().then(op.put('a', '1'), op.delete('b')).commit();
 *
 * @namespace
 */
export const op: Omit<typeof builders, 'enqueue'> & {
  /** Adds a job to a queue, unless one with the same id exists. A queue object brings its type, schema and default options. */
  readonly enqueue: typeof enqueue;
} = { ...builders, enqueue };

/**
 * Conditions on a key, for TxnBuilder.if(). Values are ordered by their bytes. An absent key has version,
 * createRevision, modRevision and lease 0; no comparison with its value holds, except '!='.
 *
 *     kv.txn().if(compare.exists('a'), compare.version('b', '>', 1))
 *
 * @namespace
 */
export const compare = rejectingOptions({
  /** Holds if the key exists. */
  exists: (key: Bytes): Compare => ({ key: ownedBytes(key), target: 'exists', exists: true }),
  /** Holds if the key does not exist. */
  absent: (key: Bytes): Compare => ({ key: ownedBytes(key), target: 'exists', exists: false }),
  /** Compares the key's value with `value`, byte by byte. For an absent key, only '!=' holds. */
  value: (key: Bytes, comparison: Comparison, value: Bytes): Compare => ({
    key: ownedBytes(key),
    target: 'value',
    comparison: checkComparison(comparison),
    value: ownedBytes(value, 'value'),
  }),
  /** Compares the key's version, which is 1 for a new key and is incremented by every put. */
  version: numericCompareBuilder('version'),
  /** Compares the revision that created the key. */
  createRevision: numericCompareBuilder('create-revision'),
  /** Compares the revision that last wrote the key. */
  modRevision: numericCompareBuilder('mod-revision'),
  /** Compares the id of the lease that the key is attached to, which is 0 if there is none. */
  lease: numericCompareBuilder('lease'),
  /**
   * Holds if the key is unchanged since get() returned `seen`, which is undefined if the key was absent.
   *
   * @throws KvdError KVD_BAD_REQUEST: `seen` is not an entry of this key
   */
  unchanged(key: Bytes, seen: Entry | undefined): Compare {
    if (seen === undefined) return compare.absent(key);
    // Check the fields instead of using instanceof: the entry may have been through JSON or structuredClone().
    if (!Number.isSafeInteger(seen?.modRevision) || typeof seen.key !== 'string')
      throw badRequest('unchanged: expected the result of get(), an entry or undefined');
    const entryKey = ArrayBuffer.isView(seen.keyBytes) ? seen.keyBytes : ownedBytes(seen.key);
    if (Buffer.compare(entryKey, ownedBytes(key)) !== 0)
      throw badRequest(`unchanged: this is the entry of another key, '${seen.key}'`);
    return compare.modRevision(key, '=', seen.modRevision);
  },
} as const);

/**
 * Conditions take no options. Rejects them, so that a caller does not assume that one such as `{ prefix: true }` has an
 * effect.
 */
function rejectingOptions<Builders extends Record<string, (...args: never[]) => Compare>>(
  builders: Builders,
): Builders {
  const checked = Object.entries(builders).map(([name, build]) => [
    name,
    (...args: never[]): Compare => {
      // Options would be the first argument beyond the declared parameters.
      checkNoOptions(name, args[build.length]);
      return build(...args);
    },
  ]);
  return Object.fromEntries(checked) as Builders;
}

/** Returns the builder of conditions on one numeric field of a key. */
function numericCompareBuilder(
  target: 'version' | 'create-revision' | 'mod-revision' | 'lease',
): (key: Bytes, comparison: Comparison, number: number) => Compare {
  return (key, comparison, number) => ({
    key: ownedBytes(key),
    target,
    comparison: checkComparison(comparison),
    number,
  });
}

const COMPARISONS: readonly Comparison[] = ['=', '!=', '<', '>'];

function checkComparison(comparison: Comparison): Comparison {
  if (COMPARISONS.includes(comparison)) return comparison;
  throw badRequest(`'${String(comparison)}' is not a comparison; expected one of ${COMPARISONS.join(', ')}`);
}

/** The result of `op.get()`. */
export interface GetDone {
  /** Identifies this kind of result. */
  readonly type: 'entry';
  /** The key's entry, or undefined if the key is absent. */
  readonly entry: Entry | undefined;
}

/** The result as the application receives it: that of a get becomes a GetDone, and all others stay as they are. */
type Done<Result> = Result extends { readonly type: 'entry' } ? GetDone : Result;

/**
 * The result of one operation of a transaction: PutDone, AddDone, DeleteDone, GetDone, AppendDone, EnqueueDone, JobChanged
 * and so on. Its `type` says which.
 */
export type OperationDone = Done<TxnOperationResult>;

/**
 * The result type of operation O. `Operations` maps each operation's name to the pair [operation, result].
 *
 * @hidden
 */
type DoneOf<O extends TxnOperation> = Done<Operations[O['type']][1]>;

/**
 * The results of a branch's operations, in order. It is a tuple in which each result has the type that belongs to its
 * operation: PutDone for `op.put()`, GetDone for `op.get()`, and so on.
 */
type ResultsOf<Operations extends readonly TxnOperation[]> = {
  readonly [I in keyof Operations]: DoneOf<Operations[I]>;
};

/**
 * The result of a transaction. `succeeded` is true if all conditions held; `results` are then those of the `then`
 * operations, and otherwise those of the `else` operations. `revision` is the revision that the transaction created, or
 * the current one if it changed nothing.
 */
export type TxnResult<
  Then extends readonly TxnOperation[] = readonly TxnOperation[],
  Else extends readonly TxnOperation[] = readonly TxnOperation[],
> =
  | { readonly revision: number; readonly succeeded: true; readonly results: ResultsOf<Then> }
  | { readonly revision: number; readonly succeeded: false; readonly results: ResultsOf<Else> };

/** Runs a transaction. */
export type Transact = (parts: TxnParts, options: MutationOptions | undefined) => Promise<TxnResult>;

/**
 * Builds a transaction. Each step returns a new builder, so that one can be kept and used again.
 *
 *     const { succeeded, results } = await kv
 *       .txn()
 *       .if(compare.unchanged('from', from))
 *       .then(op.add('from', -5), op.add('to', 5))
 *       .else(op.get('from'))
 *       .commit();
 */
export class TxnBuilder<
  Then extends readonly TxnOperation[] = [],
  Else extends readonly TxnOperation[] = [],
> {
  /** @internal */
  constructor(
    private readonly run: Transact,
    private readonly compares: readonly Compare[],
    private readonly success: Then,
    private readonly failure: Else,
  ) {}

  /** Adds conditions. The `then` operations run only if all conditions hold. Without conditions they always run. */
  if(...compares: readonly Compare[]): TxnBuilder<Then, Else> {
    for (const each of compares) checkObject('if', each);
    return new TxnBuilder(this.run, [...this.compares, ...compares], this.success, this.failure);
  }

  /** Adds operations that run, in this order, if all conditions hold. */
  // `then` is the best name here. A builder that is awaited by mistake throws below.
  // oxlint-disable-next-line unicorn/no-thenable
  then<const More extends readonly TxnOperation[]>(
    ...operations: More
  ): TxnBuilder<[...Then, ...More], Else> {
    // `await builder` would call then() with two functions.
    if (operations.some((operation) => typeof operation === 'function'))
      throw badRequest('a transaction cannot be awaited directly: call commit()');
    return new TxnBuilder(this.run, this.compares, [...this.success, ...operations], this.failure);
  }

  /** Adds operations that run, in this order, if any condition does not hold. */
  else<const More extends readonly TxnOperation[]>(
    ...operations: More
  ): TxnBuilder<Then, [...Else, ...More]> {
    return new TxnBuilder(this.run, this.compares, this.success, [...this.failure, ...operations]);
  }

  /**
   * Commits the transaction: applies one branch atomically, as one revision. Rejects like every mutation (see
   * KvdClient), and also with:
   * - KVD_LEASE_NOT_FOUND: a put refers to a lease that has expired or was revoked.
   * - KVD_NOT_AN_INTEGER: an add finds a value that is not a 64-bit decimal integer, or the sum would overflow.
   * - KVD_TOO_LARGE: there are more than 1,024 conditions or operations, or more than 1.5 MiB in total, or the gets
   *   return more than 1 MiB (64 KiB if the transaction can change something).
   */
  async commit(options?: MutationOptions): Promise<TxnResult<Then, Else>> {
    const { compares, success, failure } = this;
    // The state machine returns one result for each operation of the branch.
    return (await this.run({ compares, success, failure }, options)) as TxnResult<Then, Else>;
  }
}

export function toOperationResult(result: TxnOperationResult): OperationDone {
  if (result.type !== 'entry') return result;
  return { type: 'entry', entry: result.entry === null ? undefined : new Entry(result.entry) };
}
