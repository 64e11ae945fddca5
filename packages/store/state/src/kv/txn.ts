/**
 * Evaluates an atomic transaction and returns its changes and results. The caller, which applies the log, commits them.
 *
 * As in etcd, the compares select the `success` or the `failure` branch. Besides reading and writing keys, a branch can
 * append to a journal (an append-only log stored as numbered keys), and operate on jobs (queue/job-operations.ts).
 *
 * A key of type `string` is a key string, which has one character per byte. `keyText()` makes one from bytes, and
 * `toKeyString()` from ordinary text. A `DeleteSet` is a sorted list of existing keys: the contents of a range, and as
 * a change, the deletion of all those keys (a bulk deletion).
 */
import {
  type Compare,
  type CompareNumber,
  type Comparison,
  journalPrefix,
  LEASE_KEYS_MAX,
  type LeaseId,
  operationResultBytesHint,
  owningJobKey,
  parseInt64,
  type RangeCompare,
  REQUEST_BYTES_MAX,
  sortableDigits,
  type TxnCommand,
  type TxnOperation,
  type TxnOperationResult,
} from '@kvd/store-protocol';
import { asBuffer, keyBytes, keyText } from '@kvd/storage';
import type { ReplacedJobs } from '../queue/job-dispatcher.js';
import type { JobBranch, JobContext } from '../queue/job-branch.js';
import type { EndedAttempt } from '../queue/job-events.js';
import { type JobOperation, JobOperations } from '../queue/job-operations.js';
import { toKeyString } from '../queue/queue-keys.js';
import { type KeyRecordChange, entryOf, expiresMsOf, type KvRecord, leaseOf, valueOf } from './kv-record.js';
import { errorResult, type ErrorResult, type RangeRead } from '../apply/batches.js';
import type { ErasureTable } from '../erasure/erasure-table.js';
import type { KeySpace } from './key-space.js';
import { isDeletedIn, DeleteSet } from './delete-set.js';

export interface TxnEvaluation {
  readonly succeeded: boolean;
  readonly changes: readonly (KeyRecordChange | DeleteSet)[];
  readonly results: readonly TxnOperationResult[];
  /** New jobs that reuse the id of an earlier job. The job dispatcher deletes the keys that the earlier job left. */
  readonly replaced: ReplacedJobs;
  readonly endedAttempts: readonly EndedAttempt[];
}

type OperationOf<Type> = Extract<TxnOperation, { readonly type: Type }>;
type CopyOf = NonNullable<OperationOf<'put'>['copyOf']>;

const CHANGED_TWICE = errorResult('KVD_BAD_REQUEST', 'a transaction changes a key at most once');

const COPY_ERASED = errorResult(
  'KVD_CONDITION_FALSE',
  'a value was erased while it was being restored, so this transaction did nothing',
);

const NONE_REPLACED: ReplacedJobs = new Map();
const NONE_ENDED: readonly EndedAttempt[] = [];

/** Returns the live keys in a range, or the reason why they cannot be deleted or compared. */
export type LiveKeysResolver = (range: RangeRead) => DeleteSet | ErrorResult;

export function isFailure(outcome: TxnEvaluation | DeleteSet | ErrorResult): outcome is ErrorResult {
  return 'type' in outcome;
}

/** The context that a transaction needs besides the keys. */
export interface TxnEvaluationContext extends JobContext {
  readonly liveKeysIn: LiveKeysResolver;
  readonly erasures: Pick<ErasureTable, 'isCopyErased'>;
  /** Returns the number of the account (one per auth token) whose storage quota a written key counts against. */
  readonly accountFor: (key: Uint8Array) => number;
  /** The limit on the total size of the results. Reading stops once it is exceeded. */
  readonly bytesMax: number;
}

export function runTxn(
  keySpace: KeySpace,
  command: TxnCommand,
  context: TxnEvaluationContext,
): TxnEvaluation | ErrorResult {
  const { liveKeysIn } = context;
  let succeeded = command.compares.every((compare) => compareHolds(keySpace, compare));
  for (const compare of command.ranges ?? []) {
    // Every range is checked, even if a condition has already failed: whether a range is too large must not depend on
    // other conditions.
    const live = liveKeysIn(compare);
    if (isFailure(live)) return live;
    succeeded &&= rangeCompareHolds(keySpace, compare, live);
  }
  const operations = succeeded ? command.success : command.failure;
  const deletions = operations.filter(({ type }) => type === 'delete-range').length;
  const branch = new TxnBranch(keySpace, context, deletions);
  for (const operation of operations) {
    const failure = branch.run(operation, operations) ?? branch.checkResultSize();
    if (failure !== null) return failure;
  }
  return {
    succeeded,
    changes: [...branch.changes.values()],
    results: branch.results,
    replaced: branch.jobOperations?.replaced ?? NONE_REPLACED,
    endedAttempts: branch.jobOperations?.events.endedAttempts ?? NONE_ENDED,
  };
}

