/**
 * The responses of replicas to the requests in requests.ts. Each is defined once, in RESPONSES, as [type number on the
 * wire, fields in wire order]; its TypeScript type is derived from that. Type numbers never change. The same encoding
 * serves clients and other replicas, except that some newer fields go only to replicas (extensibleRecord()).
 *
 * A journal is an application's append-only log of numbered entries, and a token is a client's auth credential.
 * The string passed to a codec, as in `uint('count')`, names the field in decoding errors.
 */
import {
  bin,
  bool,
  codec,
  type Codec,
  type Decoded,
  type ErrorCode,
  errorFields,
  fields,
  type Fields,
  list,
  membersReportCodec,
  type OneOf,
  optional,
  type Outcome,
  packedVariant,
  PAGE_ENTRIES_MAX,
  record,
  str,
  stringEnum,
  UINT,
  uint,
  Union,
  VALUE_BYTES_MAX,
} from '@kvd/protocol';
import { isUint8Array } from 'node:util/types';
import { entryBytesHint, entryCodec } from '../commands/entry-codec.js';
import { leaseIdCodec } from '../commands/lease-id.js';
import { resultBytesHint, resultCodec } from '../commands/result-codec.js';
import { erasuresPageCodec } from '../erasure/erasure-codec.js';
import {
  ERASED_KEYS_MAX,
  JOB_ID_BYTES_MAX,
  WORKER_CONCURRENCY_MAX,
  JOURNAL_NAME_BYTES_MAX,
  JOURNAL_PAGE_MAX,
  KEY_BYTES_MAX,
  LEASE_KEYS_MAX,
  LEASE_PAGE_MAX,
  PRINCIPAL_BYTES_MAX,
  QUEUE_PAGE_MAX,
  RANGE_END_BYTES_MAX,
  ROLES_MAX,
  TOKEN_NAME_BYTES_MAX,
  TOKENS_MAX,
} from '../limits.js';
import { quotaCodec, storageUsageCodec } from '../auth/quotas.js';
import {
  type HeldResourceCounts,
  resourceCountsCodec,
  extendedPermissionsCodec,
  roleCodec,
  tokenFields,
} from '../auth/token-records.js';
import type { AuthReport, ReportedToken } from '../auth/auth-report.js';
import { historyBytesHint, positionCodec, revision, revisionCodec } from './history.js';
import { JOB_STATES, type JobState } from '../queue/job-state.js';
import type { CommandResult, Entry, Revision } from '../commands/commands.js';

const OVERHEAD_BYTES = 64;

const leaseFields = {
  lease: uint('lease'),
  ttlMs: uint('time to live'),
  /** The remaining TTL in ms, on the cluster's clock. 0: the lease is about to expire. */
  remainingMs: uint('time left'),
  /** The keys of the lease, as many as fit a page. Empty in a list. */
  keys: list('keys', LEASE_KEYS_MAX, bin('key', KEY_BYTES_MAX)),
};

export interface Lease extends Decoded<typeof leaseFields> {
  /** The lease's full id, if an etcd client chose one above 2^53 - 1. `lease` is then derived from it (lease-id.ts). */
  readonly leaseId?: bigint;
}

const lease = extensibleRecord<Lease>('lease', leaseFields, ['leaseId', { leaseId: leaseIdCodec }]);

/** Handwritten for speed, because every put is answered by a result and every get by an entry. */
const result: Codec<{ readonly type: 'result'; readonly result: CommandResult }> = codec(
  (out, response) => resultCodec.write(out, response.result),
  (reader) => ({ type: 'result', result: resultCodec.read(reader) }),
);
const entry: Codec<{ readonly type: 'entry'; readonly entry: Entry | null; readonly revision: Revision }> =
  codec(
    (out, response) => {
      if (response.entry === null) out.nil();
      else entryCodec.write(out, response.entry);
      out.uint(response.revision);
    },
    (reader) => ({
      type: 'entry',
      entry: reader.readNil() ? null : entryCodec.read(reader),
      revision: reader.readUint('revision'),
    }),
    2,
  );

