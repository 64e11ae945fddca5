/**
 * Implements the Txn RPC. The writes of a transaction become one kvd command. Its reads are performed afterward, at the
 * command's revision or the one before, since kvd can read past revisions. Its response can therefore be as large as
 * any other.
 *
 *     read-only            everything is read at one revision; no command
 *     writes               conditions and writes become one command; the reads follow
 *     nested, or reads     optimistic concurrency: the conditions are evaluated at one revision, and the writes
 *     a past revision      become one command, conditional on nothing that was read having changed. Otherwise
 *                          it retries. So an unreadable revision is detected before anything is written.
 *
 * Below cluster version `ETCD_LEVEL`, a put that keeps the key's value or lease also takes the last path, and so
 * requires read permission.
 */
import {
  type Compare as KvdCompare,
  type Consistency,
  type Entry,
  ETCD_LEVEL,
  KEY_BYTES_MAX,
  type RangeCompare,
  rangeOfKey,
  type Revision,
  type TxnOperation,
  type TxnOperationResult,
  VALUE_BYTES_MAX,
} from '@kvd/protocol';
import type {
  Compare,
  PutRequest,
  RangeRequest,
  RequestOp,
  TxnRequest,
  TxnResponseDraft,
} from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { kvdRevision, leaseNumberOf } from '../services/id-mapping.js';
import { isStatus, status, StatusError } from '../services/status.js';
import { guardsOf, holdsFor } from './compares.js';
import { checkRange, findRange } from './range.js';
import { holds, isEmpty, isOneKey, type KeyRange, rangeOf, without } from './ranges.js';
import {
  checkReadable,
  type RangeResult,
  presentRevision,
  readKey,
  readRange,
  retryIfCompacted,
} from './reads.js';
import {
  TxnResponseBuilder,
  operationsOf,
  type TxnOutcome,
  type TxnPath,
  type TxnStep,
} from './txn-responses.js';
import { readAfterChange, transact } from './writes.js';

export async function txn(caller: Caller, request: TxnRequest): Promise<TxnResponseDraft> {
  checkTxn(request);
  // An attempt that has changed something never fails as compacted (`readAfterChange()`), so no change is applied
  // twice.
  const attempt = async (): Promise<TxnResponseDraft> => {
    const done = isReadOnly(request) ? await readOnly(caller, request) : await write(caller, request);
    const reading = new TxnResponseBuilder(caller, done).ofPath(done.path);
    const answers = await (done.changed ? readAfterChange(reading) : reading);
    return { ...answers, header: caller.headers.at(done.revision) };
  };
  return retryIfCompacted(caller, attempt, (error) => error instanceof RequestedRevisionCompacted);
}

/** A revision that the client specified has been compacted, so a retry would fail too. */
class RequestedRevisionCompacted extends StatusError {
  constructor() {
    const { code, message } = status('compacted');
    super(code, message);
  }
}

function isReadOnly({ success, failure }: TxnRequest): boolean {
  return [...success, ...failure].every(
    ({ request_range: range, request_txn: inner }) => range !== null || (inner !== null && isReadOnly(inner)),
  );
}

/** As in etcd, a transaction is served from local state if it consists only of serializable ranges. */
function consistencyOf({ success, failure }: TxnRequest): Consistency {
  const operations = [...success, ...failure];
  const isSerializable =
    operations.length > 0 && operations.every((each) => each.request_range?.serializable);
  return isSerializable ? 'stale' : 'linearizable';
}

async function readOnly(caller: Caller, request: TxnRequest): Promise<TxnOutcome> {
  const consistency = consistencyOf(request);
  const revision = await presentRevision(caller, consistency);
  const evaluator = new ConditionEvaluator(caller, revision, consistency);
  const path = await evaluator.pathOf(request);
  return { path, revision, changed: false, deleted: [], past: evaluator.past };
}