/** Runs the operations of the selected branch one by one, and collects their changes and results. */
class TxnBranch implements JobBranch {
  /** Indexed by key, in order. A bulk deletion is stored under its first key. */
  readonly changes = new Map<string, KeyRecordChange | DeleteSet>();
  readonly results: TxnOperationResult[] = [];
  /** Created by the first operation on a job. */
  jobOperations: JobOperations | null = null;
  /** The bulk deletions among `changes`. */
  private readonly deleted: DeleteSet[] = [];
  /** For each lease, the number of keys that this branch newly attaches to it. */
  private readonly attached = new Map<LeaseId, number>();
  /** The estimated size of the results so far. */
  private resultBytes = 0;
  /** The total size of the values that `put` operations store. */
  private putValueBytes = 0;

  constructor(
    private readonly keySpace: KeySpace,
    private readonly context: TxnEvaluationContext,
    /** The number of range deletions in the branch. */
    private readonly rangeDeletionCount: number,
  ) {}

  /** Enforces the result size limit. Must be called after each operation. */
  checkResultSize(): ErrorResult | null {
    this.resultBytes += operationResultBytesHint(this.results.at(-1) as TxnOperationResult);
    const { bytesMax } = this.context;
    if (this.resultBytes <= bytesMax) return null;
    const message = `the results of this transaction take more than ${bytesMax} bytes; nothing was changed`;
    return errorResult('KVD_TOO_LARGE', message);
  }

  /** Like the methods that it calls, returns null on success, or the error that aborts the transaction. */
  /** `operations` are all those of the branch. */
  run(operation: TxnOperation, operations: readonly TxnOperation[]): ErrorResult | null {
    switch (operation.type) {
      case 'get': {
        const record = this.recordOf(keyText(operation.key));
        // Copy the key, so that a stored result does not retain the buffer of the whole batch.
        const entry = record === null ? null : entryOf(keyBytes(keyText(operation.key)), record);
        this.results.push({ type: 'entry', entry });
        return null;
      }
      case 'put':
        this.results.push({ type: 'put' });
        return this.put(operation);
      case 'append':
        return this.append(operation);
      case 'add':
        return this.add(operation.key, operation.delta);
      case 'delete': {
        const key = keyText(operation.key);
        const before = this.keySpace.expiry.unlessExpired(this.keySpace.recordToSupersede(key));
        this.results.push({ type: 'deleted', deleted: before === null ? 0 : 1 });
        // Deleting an absent key changes nothing. If this branch has written the key, `change()` reports the conflict.
        return before === null && !this.changes.has(key) ? null : this.change(key, before, null);
      }
      case 'delete-range': {
        const live = this.context.liveKeysIn(operation);
        if (isFailure(live)) return live;
        for (const change of this.keySpace.deletionsOf(live, this.rangeDeletionCount)) {
          if (change instanceof DeleteSet) this.deleted.push(change);
          this.changes.set(change instanceof DeleteSet ? (change.keys[0] as string) : change.key, change);
        }
        this.results.push({ type: 'deleted', deleted: live.length });
        return null;
      }
      default:
        return this.runJobOperation(operation, operations);
    }
  }

  /** Returns the key's record as the earlier operations of this branch have left it, or null if there is none. */
  private recordOf(key: string): KvRecord | null {
    const change = this.changes.get(key);
    if (change !== undefined) return change instanceof DeleteSet ? null : change.after;
    return isDeletedIn(this.deleted, key)
      ? null
      : this.keySpace.expiry.unlessExpired(this.keySpace.lookup(key));
  }

  private recordOfPut(
    key: Uint8Array,
    value: Uint8Array,
    before: KvRecord | null,
    lease: LeaseId,
    expiresMs = 0,
  ): KvRecord {
    return this.keySpace.recordOfPut(key, value, before, this.context.accountFor(key), lease, expiresMs);
  }