/**
 * A token as it is on the wire, where an absent `held` is null. `held` counts the token's sessions, leases and
 * idempotency keys. `more` has its range permissions and roles, and `used` is its usage of its storage quota.
 */
type WireToken = Omit<ReportedToken, 'held'> & { readonly held?: HeldResourceCounts | null };

const wireToken = extensibleRecord<WireToken>(
  'token',
  tokenFields,
  [
    'more',
    {
      held: optional(resourceCountsCodec),
      more: extendedPermissionsCodec,
      hasPassword: bool('has a password'),
    },
  ],
  ['quota', { quota: quotaCodec, used: storageUsageCodec }],
);
const reportedToken: Codec<ReportedToken> = codec(
  (out, token) =>
    wireToken.write(out, { ...token, held: token.held ?? null, hasPassword: token.hasPassword ?? false }),
  (reader) => {
    const { held, ...token } = wireToken.read(reader);
    return held ? { ...token, held } : token;
  },
);
const authReport = extensibleRecord<AuthReport>(
  'auth report',
  {
    enabled: bool('enabled'),
    name: str('name', TOKEN_NAME_BYTES_MAX),
    admin: bool('admin'),
    tokens: list('tokens', TOKENS_MAX, reportedToken),
  },
  ['roles', { roles: list('roles', ROLES_MAX, roleCodec) }],
);

const journalEntry = record('entry of a journal', {
  index: uint('number'),
  value: bin('value', VALUE_BYTES_MAX),
  /** The leader's wall-clock time, for display only. 0 if it is unknown. */
  wallMs: uint('wall time'),
  /** The author of the entry. Empty if none was given, or if it is unknown. */
  principal: str('principal', PRINCIPAL_BYTES_MAX),
});
export type JournalEntry = Decoded<typeof journalEntry>;

/** A journal with its retention: an entry is kept if `keepEntries` or `keepMs` covers it. 0 disables a bound. */
const journalState = record('journal', {
  /** The name of the journal. */
  name: str('name', JOURNAL_NAME_BYTES_MAX),
  /** The last index assigned, even if that entry has been deleted. The next index is one higher. */
  last: uint('last number'),
  /** The number of latest entries that are kept. 0: no bound of this kind. */
  keepEntries: uint('entries to keep'),
  /** How long entries are kept, in ms. 0: no bound of this kind. */
  keepMs: uint('ms to keep'),
});
/**
 * A journal and its retention policy, as `kv.journals()` lists it.
 *
 * @interface
 */
export type JournalState = Decoded<typeof journalState>;

const jobState = stringEnum<JobState>('state of a job', JOB_STATES);

/** A job as the state machine stores it. Byte fields are JSON, or empty. */
const storedJob = record('job', {
  id: str('id of a job', JOB_ID_BYTES_MAX),
  state: jobState,
  /**
   * The job's data and options: the value of its key `job/ID`. Empty if the key is gone, or if the value was omitted
   * because the page is full or the worker already has it.
   */
  record: bin('job', VALUE_BYTES_MAX),
  /** How many attempts have begun. */
  attempt: uint('attempt'),
  /** The revision at which the job was dispatched to its worker. 0 if the job is not running. */
  claim: uint('claim'),
  /** When the attempt began, or when the job may begin, in ms since 1970. 0 if unknown. */
  startMs: uint('start'),
  /** When the job ended, in ms since 1970. 0 if it has not ended. */
  endMs: uint('end'),
  /** What the last attempt threw. */
  error: bin('error', VALUE_BYTES_MAX),
  result: bin('result', VALUE_BYTES_MAX),
  /** The job's progress (from its key `notes/ID`), steps (saved results of parts of its work) and worker crashes. */
  notes: bin('notes', VALUE_BYTES_MAX),
});
export type StoredJob = Decoded<typeof storedJob>;