async function write(caller: Caller, request: TxnRequest): Promise<TxnOutcome> {
  const operations = [...request.success, ...request.failure];
  await checkReadable(caller, rangesReturnedBy(operations));
  const needsPlan = ({ request_txn: inner, request_put: put, request_range: range }: RequestOp): boolean =>
    inner !== null || (put !== null && readsToKeep(caller, put)) || (range !== null && range.revision !== 0);
  return operations.some(needsPlan) ? writeOptimistically(caller, request) : writeDirectly(caller, request);
}

export function keepsSomething(put: PutRequest): boolean {
  return put.ignore_value || put.ignore_lease;
}

/**
 * True if the put keeps its key's value or lease, and not all members support that natively, so the key must be read
 * first.
 */
function readsToKeep({ ports }: Caller, put: PutRequest): boolean {
  return keepsSomething(put) && ports.replica.status().level < ETCD_LEVEL;
}

async function writeDirectly(caller: Caller, request: TxnRequest): Promise<TxnOutcome> {
  const success = writesOf(request.success);
  const failure = writesOf(request.failure);
  const result = await transact(caller, guardsOf(request.compare), success.operations, failure.operations);
  const steps = (result.succeeded ? request.success : request.failure).map((operation) => ({ operation }));
  const writes = result.succeeded ? success : failure;
  return {
    path: { succeeded: result.succeeded, steps },
    revision: result.revision,
    past: new Map(),
    ...writes.outcomeOf(result.results),
  };
}

/** Retries the transaction until nothing that it read has changed in the meantime, or until the timeout. */
async function writeOptimistically(caller: Caller, request: TxnRequest): Promise<TxnOutcome> {
  const endMs = performance.now() + caller.timeoutMs;
  while (performance.now() < endMs) {
    const evaluator = new ConditionEvaluator(caller, await presentRevision(caller), 'linearizable');
    const path = await evaluator.pathOf(request);
    const writes = writesOf(operationsOf(path), evaluator.kept);
    // If a revision that was read is compacted first, this fails, and so does the next attempt when it reads it.
    const revisions = [...evaluator.past.values()].map((found) => found.revision);
    const preconditions = revisions.length > 0 ? { historyFrom: Math.min(...revisions) + 1 } : undefined;
    const { succeeded, revision, results } = await transact(
      caller,
      evaluator,
      writes.operations,
      [],
      preconditions,
    );
    if (succeeded) return { path, revision, past: evaluator.past, ...writes.outcomeOf(results) };
  }
  throw status('timedOut');
}

/** The ranges whose keys the responses to these operations reveal. */
function rangesReturnedBy(operations: readonly RequestOp[]): readonly KeyRange[] {
  return operations.flatMap(
    ({ request_range: range, request_put: put, request_delete_range: deletion, request_txn: inner }) => {
      if (inner !== null) return rangesReturnedBy([...inner.success, ...inner.failure]);
      if (range !== null) return [rangeOf(range)];
      if (put?.prev_kv === true) return [rangeOfKey(put.key)];
      return deletion?.prev_kv === true ? [rangeOf(deletion)] : [];
    },
  );
}

/**
 * Evaluates conditions at one revision, and records the read set that must stay unchanged for the result to remain
 * valid.
 */
class ConditionEvaluator {
  readonly #caller: Caller;
  readonly #revision: Revision;
  readonly #consistency: Consistency;
  readonly compares: KvdCompare[] = [];
  readonly ranges: RangeCompare[] = [];
  /** The values read for puts that keep the key's value or lease. */
  readonly kept = new Map<PutRequest, Uint8Array>();
  /** The results of reads at past revisions. */
  readonly past = new Map<RangeRequest, RangeResult>();

  constructor(caller: Caller, revision: Revision, consistency: Consistency) {
    this.#caller = caller;
    this.#consistency = consistency;
    this.#revision = revision;
  }

