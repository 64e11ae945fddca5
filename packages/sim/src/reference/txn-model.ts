/**
 * The simulator's reference model of transactions: exactly as @kvd/protocol specifies them, on plain maps. The replicas
 * are compared with it. As in etcd, the compares select the `success` or the `failure` branch. `versions` is the stored
 * keyspace, which this file only reads; the result lists the changes as events.
 *
 * Transactions also append to journals (append-only lists under `kvd/journal/NAME/`), and add and move jobs. A job
 * queue is a set of keys under `kvd/queue/NAME/`: `job/ID` holds a job's data, and `ready/ORDER`, `later/TIME-ORDER`,
 * `running/ID`, `failed/ID` or `done/ID` its state. ORDER is an optional priority prefix plus a 16-digit sequence
 * number. `tries/ID`, `error/ID`, `notes/ID` and `crashes/ID` hold a job's attempt count, last error, progress and
 * count of worker crashes. queue-model.ts describes all keys.
 *
 * JOBS_VERSION and STRICT_QUEUES_VERSION are cluster versions that changed how queues behave. The model reproduces
 * older clusters too.
 */
import {
  type Compare,
  type ErrorCode,
  JOBS_VERSION,
  type RangeCompare,
  rangeOfKey,
  type Request,
  STRICT_QUEUES_VERSION,
  type TxnCommand,
  type TxnOperation,
  type TxnOperationResult,
  type WatchRequest,
} from '@kvd/protocol';
import {
  parseDoneRecord,
  type ModelEntry,
  type ModelEvent,
  type ModelRange,
  parseJsonRecord,
  type MvccModel,
  nonNegativeInteger,
} from './versions.js';

type Enqueue = Extract<TxnOperation, { type: 'enqueue' }>;
type MoveJob = Extract<TxnOperation, { type: 'move-job' }>;

/** Sequence numbers and times in keys are padded to this many digits. */
const NUMBER_DIGITS = 16;
/** A job's result is kept at least this long, even if its id can be reused earlier. */
const RESULT_KEEP_MS_MIN = 60_000;

export interface ModelTxnResult {
  readonly succeeded: boolean;
  readonly events: readonly ModelEvent[];
  readonly results: readonly TxnOperationResult[];
  /** The last sequence number of each journal and queue that has new keys, by key prefix. */
  readonly numbers: ReadonlyMap<string, number>;
  /** The keys of the jobs that were added, each with the key under which the job waits. */
  readonly added: ReadonlyMap<string, string>;
}

/** The context that a transaction needs besides the keys. */
export interface ModelTxnContext {
  /** True if the lease exists. */
  readonly isLease: (lease: number) => boolean;
  /** The last sequence number that the journal or queue with this key prefix has used. */
  readonly lastNumber: (prefix: string) => number;
  /** The command's unique position in the log, from which job ids are generated. */
  readonly position: number;
  readonly wallMs: number;
  /** The cluster version of the slot. */
  readonly clusterVersion: number;
}

/** The changes that the selected branch has made so far. `numbers` and `added` are as in `ModelTxnResult`. */
interface TxnBranchState {
  readonly versions: MvccModel;
  readonly context: ModelTxnContext;
  /** The new entry of each key changed so far, or null if the key is deleted. */
  readonly changed: Map<string, ModelEntry | null>;
  readonly numbers: Map<string, number>;
  readonly added: Map<string, string>;
  /** The number of job ids generated so far. */
  generatedIdCount: number;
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
    changed: new Map(),
    numbers: new Map(),
    added: new Map(),
    generatedIdCount: 0,
  };
  const results: TxnOperationResult[] = [];
  for (const operation of succeeded ? success : failure) {
    const result = runOperation(branch, operation);
    if (typeof result === 'string') return result;
    results.push(result);
  }
  const events = [...branch.changed].map(([key, after]) => ({ key, before: versions.get(key), after }));
  return { succeeded, events, results, numbers: branch.numbers, added: branch.added };
}

/** The entry that a put would create in the next revision. */
export function putEntry(
  versions: MvccModel,
  key: string,
  value: string,
  lease = 0,
  expiresMs?: number,
): ModelEntry {
  const before = versions.get(key);
  const modRevision = versions.revision + 1;
  const { createRevision = modRevision, version = 0 } = before ?? {};
  return {
    key,
    value,
    createRevision,
    modRevision,
    version: version + 1,
    lease,
    ...(expiresMs !== undefined && { expiresMs }),
  };
}