const queueSummary = record('queue', {
  /** The name of the queue. */
  name: str('name', JOURNAL_NAME_BYTES_MAX),
  /** Jobs that wait for a worker, or for earlier jobs of their group. */
  waiting: uint('waiting jobs'),
  /** Jobs that wait for their start time or for their next attempt. */
  delayed: uint('delayed jobs'),
  /** Jobs that a worker holds. */
  running: uint('running jobs'),
  /** Jobs that sleep, or wait for a signal or a child job. */
  suspended: uint('suspended jobs'),
  /** Jobs that have failed and need a person. Clean cancellations do not count. */
  failed: uint('failed jobs'),
});
/**
 * A queue and the number of its jobs in each state, as `kv.queues()` lists it.
 *
 * @interface
 */
export type QueueSummary = Decoded<typeof queueSummary>;

/** Whether more pages follow. */
const hasMorePages = bool('more');

/** `revision` is always the one at which the state was read. */
const RESPONSES = {
  /** The state machine's result for a command. That may also be an error: see errorIn(). */
  result: [1, result],
  /** The response to a get. Its `entry` is null if the key does not exist. */
  entry: [2, entry],
  /** One page of a scan. */
  page: [
    3,
    {
      entries: list('entries', PAGE_ENTRIES_MAX, entryCodec),
      /**
       * The number of keys in this page, including those that the scan's text search (ScanPrefilter) skipped. If the
       * request had `countOnly`, `entries` is empty.
       */
      count: uint('count'),
      /** Where the next page begins. In reverse order, where it ends. Null: this is the last page. */
      next: optional(bin('next', RANGE_END_BYTES_MAX)),
      revision,
    },
  ],
  /** A replica rejected the request, or could not complete it. */
  error: [4, errorFields],
  leases: [5, { leases: list('leases', LEASE_PAGE_MAX, lease), more: hasMorePages, revision }],
  history: [
    6,
    {
      revisions: list('revisions', PAGE_ENTRIES_MAX, revisionCodec),
      /**
       * Where the next page begins, or null if this page reaches `revision`. The events of one revision can be split
       * across two pages. In newest-first order, the next page has the changes before this event, and null means that
       * nothing older is retained.
       */
      next: optional(positionCodec),
      revision,
      /** The history up to this revision has been compacted. */
      compactRevision: uint('compact revision'),
    },
  ],
  members: [7, { report: membersReportCodec }],
  auth: [8, { report: authReport }],
  journals: [9, { journals: list('journals', JOURNAL_PAGE_MAX, journalState), more: hasMorePages, revision }],
  /** `last`: the last index assigned, or the one before the first index. */
  journal: [
    10,
    {
      entries: list('entries', PAGE_ENTRIES_MAX, journalEntry),
      last: uint('last number'),
      more: hasMorePages,
      revision,
    },
  ],
  jobs: [
    11,
    {
      jobs: list('jobs', WORKER_CONCURRENCY_MAX, storedJob),
      /**
       * Where the next page begins, or null if this is the last. In the response to a worker's poll, null means that
       * these are all the jobs that the worker holds, and WORKER_GONE means that the worker is no longer registered.
       */
      next: optional(str('next', 2 * JOB_ID_BYTES_MAX)),
      revision,
    },
  ],
  /** The revision that was looked up, and when it was created. */
  'revision-at': [12, packedVariant('revision-at', { revision: UINT, madeMs: UINT })],
  /** `nowMs` is the agreed wall-clock time of the replicas, by which keys expire. Tests may set it manually. */
  'cluster-version': [
    13,
    { version: uint('cluster version'), nowMs: uint('time'), isClockManual: bool('manual clock') },
  ],
  erasures: [14, { page: erasuresPageCodec }],
  queues: [15, { queues: list('queues', QUEUE_PAGE_MAX, queueSummary), more: hasMorePages, revision }],
  /**
   * `erased` has an element for each version of the request. `records` is the size of the erasure table, and
   * `forgottenMs` the time of the latest erasure whose record was removed from it, if any.
   */
  'erased-keys': [
    16,
    {
      erased: list('erased', ERASED_KEYS_MAX, bool('erased')),
      records: uint('records'),
      forgottenMs: optional(uint('time')),
    },
  ],
} as const;

