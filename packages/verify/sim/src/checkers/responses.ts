/**
 * The simulator's checks of read responses, and of each replica's final state. Both are compared with the reference
 * model, an independent implementation of the data model that applies the same log and keeps every version of every
 * key.
 *
 * A read at any revision, current or past, must return what the model has at that revision. A revision may be reported
 * as compacted or as in the future only if the model agrees. Values are compared as text, which the `show…` functions
 * produce. Other checkers use those functions too, for instance to compare the results of mutations.
 */
import type {
  CommandResult,
  Entry,
  GetRequest,
  KvEvent,
  HistoryRequest,
  ScanRequest,
  Request,
  Response,
  RevisionNote,
  TxnOperationResult,
} from '@kvd/store-protocol';
import { StoreError } from '@kvd/storage';
import type { KvStateMachine } from '@kvd/store-service';
import { text } from '../reference/entries.js';
import { requestedRange, rangeOf } from '../reference/txn-model.js';
import type { ReferenceModel } from '../reference/reference.js';
import { hasExpired, type ModelEntry, type ModelEvent, type MvccModel } from '../reference/versions.js';
import { bytes, ENTIRE_KEYSPACE } from '../workload/keys.js';
import { safety, Violation } from './violation.js';

/**
 * The request types that `checkRead()` does not check. Simulated clients never read the history in reverse
 * (`history-back`); unit tests compare both directions.
 */
const UNCHECKED_TYPES = [
  'mutate',
  'members',
  'history-back',
  'revision-at',
  'cluster-version',
  'journal',
  'journals',
  'jobs',
  'queues',
  'now',
  'erasures',
  'erased-keys',
] as const;
export type CheckedRead = Exclude<Request, { type: (typeof UNCHECKED_TYPES)[number] }>;

export function isCheckedRead(request: Request): request is CheckedRead {
  return UNCHECKED_TYPES.every((type) => type !== request.type);
}

type ErrorResponse = Extract<Response, { type: 'error' }>;

/** When a read was sent and when its response arrived, in ms since 1970. */
export interface ClockWindow {
  readonly earliestMs: number;
  readonly latestMs: number;
}

/** Checks the response to a read. `minRevision` is a revision that some client had seen before the read began. */
export function checkRead(
  reference: ReferenceModel,
  request: CheckedRead,
  response: Response,
  minRevision: number,
  clock: ClockWindow = { earliestMs: 0, latestMs: 0 },
): void {
  const fail: FailCheck = (what) => {
    throw safety('past', `a ${request.type} at revision ${requestedRevision(request)} returned ${what}`);
  };
  if (response.type === 'error') return checkError(reference, request, response, minRevision, fail);
  if ('revision' in response && response.revision > reference.revision)
    fail(`revision ${response.revision}, but no replica has applied more than ${reference.revision}`);
  const { versions } = reference;
  checkInSomeErasureView(versions, 'revision' in response ? response.revision : 0, (replicaRevision) => {
    if (request.type === 'get' && response.type === 'entry') {
      const stored = versions.at(text(request.key), response.revision, replicaRevision);
      checkInSomeView(
        unexpiredViewsOf(
          stored === null ? [] : [stored],
          expiryWindowOf(reference, request, response.revision, clock),
        ),
        ([entry = null]) => assertSame(showEntry(response.entry), showEntry(entry), fail),
      );
    } else if (request.type === 'scan' && response.type === 'page') {
      const stored = versions.scan(rangeOf(request), response.revision, replicaRevision);
      checkInSomeView(
        unexpiredViewsOf(stored, expiryWindowOf(reference, request, response.revision, clock)),
        (entries) => checkPage(entries, request, response, fail),
      );
    } else if (request.type === 'history' && response.type === 'history')
      checkHistoryPage(reference, replicaRevision, request, response, fail);
    else if (request.type !== 'leases' || response.type !== 'leases')
      fail(`an unexpected response of type ${response.type}`);
  });
}

/**
 * A client knows only that its replica had reached `revision`, and not which later erasures it had applied. So `check`
 * must pass for one of the possibilities. erasures.ts, which knows the replica's revision, checks that it hid enough.
 */
export function checkInSomeErasureView(
  versions: MvccModel,
  revision: number,
  check: (replicaRevision: number) => void,
): void {
  checkInSomeView(versions.erasureViewsFrom(revision), check);
}

/**
 * The times that a read may show. A read of the present shows a moment between its request and its response. A read
 * of a revision shows the moment of that revision, however much later it is made.
 */