/** Converts bytes to this model's representation of them: a latin1 string, with one character per byte. */
export function text(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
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
      const keys = versions.keysIn(rangeOf(operation));
      for (const key of keys) changed.set(key, null);
      return { type: 'deleted', deleted: keys.length };
    }
    case 'append': {
      const prefix = `kvd/journal/${utf8(operation.journal)}/`;
      const index = nextNumber(branch, prefix, digits);
      const key = prefix + digits(index);
      if (changed.has(key)) return 'KVD_BAD_REQUEST';
      changed.set(key, putEntry(versions, key, text(operation.value)));
      return { type: 'appended', index };
    }
    case 'enqueue':
      return enqueue(branch, operation);
    case 'cancel-job':
    case 'signal-job':
    case 'add-wait':
    case 'call-job':
      throw new Error(`the reference model has no operation '${operation.type}'`);
    case 'move-job':
      return moveJob(branch, operation);
  }
}

function hasStrictQueues({ clusterVersion }: ModelTxnContext): boolean {
  return clusterVersion >= STRICT_QUEUES_VERSION;
}

// Adding jobs

/** Adds a job, unless a job with this id exists. If the id is empty, one is generated. */
function enqueue(branch: TxnBranchState, operation: Enqueue): TxnOperationResult | ErrorCode {
  const { versions, changed, context } = branch;
  const prefix = `kvd/queue/${utf8(operation.queue)}/`;
  const id = operation.id === '' ? generateJobId(branch, prefix) : operation.id;
  const encodedId = utf8(id);
  const jobKey = `${prefix}job/${encodedId}`;
  if (hasStrictQueues(context) && branch.added.has(jobKey)) return { type: 'enqueued', id, added: false };
  const replacesFinishedJob = isRetentionExpired(branch, `${prefix}done/${encodedId}`);
  if (currentEntry(branch, jobKey) !== null && !replacesFinishedJob)
    return { type: 'enqueued', id, added: false };

  const waitingKey = allocateWaitingKey(branch, prefix, operation);
  if (changed.has(waitingKey)) return 'KVD_BAD_REQUEST';
  // Events follow the order of `changed`. Deleting first moves a key that is already there to the end.
  changed.delete(jobKey);
  changed.set(jobKey, putEntry(versions, jobKey, jobRecordOf(operation, context)));
  changed.set(waitingKey, putEntry(versions, waitingKey, encodedId));
  branch.added.set(jobKey, waitingKey);
  // Delete the keys of the previous job with this id. In newer clusters, queue-model.ts does that.
  if (replacesFinishedJob && !hasStrictQueues(context))
    for (const kind of ['done', 'error', 'notes', 'tries'])
      deleteIfStored(branch, `${prefix}${kind}/${encodedId}`);
  return { type: 'enqueued', id, added: true };
}

/** Tries a base id, then the same with the suffixes `.2`, `.3` and so on, until one is unused. */
function generateJobId(branch: TxnBranchState, prefix: string): string {
  const { clusterVersion, position, wallMs } = branch.context;
  const baseId =
    clusterVersion < JOBS_VERSION
      ? String(position)
      : ['auto', wallMs.toString(36), position.toString(36)].join('-');
  for (;;) {
    branch.generatedIdCount += 1;
    const id = branch.generatedIdCount === 1 ? baseId : `${baseId}.${branch.generatedIdCount}`;
    if (currentEntry(branch, `${prefix}job/${utf8(id)}`) === null) return id;
  }
}

/** True if `doneKey` records a finished job whose `keepMs` has passed, so that its id can be reused. */
function isRetentionExpired({ versions, changed, context }: TxnBranchState, doneKey: string): boolean {
  if (context.clusterVersion < JOBS_VERSION) return false;
  const doneEntry = (hasStrictQueues(context) ? changed.get(doneKey) : null) ?? versions.get(doneKey);
  const { keepMs, endMs } = parseDoneRecord(doneEntry?.value);
  return keepMs === 0 || Number(endMs) + Number(keepMs) <= context.wallMs;
}