export type Response = OneOf<typeof RESPONSES>;
export type ResponseOf<Type extends Response['type']> = OneOf<typeof RESPONSES, Type>;
export type ScanPage = ResponseOf<'page'>;
export type LeasesPage = ResponseOf<'leases'>;
export type HistoryPage = ResponseOf<'history'>;
export type JournalsPage = ResponseOf<'journals'>;
export type JournalPage = ResponseOf<'journal'>;
export type JobsPage = ResponseOf<'jobs'>;
export type QueuesPage = ResponseOf<'queues'>;
export type RevisionAt = ResponseOf<'revision-at'>;

export const responseCodec = new Union<Response>('response', RESPONSES);

/**
 * Returns the error in a response, or null if there is none. Errors have two forms. If a replica rejected the request,
 * the response has the type `error`. If the state machine rejected the command, the error is inside a `result`
 * response, because it comes from the log and is the same on every replica; that form has no `outcome`.
 */
export function errorIn(
  response: Response,
): { readonly code: ErrorCode; readonly message: string; readonly outcome?: Outcome } | null {
  const unwrapped = response.type === 'result' ? response.result : response;
  return unwrapped.type === 'error' ? unwrapped : null;
}

/** About how many bytes a response takes. */
export function responseBytesHint(response: Response): number {
  switch (response.type) {
    case 'result':
      return resultBytesHint(response.result) + OVERHEAD_BYTES;
    case 'entry':
      return (response.entry === null ? 0 : entryBytesHint(response.entry)) + OVERHEAD_BYTES;
    case 'page': {
      let bytes = KEY_BYTES_MAX + OVERHEAD_BYTES;
      for (const entry of response.entries) bytes += entryBytesHint(entry);
      return bytes;
    }
    case 'history':
      return historyBytesHint(response.revisions);
    default:
      return bytesIn(response);
  }
}

/** Sums the lengths of all strings and byte arrays in a value, plus an overhead for each object. */
function bytesIn(value: unknown): number {
  if (typeof value === 'string' || isUint8Array(value)) return value.length;
  if (typeof value !== 'object' || value === null) return 0;
  return Object.values(value).reduce((sum: number, each) => sum + bytesIn(each), OVERHEAD_BYTES);
}

/**
 * A codec for a record that later releases have extended. Each extension is a pair [marker field, added fields]. The
 * marker field is one of the added fields; if it is set in a value, that value uses the extension.
 *
 * The encoder writes the original fields, and then the extensions up to the last one that the value uses. It writes no
 * extensions for clients, because clients do not decode them. The decoder tells from the array's
 * length which extensions are present.
 */
function extensibleRecord<T extends object>(
  what: string,
  originalFields: Partial<Fields<T>>,
  ...extensions: readonly (readonly [markerField: keyof T, fields: Partial<Fields<Required<T>>>])[]
): Codec<T> {
  const tables = [originalFields, ...extensions.map(([, table]) => table)];
  // layouts[n] encodes the original fields and the first n extensions.
  const layouts: readonly Codec<T>[] = tables.map((_, i) =>
    fields<T>(Object.assign({}, ...tables.slice(0, i + 1))),
  );
  const [originalLayout, newestLayout] = [layouts[0], layouts.at(-1)] as [Codec<T>, Codec<T>];
  return codec(
    (out, value) => {
      const extensionCount = out.isForClients
        ? 0
        : extensions.findLastIndex(([markerField]) => value[markerField] !== undefined) + 1;
      const layout = layouts[extensionCount] as Codec<T>;
      out.array(layout.width);
      layout.write(out, value);
    },
    (reader) => {
      const length = reader.readArrayHeader(newestLayout.width, what);
      const layout = layouts.find(({ width }) => width === length);
      return layout
        ? layout.read(reader)
        : reader.refuse(`${what}: an array of ${originalLayout.width} expected, not of ${length}`);
    },
  );
}