  /**
   * Records a change, unless the branch has already changed the key. The request decoder rejects a branch that names a
   * key twice, but it cannot check the keys that the state machine generates.
   */
  private change(key: string, before: KvRecord | null, after: KvRecord | null): ErrorResult | null {
    if (this.changes.has(key)) return CHANGED_TWICE;
    this.changes.set(key, { key, before, after });
    return null;
  }

  private put(operation: OperationOf<'put'>): ErrorResult | null {
    // `keeps` is etcd's ignore_value and ignore_lease: the key must exist, and keeps its value or its lease.
    // `keepLease` also keeps the lease, but does not require the key to exist.
    const { copyOf, keeps, keepLease = keeps?.lease } = operation;
    const key = keyText(operation.key);
    if (copyOf && this.isCopyErased(operation, copyOf)) return COPY_ERASED;
    // `recordToSupersede()` may omit a large value, so `lookup()` is needed if the value is kept.
    const before = keeps?.value ? this.keySpace.lookup(key) : this.keySpace.recordToSupersede(key);
    if (keeps && before === null) return errorResult('KVD_NOT_FOUND', 'there is no such key');
    // Lease 0 means no lease.
    const refusal = operation.lease === 0 ? null : this.checkLeaseAttachment(operation.lease, key);
    if (refusal !== null) return refusal;
    const value = keeps?.value && before !== null ? valueOf(before) : operation.value;
    // Values that are kept are not in the request, so its size limit has to be enforced here too.
    this.putValueBytes += value.length;
    if (this.putValueBytes > REQUEST_BYTES_MAX)
      return errorResult('KVD_TOO_LARGE', 'the values that are kept are too large together');
    const lease = keepLease && before !== null ? leaseOf(before) : operation.lease;
    // An expiry time takes the place of a lease, and is kept like one.
    let expiresMs = keepLease ? expiresMsOf(before) : 0;
    if (operation.ttlMs !== undefined) expiresMs = this.keySpace.expiry.expiresMsAfter(operation.ttlMs);
    if (operation.expiresMs !== undefined) expiresMs = this.keySpace.expiry.expiresMsAt(operation.expiresMs);
    return this.change(key, before, this.recordOfPut(operation.key, value, before, lease, expiresMs));
  }

  /** Rules E5 and K5. */
  private isCopyErased(put: OperationOf<'put'>, { revision, copiedMs }: CopyOf): boolean {
    return [put.key, owningJobKey(put)].some(
      (key) => key !== null && this.context.erasures.isCopyErased(keyText(key), revision, copiedMs),
    );
  }

  private append({ journal, value, ifLast }: OperationOf<'append'>): ErrorResult | null {
    const prefix = journalPrefix(journal);
    if (ifLast !== undefined && !this.context.numbers.isLast(prefix, ifLast))
      return errorResult(
        'KVD_CONDITION_FALSE',
        `the last index of journal '${journal}' is not ${ifLast}; nothing was appended`,
      );
    const keyOf = (number: number): string => toKeyString(prefix + sortableDigits(number));
    const index = this.context.numbers.next(prefix, (number) => !this.isStored(keyOf(number)));
    if (typeof index !== 'number') return index;
    this.results.push({ type: 'appended', index });
    return this.putOrDelete(keyOf(index), value);
  }

  private runJobOperation(operation: JobOperation, operations: readonly TxnOperation[]): ErrorResult | null {
    this.jobOperations ??= new JobOperations(this, this.context, operations);
    const outcome = this.jobOperations.run(operation);
    if (outcome.type === 'error') return outcome;
    this.results.push(outcome);
    return null;
  }

  get revision(): number {
    return this.keySpace.revision + 1;
  }

  get changeCount(): number {
    return this.changes.size;
  }

  exists(key: string): boolean {
    return this.recordOf(key) !== null;
  }

  isStored(key: string): boolean {
    return this.keySpace.peek(key) !== null;
  }

  storedRecordOf(key: string): KvRecord | null {
    return this.keySpace.lookup(key);
  }

  hasChanged(key: string): boolean {
    return this.changes.has(key);
  }

  isDeletedByRange(key: string): boolean {
    return isDeletedIn(this.deleted, key);
  }

  undo(key: string): void {
    this.changes.delete(key);
  }