/** Returns the key under which a new job waits, `ready/ORDER` or `later/TIME-ORDER`, with the next sequence number. */
function allocateWaitingKey(
  branch: TxnBranchState,
  prefix: string,
  { delayMs, terms: extendedOptions }: Enqueue,
): string {
  const { wallMs } = branch.context;
  const { priority = 0, startMs = 0 } = extendedOptions ?? {};
  // 0 means that the job can run at once.
  const dueMs = Math.max(delayMs === 0 ? 0 : wallMs + delayMs, startMs > wallMs ? startMs : 0);
  const keySuffixOf = (number: number): string => {
    const order = priorityPrefixOf(priority) + digits(number);
    return dueMs === 0 ? `ready/${order}` : `later/${digits(dueMs)}-${order}`;
  };
  return prefix + keySuffixOf(nextNumber(branch, prefix, keySuffixOf));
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
  { data, attempts, backoffMs, terms: extendedOptions }: Enqueue,
  { clusterVersion, wallMs }: ModelTxnContext,
): string {
  const { attemptTimeoutMs = 0, keepMs = 0 } = extendedOptions ?? {};
  const optionalFields = [
    attemptTimeoutMs > 0 ? `,"attemptTimeoutMs":${attemptTimeoutMs}` : '',
    keepMs > 0 ? `,"keepMs":${keepMs}` : '',
    clusterVersion >= JOBS_VERSION ? `,"addedMs":${wallMs}` : '',
  ].join('');
  return `{"data":${text(data)},"attempts":${attempts},"backoffMs":${backoffMs}${optionalFields}}`;
}

// Moving jobs

/** A job that may be moved, as it is before the move. */
interface MovableJob {
  /** The key prefix of its queue. */
  readonly prefix: string;
  /** Its id, as it appears in keys. */
  readonly id: string;
  /** The key that holds its current state, which the move deletes. */
  readonly stateKey: string;
  readonly isFailed: boolean;
  /** Its ORDER, which it keeps in every state. */
  readonly order: string;
  /** `,"startMs":…` with the start of its last attempt, or empty if that is not recorded. */
  readonly startField: string;
}

/** Moves a job to the state `operation.to`. `operation.value` is its result or error. */
function moveJob(branch: TxnBranchState, operation: MoveJob): TxnOperationResult | ErrorCode {
  const { changed } = branch;
  const job = findMovableJob(branch, operation);
  if (job === null) return { type: 'job-moved', moved: false };
  const jobKey = `${job.prefix}job/${job.id}`;
  // A job that finishes without a result and without `keepMs` is deleted entirely.
  const deletesJob = operation.to === 'done' && operation.value.length === 0 && operation.keepMs === 0;
  if (changed.has(job.stateKey) || (deletesJob && changed.has(jobKey))) return 'KVD_BAD_REQUEST';
  changed.set(job.stateKey, null);
  if (deletesJob) deleteIfStored(branch, jobKey);
  else writeNewState(branch, job, operation);
  return { type: 'job-moved', moved: true };
}

/**
 * Returns the job, or null if it may not make this move. A claim identifies one dispatch to a worker: it is the mod
 * revision of `running/ID`. A running job moves only if `claim` matches, or is 0 (any dispatch). A delayed or failed
 * job can only be moved to `waiting`, and only with claim 0.
 */
function findMovableJob({ versions, context, added }: TxnBranchState, operation: MoveJob): MovableJob | null {
  const { to, claim } = operation;
  const prefix = `kvd/queue/${utf8(operation.queue)}/`;
  const id = utf8(operation.id);
  if (hasStrictQueues(context) && added.has(`${prefix}job/${id}`)) return null;
  const running = versions.get(`${prefix}running/${id}`);
  const failed = versions.get(`${prefix}failed/${id}`);

  let stateKey: string | undefined;
  if (running !== null) {
    if (claim === 0 || claim === running.modRevision) stateKey = running.key;
  } else if (to === 'waiting' && claim === 0) stateKey = findDelayedKey(versions, prefix, id) ?? failed?.key;
  if (stateKey === undefined) return null;

  const stateRecord = parseJsonRecord((running ?? failed)?.value);
  const order = stateKey.includes('/later/')
    ? stateKey.slice(`${prefix}later/${digits(0)}-`.length)
    : orderIn(stateRecord);
  const startField = 'startMs' in stateRecord ? `,"startMs":${Number(stateRecord['startMs'])}` : '';
  return { prefix, id, stateKey, isFailed: stateKey === failed?.key, order, startField };
}

