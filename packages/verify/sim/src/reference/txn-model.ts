/**
 * The simulator's reference model of transactions: exactly as @kvd/store-protocol specifies them, on plain maps. The replicas
 * are compared with it. As in etcd, the compares select the `success` or the `failure` branch. `versions` is the stored
 * keyspace, which this file only reads; the result lists the changes as events.
 *
 * Transactions also append to journals (append-only lists under `kvd/journal/NAME/`), and operate on jobs. The files
 * enqueue-model.ts, job-event-model.ts, move-model.ts and workflow-operation-model.ts have those operations.
 */
import {
  type Compare,
  type ErrorCode,
  type RangeCompare,
  rangeOfKey,
  type Request,
  type TxnCommand,
  type TxnOperation,
  type TxnOperationResult,
  type WatchRequest,
} from '@kvd/store-protocol';
import { enqueueOrStart } from './enqueue-model.js';
import { digits, putEntry, text, utf8 } from './entries.js';
import { applyJobEvent, applyMove, recordStep } from './job-event-model.js';
import { currentEntry, type ModelTxnContext, nextNumber, type TxnBranchState } from './txn-branch.js';
import type { ModelEntry, ModelEvent, ModelRange, MvccModel } from './versions.js';
import {
  addWait,
  callJob,
  cancelJob,
  moveWait,
  signalJob,
  withdrawWait,
} from './workflow-operation-model.js';

export interface ModelTxnResult {
  readonly succeeded: boolean;
  readonly events: readonly ModelEvent[];
  readonly results: readonly TxnOperationResult[];
  /** The last sequence number of each journal and queue that has new keys, by key prefix. */
  readonly numbers: ReadonlyMap<string, number>;
  /** The keys of the jobs that were added, each with the other keys that belong to the new job. */
  readonly added: ReadonlyMap<string, ReadonlySet<string>>;
  /** The sequence numbers of the jobs that completed and were deleted, by the key of their worker. */
  readonly completed: ReadonlyMap<string, readonly number[]>;
  /** The keys of the workers whose attempts another client has ended. */
  readonly overruled: readonly string[];
}

export function evaluateTxn(
  versions: MvccModel,
  { compares, ranges = [], success, failure }: TxnCommand,
  context: ModelTxnContext,
): ModelTxnResult | ErrorCode {
  const succeeded =
    compares.every((compare) => compareHolds(versions.get(text(compare.key)), compare)) &&
    ranges.every((compare) => rangeCompareHolds(versions, compare));
  const branch: TxnBranchState = {
    versions,
    context,
    operations: succeeded ? success : failure,
    changed: new Map(),
    numbers: new Map(),
    added: new Map(),
    moved: new Set(),
    completed: new Map(),
    overruled: [],
    mayHaveSuccessor: new Set(),
    finished: new Set(),
    reset: new Set(),
    generatedIdCount: 0,
  };
  const results: TxnOperationResult[] = [];
  for (const operation of branch.operations) {
    const result = runOperation(branch, operation);
    if (typeof result === 'string') return result;
    results.push(result);
  }
  const events = [...branch.changed].map(([key, after]) => ({ key, before: versions.get(key), after }));
  return {
    succeeded,
    events,
    results,
    numbers: branch.numbers,
    added: branch.added,
    completed: branch.completed,
    overruled: branch.overruled,
  };
}

/** The key range that a read or a watch requests, or null if it requests no keys. */
export function requestedRange(request: Request | WatchRequest): ModelRange | null {
  if ('key' in request) return rangeOf(rangeOfKey(request.key));
  return 'to' in request ? rangeOf(request) : null;
}

export function rangeOf({ from, to }: { readonly from: Uint8Array; readonly to: Uint8Array }): ModelRange {
  return { from: text(from), to: text(to) };
}