function expiryWindowOf(
  reference: ReferenceModel,
  request: GetRequest | ScanRequest,
  revision: number,
  clock: ClockWindow,
): ClockWindow {
  if (request.revision === 0) return clock;
  const revisionMs = reference.versions.revisions[revision - 1]?.note.wallMs ?? 0;
  return {
    // The time of a revision is compacted with its events.
    earliestMs: revision <= reference.compactRevisionOf(ENTIRE_KEYSPACE) ? 0 : revisionMs,
    // This may be a later page of a stale scan, which shows the moment of its first page.
    latestMs: request.type === 'scan' && request.consistency === 'stale' ? clock.latestMs : revisionMs,
  };
}

/**
 * What remains of the entries, for each time in the window at which that changes. No view has a
 * key that expired before the window, or lacks one that expires after it.
 */
function unexpiredViewsOf(
  entries: readonly ModelEntry[],
  { earliestMs, latestMs }: ClockWindow,
): ModelEntry[][] {
  const expiryTimesMs = entries
    .map(({ expiresMs = 0 }) => expiresMs)
    .filter((ms) => ms > earliestMs && ms <= latestMs);
  return [earliestMs, ...expiryTimesMs].map((nowMs) => entries.filter((entry) => !hasExpired(entry, nowMs)));
}

/** Throws the last view's violation, unless `check` passes for some view. */
function checkInSomeView<View>(views: readonly View[], check: (view: View) => void): void {
  let lastViolation: unknown;
  for (const view of views) {
    try {
      return check(view);
    } catch (thrown) {
      if (!(thrown instanceof Violation)) throw thrown;
      lastViolation = thrown;
    }
  }
  throw lastViolation;
}

/** Throws a violation, given a description of what the read returned. */
type FailCheck = (what: string) => never;

function assertSame(actual: string, expected: string, fail: FailCheck): void {
  if (actual !== expected) fail(`${actual}, not ${expected}`);
}

/** The revision that a read requests, or 0 if it reads the current revision or has none. */
export function requestedRevision(request: Request): number {
  if (request.type === 'history') return request.start.revision;
  return request.type === 'get' || request.type === 'scan' ? request.revision : 0;
}

function checkError(
  reference: ReferenceModel,
  request: CheckedRead,
  { code }: ErrorResponse,
  minRevision: number,
  fail: FailCheck,
): void {
  const requested = requestedRevision(request);
  if (code === 'KVD_COMPACTED') {
    const compactRevision = reference.compactRevisionOf(requestedRange(request) ?? ENTIRE_KEYSPACE);
    // Values can still be read at the compact revision, but the events of that revision are gone.
    const oldest = compactRevision + (request.type === 'history' ? 1 : 0);
    if (requested >= oldest) fail(`KVD_COMPACTED, but the compact revision is ${compactRevision}`);
  }
  if (code === 'KVD_FUTURE_REVISION' && request.consistency === 'linearizable' && requested <= minRevision)
    fail(`KVD_FUTURE_REVISION, but revision ${minRevision} was already known`);
}

/** `entries` are all that the scanned range contains. */
function checkPage(
  entries: readonly ModelEntry[],
  request: ScanRequest,
  response: Extract<Response, { type: 'page' }>,
  fail: FailCheck,
): void {
  const { limit, keysOnly, countOnly, reverse } = request;
  let expected = reverse ? entries.toReversed() : entries;
  // The response indicates where the page ends. No key before that point may be missing.
  const { next } = response;
  if (next !== null)
    expected = expected.filter(({ key }) => (reverse ? key >= text(next) : key < text(next)));
  if (next !== null && response.count === 0 && limit !== 0) fail('an empty page that is not the last one');
  if (limit > 0 && response.count > limit) fail(`${response.count} entries, more than ${limit}`);
  if (response.count !== expected.length) fail(`${response.count} keys, not ${expected.length}`);
  if (countOnly) return;
  assertSame(
    response.entries.map(showEntry).join(', '),
    expected.map((entry) => showEntry(keysOnly ? { ...entry, value: '' } : entry)).join(', '),
    fail,
  );
}