/** The key `later/TIME-ORDER` of the job, if it is delayed. The value of a waiting key is the job's id. */
function findDelayedKey(versions: MvccModel, prefix: string, id: string): string | undefined {
  return ['ready/', 'later/']
    .flatMap((kind) => versions.keysIn({ from: prefix + kind, to: `${prefix + kind}~` }))
    .find((key) => versions.get(key)?.value === id && key.includes('/later/'));
}

/** Writes the keys of the job's new state. The JSON is written by hand, because `value` is stored verbatim. */
function writeNewState(
  branch: TxnBranchState,
  { prefix, id, isFailed, order, startField }: MovableJob,
  { to, delayMs, keepMs, value }: MoveJob,
): void {
  const { versions, changed, context } = branch;
  const { wallMs } = context;
  const put = (keySuffix: string, content: string): void => {
    changed.set(prefix + keySuffix, putEntry(versions, prefix + keySuffix, content));
  };
  const valueJson = text(value);
  const readyKey = `ready/${order}`;
  const waitingKey = delayMs === 0 ? readyKey : `later/${digits(wallMs + delayMs)}-${order}`;
  if (to === 'waiting') {
    // A failed job starts over with all its attempts.
    if (isFailed) deleteIfStored(branch, `${prefix}tries/${id}`);
    if (isFailed && hasStrictQueues(context)) deleteIfStored(branch, `${prefix}crashes/${id}`);
    // Older clusters ignore `delayMs` in this move.
    put(hasStrictQueues(context) ? waitingKey : readyKey, id);
  } else if (to === 'delayed') {
    const tries = nonNegativeInteger(Number(versions.get(`${prefix}tries/${id}`)?.value));
    put(`tries/${id}`, String(tries + 1));
    put(`error/${id}`, valueJson);
    put(waitingKey, id);
  } else if (to === 'failed') {
    put(
      `failed/${id}`,
      `{"error":${valueJson || 'null'},"failedMs":${wallMs},${orderFieldsOf(order)}${startField}}`,
    );
  } else {
    const untilMs = wallMs + Math.max(keepMs, RESULT_KEEP_MS_MIN);
    const resultField = valueJson === '' ? '' : `,"result":${valueJson}`;
    put(
      `done/${id}`,
      `{"untilMs":${untilMs},"keepMs":${keepMs},"endMs":${wallMs}${startField}${resultField}}`,
    );
  }
}

/**
 * The JSON fields, without braces, in which a state record stores an ORDER: `place` is the sequence number, and `order`
 * is present only if the job has a priority.
 */
function orderFieldsOf(order: string): string {
  const place = Number(order.slice(-NUMBER_DIGITS));
  const hasPriority = order.length > NUMBER_DIGITS;
  return JSON.stringify({ place, ...(hasPriority && { order }) }).slice(1, -1);
}

/** Reads the ORDER that `orderFieldsOf()` stored. A job whose record has none, because a client wrote it, comes first. */
function orderIn({ order, place }: Readonly<Record<string, unknown>>): string {
  if (typeof order === 'string' && /^([+:]\d{6}-)?\d{16}$/.test(order)) return order;
  return digits(nonNegativeInteger(place));
}

// Keys and values

/** Deletes the key if it existed before the transaction. */
function deleteIfStored({ versions, changed }: TxnBranchState, key: string): void {
  if (versions.get(key) !== null) changed.set(key, null);
}

/** The entry after the branch's preceding operations. */
function currentEntry({ versions, changed }: TxnBranchState, key: string): ModelEntry | null {
  return changed.has(key) ? (changed.get(key) ?? null) : versions.get(key);
}

/** Allocates the next sequence number of a journal or queue, skipping any number whose key already exists. */
function nextNumber(
  { numbers, context, versions }: TxnBranchState,
  prefix: string,
  keySuffixOf: (number: number) => string,
): number {
  let number = (numbers.get(prefix) ?? context.lastNumber(prefix)) + 1;
  while (versions.get(prefix + keySuffixOf(number)) !== null) number += 1;
  numbers.set(prefix, number);
  return number;
}

/** Pads a number to 16 digits, so that keys sort in numeric order. */
export function digits(number: number): string {
  return String(number).padStart(NUMBER_DIGITS, '0');
}

/** Encodes a name as UTF-8, in this model's representation of bytes: a latin1 string, with one byte per character. */
export function utf8(name: string): string {
  return Buffer.from(name, 'utf8').toString('latin1');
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