  /** Finds the branches to take. All conditions are about the state before the transaction. */
  async pathOf(request: TxnRequest): Promise<TxnPath> {
    let succeeded = true;
    for (const compare of request.compare) {
      if (await this.#holds(compare)) continue;
      succeeded = false;
      break;
    }
    const steps: TxnStep[] = [];
    for (const operation of succeeded ? request.success : request.failure) {
      const { request_txn: txnWithin, request_put: put, request_range: range } = operation;
      if (range !== null && range.revision !== 0) this.past.set(range, await this.#readPast(range));
      if (put !== null && readsToKeep(this.#caller, put)) await this.#keep(put);
      steps.push(txnWithin === null ? { operation } : { operation, inner: await this.pathOf(txnWithin) });
    }
    return { succeeded, steps };
  }

  async #holds(compare: Compare): Promise<boolean> {
    if (isOneKey(compare)) {
      const entry = await this.#readKey(compare.key);
      return holdsFor(compare, entry === null ? [] : [entry]);
    }
    const range = rangeOf(compare);
    const { entries, count } = await readRange(this.#caller, range, this.#revision);
    this.ranges.push(
      { ...range, target: 'count', comparison: '=', number: count },
      { ...range, target: 'mod-revision', comparison: '<', number: this.#revision + 1 },
    );
    return holdsFor(compare, entries);
  }

  async #readPast(range: RangeRequest): Promise<RangeResult> {
    const revision = kvdRevision(range.revision);
    if (revision < 0) throw new RequestedRevisionCompacted();
    if (revision > this.#revision) throw status('futureRevision');
    try {
      return await findRange(this.#caller, range, revision, this.#consistency);
    } catch (error) {
      throw isStatus(error, 'compacted') ? new RequestedRevisionCompacted() : error;
    }
  }

  async #keep(put: PutRequest): Promise<void> {
    const entry = await this.#readKey(put.key);
    if (entry === null) throw status('keyNotFound');
    this.kept.set(put, entry.value);
  }

  async #readKey(key: Uint8Array): Promise<Entry | null> {
    const { entry } = await readKey(this.#caller, key, this.#revision);
    this.compares.push({ key, target: 'mod-revision', comparison: '=', number: entry?.modRevision ?? 0 });
    return entry;
  }
}

/* Validation rejects the transactions that etcd rejects: too many operations, a missing key, or two changes to one key. */

/** The maximum number of conditions, and of operations in each branch, including those of nested transactions. */
const OPERATIONS_MAX = 128;
/** The limit across all branches. Each put is checked against each deletion, which blocks the replica meanwhile. */
const ALL_OPERATIONS_MAX = 4_096;

interface Touched {
  /** Key strings, with one character per byte. */
  readonly puts: ReadonlySet<string>;
  readonly deletes: readonly KeyRange[];
}

/** @throws StatusError */
function checkTxn(txn: TxnRequest): void {
  checkOperations(txn, OPERATIONS_MAX);
  if (countOperations(txn) > ALL_OPERATIONS_MAX) throw status('tooManyOps');
  touchedBy(txn.success);
  touchedBy(txn.failure);
}

/** @throws StatusError */
export function checkPut(request: PutRequest): void {
  if (request.key.length === 0) throw status('emptyKey');
  if (request.ignore_value && request.value.length > 0) throw status('valueProvided');
  if (request.ignore_lease && request.lease !== 0) throw status('leaseProvided');
  if (request.key.length > KEY_BYTES_MAX || request.value.length > VALUE_BYTES_MAX) throw status('tooLarge');
}

function checkOperations({ compare, success, failure }: TxnRequest, max: number): void {
  const count = Math.max(compare.length, success.length, failure.length);
  if (count > max) throw status('tooManyOps');
  for (const each of compare) rangeOf(each);
  for (const each of [...success, ...failure]) {
    if (each.request_range !== null) checkRange(each.request_range);
    else if (each.request_put !== null) checkPut(each.request_put);
    else if (each.request_delete_range !== null) rangeOf(each.request_delete_range);
    else if (each.request_txn !== null) checkOperations(each.request_txn, max - count);
    else throw status('keyNotFound');
  }
}

function countOperations({ success, failure }: TxnRequest): number {
  return [...success, ...failure].reduce(
    (sum, { request_txn: inner }) => sum + 1 + (inner === null ? 0 : countOperations(inner)),
    0,
  );
}

/**
 * What the operations put and delete, whichever branches are taken. No key may be put twice, or put and deleted.
 * Deletions may overlap.
 */
function touchedBy(operations: readonly RequestOp[]): Touched {
  const own = operations.flatMap(({ request_delete_range: each }) => (each === null ? [] : [rangeOf(each)]));
  const deletes = [...own];
  const puts = new Set<string>();
  const add = (key: string, allowed?: ReadonlySet<string>): void => {
    const bytes = Buffer.from(key, 'latin1');
    if ((puts.has(key) && !allowed?.has(key)) || deletes.some((range) => holds(range, bytes)))
      throw status('duplicateKey');
    puts.add(key);
  };
  for (const { request_txn: txn } of operations) {
    if (txn === null) continue;
    const success = touchedBy(txn.success);
    const failure = touchedBy(txn.failure);
    for (const key of success.puts) add(key);
    // Only one of the two branches is executed.
    for (const key of failure.puts) add(key, success.puts);
    deletes.push(...success.deletes, ...failure.deletes);
  }
  for (const { request_put: put } of operations) if (put !== null) add(put.key.toString('latin1'));
  return { puts, deletes };
}

/**
 * The writes of a transaction as kvd operations. kvd allows only one change per key, so keys covered by an earlier
 * deletion are excluded from later ones.
 */
interface Writes {
  readonly operations: readonly TxnOperation[];
  /** Reads the results of these operations. */
  outcomeOf(results: readonly TxnOperationResult[]): {
    readonly changed: boolean;
    readonly deleted: readonly number[];
  };
}

/** `kept` holds the values read for puts that keep the key's value or lease. */
export function writesOf(requests: readonly RequestOp[], kept?: ReadonlyMap<PutRequest, Uint8Array>): Writes {
  const operations: TxnOperation[] = [];
  /** For each operation, the index of the deletion that it belongs to, or -1 for a put. */
  const owners: number[] = [];
  const taken: KeyRange[] = [];
  /** Keys that were deleted one by one. There are often many, so they are not compared with each other. */
  const takenKeys = new Set<string>();
  const takenRanges: KeyRange[] = [];
  for (const { request_put: put, request_delete_range: deletion } of requests) {
    if (put !== null) {
      operations.push(putOf(put, kept?.get(put)));
      owners.push(-1);
    } else if (deletion !== null) {
      const range = rangeOf(deletion);
      const isKey = isOneKey(deletion);
      const key = deletion.key.toString('latin1');
      const earlier = isKey && !takenKeys.has(key) ? takenRanges : taken;
      const parts = earlier.reduce<readonly KeyRange[]>(
        (left, each) => left.flatMap((part) => without(part, each)),
        isEmpty(range) ? [] : [range],
      );
      for (const part of parts) {
        operations.push(isKey ? { type: 'delete', key: deletion.key } : { type: 'delete-range', ...part });
        owners.push(taken.length);
      }
      taken.push(range);
      if (isKey) takenKeys.add(key);
      else takenRanges.push(range);
    }
  }
  return {
    operations,
    outcomeOf: (results) => {
      const deleted = taken.map(() => 0);
      for (const [i, result] of results.entries())
        if (result.type === 'deleted')
          deleted[owners[i] ?? 0] = (deleted[owners[i] ?? 0] ?? 0) + result.deleted;
      return { changed: owners.includes(-1) || deleted.some((count) => count > 0), deleted };
    },
  };
}

function putOf(put: PutRequest, read: Uint8Array | undefined): TxnOperation {
  const { key, value, ignore_value: keepsValue, ignore_lease: keepsLease } = put;
  const operation = { type: 'put', key, value, lease: leaseNumberOf(put.lease) } as const;
  if (read !== undefined)
    return { ...operation, ...(keepsValue && { value: read }), ...(keepsLease && { keepLease: true }) };
  return keepsSomething(put) ? { ...operation, keeps: { value: keepsValue, lease: keepsLease } } : operation;
}