function checkHistoryPage(
  reference: ReferenceModel,
  replicaRevision: number,
  request: HistoryRequest,
  response: Extract<Response, { type: 'history' }>,
  fail: FailCheck,
): void {
  const { start, limit } = request;
  const { versions } = reference;
  const compactRevision = reference.compactRevisionOf(rangeOf(request));
  if (response.compactRevision > compactRevision)
    fail(`the compact revision ${response.compactRevision}, not ${compactRevision}`);
  // Revision 0 requests the history from its oldest event.
  const first = start.revision === 0 ? response.compactRevision + 1 : start.revision;
  // Only large revisions are split over pages, and the workload has none.
  const last = response.next === null ? response.revision : response.next.revision - 1;
  if (limit > 0 && response.revisions.length > limit) fail(`${response.revisions.length} revisions`);
  const expected = versions.events(rangeOf(request), first, last, replicaRevision);
  assertSame(showRevisions(response.revisions, showEvent), showRevisions(expected, showModelEvent), fail);
}

/** Compares a replica's final state with the reference model. */
export function checkFinalState(
  { versions, leases }: ReferenceModel,
  state: KvStateMachine,
  id: number,
): void {
  for (const key of versions.keys()) {
    const held = showStoredEntry(state, key);
    const expected = showEntry(versions.stored(key));
    if (held !== null && held !== expected)
      throw safety('model', `replica ${id} holds ${held} at the end, not ${expected}`);
  }
  // Lists all leases: 0 means no particular lease, and no cursor.
  const held = state.leases({ type: 'leases', timeoutMs: 0, consistency: 'stale', lease: 0, after: 0 });
  const ids = held.leases.map(({ lease }) => lease).join(', ');
  const expected = [...leases.keys()].sort((a, b) => a - b).join(', ');
  if (ids !== expected)
    throw safety('lease', `replica ${id} has the leases ${ids} at the end, not ${expected}`);
}

/**
 * Formats the entry, or returns null if its record is damaged. A replica detects damage only when it reads the record,
 * and this may be the first read.
 */
function showStoredEntry(state: KvStateMachine, key: string): string | null {
  try {
    return showEntry(state.get(bytes(key)));
  } catch (error) {
    if (error instanceof StoreError && error.kind === 'damaged') return null;
    throw error;
  }
}

function showEntry(entry: Entry | ModelEntry | null): string {
  if (entry === null) return 'nothing';
  const { key, value, createRevision, modRevision, version, lease, expiresMs } = entry;
  const expiry = expiresMs === undefined ? '' : ` until ${expiresMs}`;
  const asText = (bytes: string | Uint8Array): string => (typeof bytes === 'string' ? bytes : text(bytes));
  return `${asText(key)}=${asText(value)} (${createRevision} ${modRevision} ${version} ${lease}${expiry})`;
}

export function showEvent(revision: number, event: KvEvent): string {
  const after = event.type === 'put' ? showEntry(event.entry) : `deleted ${text(event.key)}`;
  return `${revision}: ${showEntry(event.previous)} -> ${after}`;
}

/** Formats an event. If `withPrevious` is false, omits the previous entry, which a watcher receives only on request. */
export function showModelEvent(
  revision: number,
  { key, before, after }: ModelEvent,
  withPrevious = true,
): string {
  const previous = withPrevious ? showEntry(before) : 'nothing';
  return `${revision}: ${previous} -> ${after === null ? `deleted ${key}` : showEntry(after)}`;
}

function showNote({ session, sequence, idempotencyKey, principal, reason, wallMs }: RevisionNote): string {
  return `${session}/${sequence} ${text(idempotencyKey)} ${principal} ${reason} ${wallMs}`;
}

function showRevisions<Event>(
  revisions: readonly {
    readonly revision: number;
    readonly note: RevisionNote;
    readonly events: readonly Event[];
  }[],
  showOne: (revision: number, event: Event) => string,
): string {
  return revisions
    .map(({ revision, note, events }) =>
      [showNote(note), ...events.map((event) => showOne(revision, event))].join(', '),
    )
    .join('; ');
}

/** Formats a result for comparison. For an error, only the code is compared. */
export function showResult(result: CommandResult): string {
  switch (result.type) {
    case 'error':
      return result.code;
    case 'txn':
      return `txn ${result.revision} ${result.succeeded} ${result.results.map(showOperation).join(', ')}`;
    case 'outcome':
      return result.outcome.status === 'applied'
        ? `applied: ${showResult(result.outcome.result)}`
        : result.outcome.status;
    default:
      return JSON.stringify(result);
  }
}

function showOperation(result: TxnOperationResult): string {
  if (result.type === 'entry') return showEntry(result.entry);
  return JSON.stringify(result, (_, value: unknown) => (typeof value === 'bigint' ? String(value) : value));
}
