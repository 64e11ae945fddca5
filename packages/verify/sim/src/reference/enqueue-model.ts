/**
 * The reference model of the operation `enqueue`. queue-model.ts describes the keys of a job. The capabilities `jobs`
 * and `strict-queues` changed how queues behave. The model reproduces older clusters too.
 */
import { createHash } from 'node:crypto';
import {
  CANCEL_REQUEST,
  type Enqueue as EnqueueOperation,
  type EnqueueDone,
  type ErrorCode,
  supports,
} from '@kvd/store-protocol';
import { digits, putEntry, text, utf8 } from './entries.js';
import {
  groupValueOf,
  endOf,
  isAwaited,
  isRetained,
  isBlocked,
  membersOf,
  parentOf,
  placeOf,
  signalsOf,
  subkeyPrefix,
} from './job-records.js';
import {
  currentEntry,
  currentView,
  hasLifeCycle,
  deleteIfStored,
  hasStrictQueues,
  type ModelTxnContext,
  nextNumber,
  storedView,
  type TxnBranchState,
} from './txn-branch.js';
import { parseDoneRecord, parseJsonRecord } from './versions.js';

/** The options of a new job. `call-job` has them too. */
type Enqueue = Omit<EnqueueOperation, 'type'>;

/** Rule J19: what a child takes from its parent's call. */
export interface CallIdentity {
  readonly id: string;
  readonly keySeed: string;
}

export function hashedIdentity(call: string): CallIdentity {
  const hash = createHash('sha256').update(call).digest('hex');
  const fraction = BigInt(`0x${hash.slice(0, 12)}`).toString();
  return { id: `auto-${hash.slice(12, 36)}`, keySeed: `0.${fraction.padStart(15, '0')}` };
}

/** Rule J20: an `enqueue` that a signal to its id follows replaces a completed job with the default reservation, or else must not be in vain. */
export function enqueueOrStart(branch: TxnBranchState, operation: EnqueueOperation): EnqueueDone | ErrorCode {
  const { operations, context } = branch;
  const [prefix, id] = [`kvd/queue/${utf8(operation.queue)}/`, utf8(operation.id)];
  const isSignaled = operations
    .slice(operations.indexOf(operation))
    .some((each) => each.type === 'signal-job' && each.queue === operation.queue && each.id === operation.id);
  const stored = storedView(branch);
  const end =
    isSignaled && supports(context.clusterVersion, 'clean-cancellation') && endOf(stored, prefix, id);
  if (!end) return enqueue(branch, operation);
  const { keepMs, canceled } = (end.name === 'done' ? parseDoneRecord : parseJsonRecord)(end.entry.value);
  const isReplaced = end.name === 'done' && keepMs === 3_600_000 && parentOf(stored, prefix, id) === null;
  const enqueued = enqueue(branch, operation, isReplaced);
  if (typeof enqueued === 'string' || enqueued.added || branch.added.has(`${prefix}job/${id}`))
    return enqueued;
  return end.name === 'failed' && canceled !== true ? enqueued : 'KVD_CONDITION_FALSE';
}

/** Adds a job, unless a job with this id exists. If the id is empty, one is generated. */
export function enqueue(
  branch: TxnBranchState,
  operation: Enqueue,
  replacesEndedJob = false,
  call = operation.identity === undefined ? undefined : hashedIdentity(operation.identity),
): EnqueueDone | ErrorCode {
  const { versions, changed, context } = branch;
  const prefix = `kvd/queue/${utf8(operation.queue)}/`;
  const derivedId = call && currentEntry(branch, `${prefix}job/${call.id}`) === null ? call.id : undefined;
  const id = operation.id || (derivedId ?? generateJobId(branch, prefix));
  const encodedId = utf8(id);
  const jobKey = `${prefix}job/${encodedId}`;
  if (hasStrictQueues(context) && branch.added.has(jobKey)) return { type: 'enqueued', id, added: false };
  const doneKey = `${prefix}done/${encodedId}`;
  const hasFinishedInBranch = (changed.get(doneKey) ?? null) !== null;
  // A job keeps its id until its parent has seen its end, unless it adds its own successor.
  const stored = storedView(branch);
  const isNeeded = isAwaited(stored, prefix, encodedId) || isRetained(stored, prefix, encodedId);
  const replacesFinishedJob =
    (replacesEndedJob && endOf(stored, prefix, encodedId) !== null && !branch.moved.has(jobKey)) ||
    ((isRetentionExpired(branch, doneKey) || branch.mayHaveSuccessor.has(jobKey)) &&
      (hasFinishedInBranch || !hasStrictQueues(context) || !isNeeded));
  if (currentEntry(branch, jobKey) !== null && !replacesFinishedJob)
    return { type: 'enqueued', id, added: false };

  const [waitingKey, waitingValue] = allocateWaitingKey(branch, prefix, encodedId, operation);
  if (changed.has(waitingKey)) return 'KVD_BAD_REQUEST';
  // Events follow the order of `changed`. Deleting first moves a key that is already there to the end.
  changed.delete(jobKey);
  changed.set(jobKey, putEntry(versions, jobKey, jobRecordOf(operation, context, call)));
  changed.set(waitingKey, putEntry(versions, waitingKey, waitingValue));
  // The successor inherits the parent. A job that a worker of release 0.3.0 requeues keeps its attempt count and its notes.
  const isDeleted = (kind: string): boolean => changed.get(`${prefix}${kind}/${encodedId}`) === null;
  const isRawRequeue = !branch.moved.has(jobKey) && isDeleted('running') && !isDeleted('tries');
  const keptKinds = [...(hasFinishedInBranch ? ['parent'] : []), ...(isRawRequeue ? ['tries', 'notes'] : [])];
  // It also inherits the unread signals, and a request to cancel.
  const inherited =
    hasLifeCycle(context) && branch.finished.has(jobKey)
      ? [
          ...signalsOf(currentView(branch), prefix, encodedId).map(({ key }) => key),
          subkeyPrefix(prefix, 'wait', encodedId) + CANCEL_REQUEST,
        ]
      : [];
  branch.added.set(
    jobKey,
    new Set([waitingKey, ...keptKinds.map((kind) => `${prefix}${kind}/${encodedId}`), ...inherited]),
  );
  // Delete the keys of the previous job with this id. In newer clusters, queue-model.ts does that.
  if (replacesFinishedJob && !hasStrictQueues(context))
    for (const kind of ['done', 'error', 'notes', 'tries'])
      deleteIfStored(branch, `${prefix}${kind}/${encodedId}`);
  return { type: 'enqueued', id, added: true };
}

