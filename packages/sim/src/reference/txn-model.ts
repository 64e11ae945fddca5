/**
 * The simulator's reference model of transactions: exactly as @kvd/protocol specifies them, on plain maps. The replicas
 * are compared with it. As in etcd, the compares select the `success` or the `failure` branch. `versions` is the stored
 * keyspace, which this file only reads; the result lists the changes as events.
 *
 * Transactions also append to journals (append-only lists under `kvd/journal/NAME/`), and add and move jobs. A job
 * queue is a set of keys under `kvd/queue/NAME/`: `job/ID` holds a job's data, and `ready/ORDER`, `later/TIME-ORDER`,
 * `running/ID`, `failed/ID` or `done/ID` its state. ORDER is an optional priority prefix plus a 16-digit sequence
 * number. queue-model.ts describes all keys.
 *
 * JOBS_VERSION and STRICT_QUEUES_VERSION are cluster versions that changed how queues behave. The model reproduces
 * older clusters too; `hasStrictQueues` means that the cluster has reached STRICT_QUEUES_VERSION.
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
export function putEntry(versions: MvccModel, key: string, value: string, lease = 0): ModelEntry {
  const before = versions.get(key);
  const modRevision = versions.revision + 1;
  const { createRevision = modRevision, version = 0 } = before ?? {};
  return { key, value, createRevision, modRevision, version: version + 1, lease };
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
      changed.set(key, putEntry(versions, key, value, keepLease ? (before?.lease ?? 0) : operation.lease));
      return { type: 'put' };
    }
    case 'add': {
      const key = text(operation.key);
      const before = versions.get(key);
      const number = before === null ? 0n : parseInt64(before.value);
      const sum = number === null ? null : parseInt64(String(number + operation.delta));
      if (sum === null) return 'KVD_NOT_AN_INTEGER';
      if (isAlreadyWritten) return 'KVD_BAD_REQUEST';
      changed.set(key, putEntry(versions, key, String(sum), before?.lease ?? 0));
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
    case 'move-job':
      return moveJob(branch, operation);
  }
}

/**
 * Adds a job, unless a job with this id exists. An empty `id` is generated. `terms` holds the optional job settings.
 */
function enqueue(
  branch: TxnBranchState,
  { queue, data, id, delayMs, attempts, backoffMs, terms }: Extract<TxnOperation, { type: 'enqueue' }>,
): TxnOperationResult | ErrorCode {
  const { versions, changed, context } = branch;
  const prefix = `kvd/queue/${utf8(queue)}/`;
  const jobKeyOf = (name: string): string => `${prefix}job/${utf8(name)}`;
  const baseId =
    context.clusterVersion < JOBS_VERSION
      ? String(context.position)
      : ['auto', context.wallMs.toString(36), context.position.toString(36)].join('-');
  let name = id;
  // Generate an id: the base id, then with the suffixes `.2`, `.3` and so on, until one is unused.
  while (name === '') {
    branch.generatedIdCount += 1;
    const generated = branch.generatedIdCount === 1 ? baseId : `${baseId}.${branch.generatedIdCount}`;
    if (currentEntry(branch, jobKeyOf(generated)) === null) name = generated;
  }
  const hasStrictQueues = context.clusterVersion >= STRICT_QUEUES_VERSION;
  if (hasStrictQueues && branch.added.has(jobKeyOf(name)))
    return { type: 'enqueued', id: name, added: false };
  const doneKey = `${prefix}done/${utf8(name)}`;
  const doneEntry = (hasStrictQueues ? changed.get(doneKey) : null) ?? versions.get(doneKey);
  const { keepMs: previousKeepMs, endMs } = parseDoneRecord(doneEntry?.value);
  // The id of a finished job can be reused once the job's `keepMs` has passed.
  const isRetentionExpired =
    context.clusterVersion >= JOBS_VERSION &&
    (previousKeepMs === 0 || Number(endMs) + Number(previousKeepMs) <= context.wallMs);
  if (currentEntry(branch, jobKeyOf(name)) !== null && !isRetentionExpired)
    return { type: 'enqueued', id: name, added: false };
  const { priority = 0, startMs = 0, attemptTimeoutMs = 0, keepMs = 0 } = terms ?? {};
  // The priority prefix. `+` sorts before the digits and `:` after them, so higher priorities come first in key order.
  const priorityPrefix =
    priority === 0
      ? ''
      : `${priority > 0 ? '+' : ':'}${String(priority > 0 ? 999_999 - priority : -priority).padStart(6, '0')}-`;
  // 0 means that the job can run at once.
  const dueMs = Math.max(
    delayMs === 0 ? 0 : context.wallMs + delayMs,
    startMs > context.wallMs ? startMs : 0,
  );
  const keySuffixOf = (number: number): string =>
    dueMs === 0
      ? `ready/${priorityPrefix}${digits(number)}`
      : `later/${digits(dueMs)}-${priorityPrefix}${digits(number)}`;
  const waitingKeySuffix = keySuffixOf(nextNumber(branch, prefix, keySuffixOf));
  if (changed.has(prefix + waitingKeySuffix)) return 'KVD_BAD_REQUEST';
  const optionalFields = [
    attemptTimeoutMs > 0 ? `,"attemptTimeoutMs":${attemptTimeoutMs}` : '',
    keepMs > 0 ? `,"keepMs":${keepMs}` : '',
    context.clusterVersion >= JOBS_VERSION ? `,"addedMs":${context.wallMs}` : '',
  ].join('');
  const record = `{"data":${text(data)},"attempts":${attempts},"backoffMs":${backoffMs}${optionalFields}}`;
  changed.delete(jobKeyOf(name));
  changed.set(jobKeyOf(name), putEntry(versions, jobKeyOf(name), record));
  changed.set(prefix + waitingKeySuffix, putEntry(versions, prefix + waitingKeySuffix, utf8(name)));
  branch.added.set(jobKeyOf(name), prefix + waitingKeySuffix);
  // Delete the keys of the previous job with this id. In newer clusters, queue-model.ts does that.
  if (isRetentionExpired && !hasStrictQueues)
    for (const kind of ['done', 'error', 'notes', 'tries'])
      if (versions.get(`${prefix}${kind}/${utf8(name)}`) !== null)
        changed.set(`${prefix}${kind}/${utf8(name)}`, null);
  return { type: 'enqueued', id: name, added: true };
}

