/**
 * Implements etcd's Txn RPC. The writes of a transaction become one kvd command, an entry in the replicated log. Its
 * reads are performed afterward, at the command's revision or the one before, since kvd can read past revisions. The
 * response can therefore be as large as that of any other read (response-memory.ts). There are three strategies:
 *
 * - `readOnly()`: everything is read at one revision, and no command is sent.
 * - `writeDirectly()`: the conditions and the writes of both branches become one command.
 * - `writeOptimistically()`, if there is a nested transaction or a read of a past revision: the conditions are
 *   evaluated here, at one revision. The writes of the chosen branches become one command, which applies only if
 *   nothing that was read has changed. Otherwise the attempt is repeated. An unreadable past revision is thus detected
 *   before anything is written.
 *
 * A transaction's `path` lists the branches that it took, including those of nested transactions, with their
 * operations. `caller` is the context of the client's call.
 */
import { type Consistency, rangeOfKey } from '@kvd/store-protocol';
import type { RequestOp, TxnRequest, TxnResponseDraft } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { status } from '../services/status.js';
import { conditionsOf } from './compares.js';
import { ConditionEvaluator, RequestedRevisionCompacted } from './condition-evaluator.js';
import { type KeyRange, rangeOf } from './ranges.js';
import { checkReadable, currentRevision, retryIfCompacted } from './reads.js';
import { operationsOf, type TxnOutcome, TxnResponseBuilder } from './txn-responses.js';
import { checkTxn } from './txn-validation.js';
import { writesOf } from './txn-writes.js';
import { readAfterChange, transact } from './writes.js';

export async function txn(caller: Caller, request: TxnRequest): Promise<TxnResponseDraft> {
  checkTxn(request);
  // An attempt is retried if a revision that it reads gets compacted. That cannot apply a write twice: once an attempt
  // has written, `readAfterChange()` reports every read error as a timeout, which is not retried.
  const attempt = async (): Promise<TxnResponseDraft> => {
    const outcome = isReadOnly(request) ? await readOnly(caller, request) : await write(caller, request);
    const pendingResponses = new TxnResponseBuilder(caller, outcome).build(outcome.path);
    const responses = await (outcome.changed ? readAfterChange(pendingResponses) : pendingResponses);
    return { ...responses, header: caller.headers.at(outcome.revision) };
  };
  return retryIfCompacted(caller, attempt, (error) => error instanceof RequestedRevisionCompacted);
}

function isReadOnly({ success, failure }: TxnRequest): boolean {
  return [...success, ...failure].every(
    ({ request_range: range, request_txn: nestedTxn }) =>
      range !== null || (nestedTxn !== null && isReadOnly(nestedTxn)),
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
  const revision = await currentRevision(caller, consistency);
  const evaluator = new ConditionEvaluator(caller, revision, consistency);
  const path = await evaluator.pathOf(request);
  return { path, revision, changed: false, deleted: [], pastReads: evaluator.pastReads };
}

async function write(caller: Caller, request: TxnRequest): Promise<TxnOutcome> {
  const operations = [...request.success, ...request.failure];
  await checkReadable(caller, rangesReturnedBy(operations));
  const needsOptimisticWrite = ({ request_txn: nestedTxn, request_range: range }: RequestOp): boolean =>
    nestedTxn !== null || (range !== null && range.revision !== 0);
  if (operations.some(needsOptimisticWrite)) return writeOptimistically(caller, request);
  const outcome = await writeDirectly(caller, request);
  if (outcome.changed || !operationsOf(outcome.path).some(isRange) || !caller.ports.hasUsedKeyTtls())
    return outcome;
  // The command created no revision, so the one that it names may contain keys that it found expired (EXPIRY.md, X4).
  // It had no effect, and can be evaluated again at a revision without such keys.
  const repeated = await readOnly(caller, request);
  if (repeated.revision === outcome.revision) return outcome;
  return operationsOf(repeated.path).every(isRange) ? repeated : writeOptimistically(caller, request);
}

const isRange = (operation: RequestOp): boolean => operation.request_range !== null;

async function writeDirectly(caller: Caller, request: TxnRequest): Promise<TxnOutcome> {
  const success = writesOf(request.success);
  const failure = writesOf(request.failure);
  const result = await transact(
    caller,
    conditionsOf(request.compare),
    success.operations,
    failure.operations,
  );
  const steps = (result.succeeded ? request.success : request.failure).map((operation) => ({ operation }));
  const writes = result.succeeded ? success : failure;
  return {
    path: { succeeded: result.succeeded, steps },
    revision: result.revision,
    pastReads: new Map(),
    ...writes.outcomeOf(result.results),
  };
}

/** Retries the transaction until nothing that it read has changed in the meantime, or until the timeout. */
async function writeOptimistically(caller: Caller, request: TxnRequest): Promise<TxnOutcome> {
  const deadlineMs = performance.now() + caller.timeoutMs;
  while (performance.now() < deadlineMs) {
    caller.memory.clear();
    const evaluator = new ConditionEvaluator(caller, await currentRevision(caller), 'linearizable');
    const path = await evaluator.pathOf(request);
    const writes = writesOf(operationsOf(path));
    // `historyFrom` makes the command fail if one of the past revisions that were read has been compacted since. The
    // next attempt then fails on reading that revision, and the client gets the error.
    const pastRevisions = [...evaluator.pastReads.values()].map((pastRead) => pastRead.revision);
    const preconditions =
      pastRevisions.length > 0 ? { historyFrom: Math.min(...pastRevisions) + 1 } : undefined;
    const { succeeded, revision, results } = await transact(
      caller,
      // The evaluator's `compares` and `ranges` are the conditions that nothing it read has changed.
      evaluator,
      writes.operations,
      [],
      preconditions,
    );
    if (succeeded) return { path, revision, pastReads: evaluator.pastReads, ...writes.outcomeOf(results) };
  }
  throw status('timedOut');
}

/** The ranges whose keys the responses to these operations reveal. */
function rangesReturnedBy(operations: readonly RequestOp[]): readonly KeyRange[] {
  return operations.flatMap(
    ({ request_range: range, request_put: put, request_delete_range: deletion, request_txn: nestedTxn }) => {
      if (nestedTxn !== null) return rangesReturnedBy([...nestedTxn.success, ...nestedTxn.failure]);
      if (range !== null) return [rangeOf(range)];
      if (put?.prev_kv === true) return [rangeOfKey(put.key)];
      return deletion?.prev_kv === true ? [rangeOf(deletion)] : [];
    },
  );
}