/** Tries a base id, then the same with the suffixes `.2`, `.3` and so on, until one is unused. */
function generateJobId(branch: TxnBranchState, prefix: string): string {
  const { clusterVersion, position, wallMs } = branch.context;
  const baseId = supports(clusterVersion, 'jobs')
    ? ['auto', wallMs.toString(36), position.toString(36)].join('-')
    : String(position);
  for (;;) {
    branch.generatedIdCount += 1;
    const id = branch.generatedIdCount === 1 ? baseId : `${baseId}.${branch.generatedIdCount}`;
    if (currentEntry(branch, `${prefix}job/${utf8(id)}`) === null) return id;
  }
}

/** True if `doneKey` records a finished job whose `keepMs` has passed, so that its id can be reused. */
function isRetentionExpired({ versions, changed, context }: TxnBranchState, doneKey: string): boolean {
  if (!supports(context.clusterVersion, 'jobs')) return false;
  const doneEntry = (hasStrictQueues(context) ? changed.get(doneKey) : null) ?? versions.get(doneKey);
  const { keepMs, endMs } = parseDoneRecord(doneEntry?.value);
  return keepMs === 0 || Number(endMs) + Number(keepMs) <= context.wallMs;
}

/**
 * Returns the key under which a new job waits, and its value. The key is `ready/ORDER` or `later/TIME-ORDER`, or
 * `group/ID` for a job of a group. The job gets the next sequence number.
 */
function allocateWaitingKey(
  branch: TxnBranchState,
  prefix: string,
  id: string,
  { delayMs, terms: extendedOptions, group = null }: Enqueue,
): readonly [key: string, value: string] {
  const { wallMs } = branch.context;
  const { priority = 0, startMs = 0 } = extendedOptions ?? {};
  // 0 means that the job can run at once.
  const dueMs = Math.max(delayMs === 0 ? 0 : wallMs + delayMs, startMs > wallMs ? startMs : 0);
  if (group !== null) {
    const stored = storedView(branch);
    const blockedPlaces = membersOf(stored, prefix)
      .filter((member) => member.group === utf8(group) && isBlocked(stored, prefix, member))
      .map(({ order }) => placeOf(order));
    // The new job follows the group's blocked jobs, even if a client wrote them with numbers not yet given out.
    const number =
      Math.max(branch.numbers.get(prefix) ?? branch.context.lastNumber(prefix), ...blockedPlaces) + 1;
    branch.numbers.set(prefix, number);
    return [
      `${prefix}group/${id}`,
      groupValueOf(utf8(group), priorityPrefixOf(priority) + digits(number), dueMs),
    ];
  }
  const keySuffixOf = (number: number): string => {
    const order = priorityPrefixOf(priority) + digits(number);
    return dueMs === 0 ? `ready/${order}` : `later/${digits(dueMs)}-${order}`;
  };
  return [prefix + keySuffixOf(nextNumber(branch, prefix, keySuffixOf)), id];
}

/**
 * Priority 5 gives `+999994-`, and -5 gives `:000005-`. `+` sorts before the digits and `:` after them, so higher
 * priorities come first in key order.
 */
function priorityPrefixOf(priority: number): string {
  if (priority === 0) return '';
  if (priority > 0) return `+${String(999_999 - priority).padStart(6, '0')}-`;
  return `:${String(-priority).padStart(6, '0')}-`;
}

/** The value of `job/ID`. The JSON is written by hand, because `data` is stored verbatim. */
function jobRecordOf(
  {
    data,
    attempts,
    backoffMs,
    terms: extendedOptions,
    group = null,
    maxBackoffMs = null,
    named = {},
  }: Enqueue,
  { clusterVersion, wallMs }: ModelTxnContext,
  call: CallIdentity | undefined,
): string {
  const { attemptTimeoutMs = 0, keepMs = 0 } = extendedOptions ?? {};
  const optionalFields = [
    attemptTimeoutMs > 0 ? `,"attemptTimeoutMs":${attemptTimeoutMs}` : '',
    keepMs > 0 ? `,"keepMs":${keepMs}` : '',
    call ? `,"addedMs":${call.keySeed}` : '',
    supports(clusterVersion, 'jobs') ? `,"${call ? 'calledMs' : 'addedMs'}":${wallMs}` : '',
  ].join('');
  const groupField = group === null ? '' : `,"group":${JSON.stringify(utf8(group))}`;
  const maxBackoffField = maxBackoffMs === null ? '' : `,"maxBackoffMs":${maxBackoffMs}`;
  const namedFields = Object.entries(named)
    .map(([name, value]) => `,"${name}":${value}`)
    .join('');
  return `{"data":${text(data)}${groupField}${maxBackoffField}${namedFields},"attempts":${attempts},"backoffMs":${backoffMs}${optionalFields}}`;
}