/**
 * Moves a job to the state `to`. `value` is its result or error. A claim identifies one dispatch to a worker: it is the
 * mod revision of `running/ID`. A running job moves only if `claim` matches, or is 0 (any dispatch). A delayed or
 * failed job can only be moved to `waiting`.
 */
function moveJob(
  { versions, changed, context, added }: TxnBranchState,
  { queue, id: name, to, claim, delayMs, keepMs, value }: Extract<TxnOperation, { type: 'move-job' }>,
): TxnOperationResult | ErrorCode {
  const prefix = `kvd/queue/${utf8(queue)}/`;
  const id = utf8(name);
  const hasStrictQueues = context.clusterVersion >= STRICT_QUEUES_VERSION;
  if (hasStrictQueues && added.has(`${prefix}job/${id}`)) return { type: 'job-moved', moved: false };
  const waitingKeys = ['ready/', 'later/'].flatMap((kind) =>
    versions
      .keysIn({ from: prefix + kind, to: `${prefix + kind}~` })
      .filter((key) => versions.get(key)?.value === id),
  );
  const [running, failed] = ['running', 'failed'].map((kind) => versions.get(`${prefix}${kind}/${id}`));
  const delayedKey = waitingKeys.find((key) => key.includes('/later/'));
  const isClaimValid =
    running !== null && running !== undefined && (claim === 0 || claim === running.modRevision);
  const mayRequeue =
    to === 'waiting' && claim === 0 && !running && (delayedKey !== undefined || failed !== null);
  if (!isClaimValid && !mayRequeue) return { type: 'job-moved', moved: false };
  const sourceKey = (isClaimValid ? running?.key : (delayedKey ?? failed?.key)) ?? '';
  const stateRecord = parseJsonRecord((running ?? failed)?.value);
  // The job keeps its ORDER. In a `later/` key, that follows 17 characters: the 16-digit time and a dash.
  const order = sourceKey.includes('/later/')
    ? sourceKey.slice(`${prefix}later/`.length + 17)
    : orderIn(stateRecord);
  // Writes a key of this queue, or deletes the key if the value is null.
  const set = (key: string, text: string | null): void => {
    if (text !== null) changed.set(prefix + key, putEntry(versions, prefix + key, text));
    else if (versions.get(prefix + key) !== null) changed.set(prefix + key, null);
  };
  // The keys to delete. A job that finishes without a result and without `keepMs` is deleted entirely.
  const deletesJob = to === 'done' && value.length === 0 && keepMs === 0;
  const keysToDelete = [sourceKey, ...(deletesJob ? [`${prefix}job/${id}`] : [])];
  if (keysToDelete.some((key) => changed.has(key))) return 'KVD_BAD_REQUEST';
  changed.set(sourceKey, null);
  // As stored in JSON: `place` is the sequence number, and `order` is present only if the job has a priority.
  const orderFields = { place: Number(order.slice(-16)), ...(order.length > 16 && { order }) };
  const valueJson = text(value);
  const startField = 'startMs' in stateRecord ? `,"startMs":${Number(stateRecord['startMs'])}` : '';
  if (to === 'waiting') {
    if (sourceKey === failed?.key) set(`tries/${id}`, null);
    if (sourceKey === failed?.key && hasStrictQueues) set(`crashes/${id}`, null);
    set(
      delayMs === 0 || !hasStrictQueues
        ? `ready/${order}`
        : `later/${digits(context.wallMs + delayMs)}-${order}`,
      id,
    );
  } else if (to === 'delayed') {
    set(`tries/${id}`, String(nonNegativeInteger(Number(versions.get(`${prefix}tries/${id}`)?.value)) + 1));
    set(`error/${id}`, valueJson);
    set(delayMs === 0 ? `ready/${order}` : `later/${digits(context.wallMs + delayMs)}-${order}`, id);
  } else if (to === 'failed')
    set(
      `failed/${id}`,
      `{"error":${valueJson || 'null'},"failedMs":${context.wallMs},${JSON.stringify(orderFields).slice(1, -1)}${startField}}`,
    );
  else if (deletesJob) set(`job/${id}`, null);
  else {
    // The result is kept for at least a minute, even if the id can be reused earlier.
    const untilMs = context.wallMs + Math.max(keepMs, 60_000);
    const resultField = valueJson === '' ? '' : `,"result":${valueJson}`;
    set(
      `done/${id}`,
      `{"untilMs":${untilMs},"keepMs":${keepMs},"endMs":${context.wallMs}${startField}${resultField}}`,
    );
  }
  return { type: 'job-moved', moved: true };
}

function orderIn({ order, place }: Readonly<Record<string, unknown>>): string {
  return typeof order === 'string' ? order : digits(Number(place));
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
  return String(number).padStart(16, '0');
}

/** Encodes a name as UTF-8, in this model's representation of bytes: a latin1 string, with one byte per character. */
function utf8(name: string): string {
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