  /** Puts a key generated by the state machine, without a lease. A null value deletes the key. */
  putOrDelete(key: string, value: Uint8Array | null): ErrorResult | null {
    const before = this.keySpace.recordToSupersede(key);
    if (value === null) return before === null ? null : this.change(key, before, null);
    return this.change(key, before, this.recordOfPut(keyBytes(key), value, before, 0));
  }

  create(key: string, value: Uint8Array): ErrorResult | null {
    return this.change(key, null, this.recordOfPut(keyBytes(key), value, null, 0));
  }

  /** Checks that the lease exists and has room for the key, and counts the key against the lease's limit. */
  private checkLeaseAttachment(lease: LeaseId, key: string): ErrorResult | null {
    const state = this.keySpace.leases.get(lease);
    if (state === undefined) return leaseNotFound(lease);
    if (state.keys.has(key)) return null;
    const attached = (this.attached.get(lease) ?? 0) + 1;
    this.attached.set(lease, attached);
    if (state.keys.size + attached <= LEASE_KEYS_MAX) return null;
    return errorResult('KVD_TOO_LARGE', `a lease has at most ${LEASE_KEYS_MAX} keys`);
  }

  /** Increments the counter stored at the key `counterKey`. A missing key counts as 0. */
  private add(counterKey: Uint8Array, delta: bigint): ErrorResult | null {
    const key = keyText(counterKey);
    const before = this.keySpace.lookup(key);
    const current = before === null ? 0n : parseInt64(valueOf(before).toString('latin1'));
    if (current === null)
      return errorResult('KVD_NOT_AN_INTEGER', 'the value is not a decimal integer of 64 bits');
    const sum = parseInt64((current + delta).toString());
    if (sum === null) return errorResult('KVD_NOT_AN_INTEGER', `${current} + ${delta} has more than 64 bits`);
    const value = Buffer.from(sum.toString(), 'latin1');
    const lease = before === null ? 0 : leaseOf(before);
    this.results.push({ type: 'added', value: sum });
    return this.change(key, before, this.recordOfPut(counterKey, value, before, lease, expiresMsOf(before)));
  }
}

/** The message is part of a result that all replicas must compute identically, so it must never change. */
export function leaseNotFound(lease: LeaseId): ErrorResult {
  return errorResult('KVD_LEASE_NOT_FOUND', `lease ${lease} has expired, was revoked or never was`);
}

function compareHolds(keySpace: KeySpace, compare: Compare): boolean {
  const record = keySpace.expiry.unlessExpired(keySpace.lookup(keyText(compare.key)));
  switch (compare.target) {
    case 'exists':
      return (record !== null) === compare.exists;
    case 'value': {
      if (record === null) return compare.comparison === '!=';
      return satisfies(Buffer.compare(valueOf(record), asBuffer(compare.value)), compare.comparison);
    }
    default: {
      const number = record === null ? 0 : comparedNumberOf(record, compare.target);
      return satisfies(number - compare.number, compare.comparison);
    }
  }
}

/** `live` holds the keys in the range. */
function rangeCompareHolds(keySpace: KeySpace, compare: RangeCompare, live: DeleteSet): boolean {
  if (compare.target === 'value')
    return live.keys.every((key) => compareHolds(keySpace, { ...compare, key: keyBytes(key) }));
  const { target, comparison, number } = compare;
  if (target === 'count') return satisfies(live.length - number, comparison);
  return live.keys.every((key, i) => {
    const record = live.recordAt(i) ?? keySpace.lookup(key);
    return record !== null && satisfies(comparedNumberOf(record, target) - number, comparison);
  });
}

const NO_KEY = keyBytes('');

function comparedNumberOf(record: KvRecord, target: CompareNumber): number {
  // Only the metadata is needed, so the key is a placeholder and `true` omits the value.
  const entry = entryOf(NO_KEY, record, true);
  switch (target) {
    case 'version':
      return entry.version;
    case 'create-revision':
      return entry.createRevision;
    case 'mod-revision':
      return entry.modRevision;
    case 'lease':
      return entry.lease;
  }
}

/** `order` is negative, zero or positive if the stored value is lower, equal or higher. */
function satisfies(order: number, comparison: Comparison): boolean {
  switch (comparison) {
    case '=':
      return order === 0;
    case '!=':
      return order !== 0;
    case '<':
      return order < 0;
    case '>':
      return order > 0;
  }
}