function runOperation(branch: TxnBranchState, operation: TxnOperation): TxnOperationResult | ErrorCode {
  const { versions, changed, context } = branch;
  // A branch may write each key only once. The keys that it names are all distinct, but one of them may collide with a
  // key generated for a new journal entry.
  const isAlreadyWritten = 'key' in operation && operation.type !== 'get' && changed.has(text(operation.key));
  switch (operation.type) {
    case 'get': {
      const entry = currentEntry(branch, text(operation.key));
      return { type: 'entry', entry: entry && bytesOf(entry) };
    }
    case 'put': {
      // `keeps` is etcd's ignore_value and ignore_lease: the key must exist, and keeps its value or its lease.
      const { keeps, keepLease = keeps?.lease } = operation;
      const key = text(operation.key);
      const before = versions.get(key);
      // There is only one simulated cluster, so no copy has a `copiedMs`.
      const { copyOf } = operation;
      if (
        copyOf &&
        versions.erasures.some(({ revision, covers }) => revision > copyOf.revision && covers(key))
      )
        return 'KVD_CONDITION_FALSE';
      if (keeps && before === null) return 'KVD_NOT_FOUND';
      if (operation.lease !== 0 && !context.isLease(operation.lease)) return 'KVD_LEASE_NOT_FOUND';
      if (isAlreadyWritten) return 'KVD_BAD_REQUEST';
      const value = keeps?.value && before !== null ? before.value : text(operation.value);
      const newExpiresMs =
        operation.ttlMs === undefined ? undefined : versions.expiryClockMs + operation.ttlMs;
      const { lease = 0, expiresMs } = keepLease
        ? (before ?? {})
        : { lease: operation.lease, expiresMs: newExpiresMs };
      changed.set(key, putEntry(versions, key, value, lease, expiresMs));
      return { type: 'put' };
    }
    case 'add': {
      const key = text(operation.key);
      const before = versions.get(key);
      const number = before === null ? 0n : parseInt64(before.value);
      const sum = number === null ? null : parseInt64(String(number + operation.delta));
      if (sum === null) return 'KVD_NOT_AN_INTEGER';
      if (isAlreadyWritten) return 'KVD_BAD_REQUEST';
      changed.set(key, putEntry(versions, key, String(sum), before?.lease ?? 0, before?.expiresMs));
      return { type: 'added', value: sum };
    }
    case 'delete': {
      if (isAlreadyWritten) return 'KVD_BAD_REQUEST';
      const key = text(operation.key);
      const exists = versions.get(key) !== null;
      if (exists) changed.set(key, null);
      return { type: 'deleted', deleted: exists ? 1 : 0 };
    }
    case 'delete-range': {
      const keys = versions.keysDeletedBy(rangeOf(operation), branch.context.clusterVersion);
      for (const key of keys) changed.set(key, null);
      return { type: 'deleted', deleted: keys.length };
    }
    case 'append': {
      const prefix = `kvd/journal/${utf8(operation.journal)}/`;
      const last = branch.numbers.get(prefix) ?? branch.context.lastNumber(prefix);
      if (operation.ifLast !== undefined && operation.ifLast !== last) return 'KVD_CONDITION_FALSE';
      const index = nextNumber(branch, prefix, digits);
      const key = prefix + digits(index);
      if (changed.has(key)) return 'KVD_BAD_REQUEST';
      changed.set(key, putEntry(versions, key, text(operation.value)));
      return { type: 'appended', index };
    }
    case 'enqueue':
      return enqueueOrStart(branch, operation);
    case 'cancel-job':
      return cancelJob(branch, operation);
    case 'signal-job':
      return signalJob(branch, operation);
    case 'add-wait':
      return addWait(branch, operation);
    case 'call-job':
      return callJob(branch, operation);
    case 'withdraw-wait':
      return withdrawWait(branch, operation);
    case 'move-wait':
      return moveWait(branch, operation);
    case 'move-job':
      return applyMove(branch, operation);
    case 'complete-job':
    case 'fail-job':
    case 'release-job':
    case 'suspend-job':
    case 'retry-job':
    case 'run-job-now':
    case 'remove-job':
    case 'resume-job':
    case 'request-cancel':
      return applyJobEvent(branch, operation);
    case 'record-step':
      return recordStep(branch, operation);
  }
}

export function bytesOf(entry: ModelEntry) {
  return {
    ...entry,
    key: Buffer.from(entry.key, 'latin1'),
    value: Buffer.from(entry.value, 'latin1'),
  };
}

/** Parses a signed 64-bit decimal number as `add` writes it. Returns null for anything else. */
function parseInt64(value: string): bigint | null {
  if (!/^(0|-?[1-9]\d{0,18})$/.test(value)) return null;
  const number = BigInt(value);
  return BigInt.asIntN(64, number) === number ? number : null;
}

function compareHolds(entry: ModelEntry | null, compare: Compare): boolean {
  if (compare.target === 'exists') return (entry !== null) === compare.exists;
  if (compare.target === 'value') {
    if (entry === null) return compare.comparison === '!=';
    const wanted = text(compare.value);
    return satisfiesComparison(entry.value < wanted ? -1 : entry.value > wanted ? 1 : 0, compare.comparison);
  }
  const fieldsByTarget = {
    version: entry?.version,
    'create-revision': entry?.createRevision,
    'mod-revision': entry?.modRevision,
    lease: entry?.lease,
  };
  return satisfiesComparison((fieldsByTarget[compare.target] ?? 0) - compare.number, compare.comparison);
}

function rangeCompareHolds(versions: MvccModel, compare: RangeCompare): boolean {
  const keys = versions.keysIn(rangeOf(compare));
  const { from: key } = compare;
  if (compare.target === 'value')
    return keys.every((each) => compareHolds(versions.get(each), { ...compare, key }));
  const { target, comparison, number } = compare;
  if (target === 'count') return satisfiesComparison(keys.length - number, comparison);
  return keys.every((each) => compareHolds(versions.get(each), { key, target, comparison, number }));
}

/** True if the comparison holds. `difference` is negative, zero or positive, like the result of a sort comparator. */
function satisfiesComparison(difference: number, comparison: '=' | '!=' | '<' | '>'): boolean {
  if (comparison === '=') return difference === 0;
  if (comparison === '!=') return difference !== 0;
  return comparison === '<' ? difference < 0 : difference > 0;
}
