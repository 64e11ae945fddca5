/**
 * The requests that clients send to replicas. The same requests arrive over the WebSocket endpoint /client, over HTTP,
 * and forwarded from other replicas. Every write of data is a `mutate` request, which carries an encoded command for
 * the replicated log.
 *
 * Each request is defined once, in REQUESTS: its type number and fields on the wire, the permissions that it requires,
 * and the cluster version that supports it. Its TypeScript type is derived from that. Type numbers never change.
 * responses.ts defines the responses.
 *
 * The string passed to a codec, as in `uint('limit')`, names the field in decoding errors. A token is kvd's equivalent
 * of an etcd user; ANY_TOKEN means that every authenticated client is allowed.
 */
import {
  bin,
  bool,
  codec,
  type Codec,
  type Decoded,
  list,
  membersRequestCodec,
  type MutateRequest,
  type OneOf,
  optional,
  record,
  REQUEST_BYTES_MAX,
  str,
  stringEnum,
  timeoutCodec as timeoutMs,
  uint,
  Union,
  type Variants,
} from '@kvd/protocol';
import { decodeCommand } from '../commands/command-codec.js';
import { keyCodec, readKey } from '../commands/command-fields.js';
import { clusterVersionOfCommand } from '../commands/command-peek.js';
import type { Revision } from '../commands/commands.js';
import { versionOf } from '../capabilities.js';
import { journalName, nameCodec } from '../journal/journals.js';
import {
  ERASED_KEYS_MAX,
  JOB_ID_BYTES_MAX,
  JOURNAL_NAME_BYTES_MAX,
  KEY_BYTES_MAX,
  RANGE_END_BYTES_MAX,
} from '../limits.js';
import { requiredPermissionsOfCommand } from '../auth/command-permissions.js';
import {
  ADMIN,
  ANY_ERASE,
  ANY_TOKEN,
  type RequiredPermission,
  NO_PERMISSIONS,
  journalPermission,
  queuePermission,
  rangePermission,
  readPermission,
  writePermission,
} from '../auth/required-permission.js';
import { positionCodec, revision, type WatchRequest } from './history.js';

/**
 * The consistency of a read. A 'linearizable' read sees every write that was acknowledged before it began. A 'stale'
 * read sees what one replica has applied, which may be behind, and needs no quorum. See docs/guide/KEYS.md for how to
 * choose.
 */
export type Consistency = 'linearizable' | 'stale';

/** Limits on how old the result of a stale read may be. A replica that cannot meet them reads linearizably instead. */
export interface ReadBounds {
  /** The read must see this revision or a later one: the highest that its client has written or read. 0: any. */
  readonly minRevision: Revision;
  /** The read must see every write that was acknowledged more than this many ms before it began. Null: no limit. */
  readonly maxStalenessMs: number | null;
}

export interface GetRequest {
  readonly type: 'get';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly key: Uint8Array;
  /** Read the state as it was after this revision. 0: the current state. */
  readonly revision: Revision;
}

const OVERHEAD_BYTES = 64;

const consistency = stringEnum<Consistency>('consistency', ['linearizable', 'stale']);
const from = bin('from', KEY_BYTES_MAX);
/** Ranges are the keys k with from <= k < to. An empty `to` means no upper bound. */
const to = bin('to', RANGE_END_BYTES_MAX);
/** Highest number of items in the page. 0: as many as fit. */
const limit = uint('limit');

/**
 * Handwritten for speed, because every put is a mutate request. The command is decoded only to validate it; its bytes
 * go to the log unchanged. The last argument of `codec()` is the number of fields.
 */
const mutate: Codec<MutateRequest> = codec(
  (out, request) => {
    out.uint(request.timeoutMs);
    out.bin(request.command);
  },
  (reader) => {
    const timeout = timeoutMs.read(reader);
    const command = reader.readBin('command', REQUEST_BYTES_MAX);
    decodeCommand(command);
    return { type: 'mutate', timeoutMs: timeout, command };
  },
  2,
);

/** Handwritten for speed. */
const get: Codec<GetRequest> = codec(
  (out, request) => {
    out.uint(request.timeoutMs);
    consistency.write(out, request.consistency);
    out.bin(request.key);
    out.uint(request.revision);
  },
  (reader) => ({
    type: 'get',
    timeoutMs: timeoutMs.read(reader),
    consistency: consistency.read(reader),
    key: readKey(reader),
    revision: reader.readUint('revision'),
  }),
  4,
);

/** The permissions that a request requires. */
type PermissionsOf<R> = (request: R) => readonly RequiredPermission[];

/**
 * `number` is the request's type number on the wire, and `table` its fields in wire order. `clusterVersion` is the
 * lowest cluster version (the feature level that all members support) that allows the request.
 */
function defineRequest<const Table>(
  number: number,
  table: Table,
  permissionsOf: PermissionsOf<Decoded<Table>>,
  clusterVersion = 0,
): readonly [number, Table, PermissionsOf<Decoded<Table>>, number] {
  return [number, table, permissionsOf, clusterVersion];
}

/** The fields that every read request begins with. */
const readFields = { timeoutMs, consistency };

const REQUESTS = {
  mutate: defineRequest(1, mutate, ({ command }) => requiredPermissionsOfCommand(decodeCommand(command))),
  // Clients read the key consisting of one zero byte to get the current revision, or to check that a replica is alive.
  // Any valid auth token may do so.
  get: defineRequest(2, get, ({ key }) =>
    key.length === 1 && key[0] === 0 ? ANY_TOKEN : [readPermission(key)],
  ),
  /** Reads one page of a range, in order. */
  scan: defineRequest(
    3,
    {
      ...readFields,
      from: bin('from', RANGE_END_BYTES_MAX),
      to,
      limit,
      keysOnly: bool('keys only'),
      countOnly: bool('count only'),
      /** As for a get. Requests for further pages specify the revision of the first page. */
      revision,
      /** Return the last key first. */
      reverse: bool('reverse'),
    },
    rangeReadPermissions,
  ),
  /** Reads one lease with its keys. With `lease` 0, a page of the leases with ids above `after`, without keys. */
  leases: defineRequest(
    4,
    { ...readFields, lease: uint('lease'), after: uint('after') },
    // The list of all leases shows no keys, but it reveals what other clients do, so it is for admins only.
    ({ lease }) => (lease === 0 ? ADMIN : [{ type: 'lease', lease }]),
  ),
  /**
   * Reads one page of the change history of a range, with authors and reasons. The page begins at `start` (a revision
   * and the index of an event in it), or at the oldest retained revision if `start.revision` is 0. `limit` counts
   * revisions.
   */
  history: defineRequest(5, { ...readFields, from, to, start: positionCodec, limit }, rangeReadPermissions),
  members: defineRequest(6, membersRequestCodec, () => ADMIN),
  /**
   * Reports whether authentication is enabled and which token came with the request; this requires no permission. With
   * `list`, reports all tokens.
   */
  auth: defineRequest(
    7,
    { ...readFields, list: bool('list') },
    ({ list }) => (list ? ADMIN : NO_PERMISSIONS),
    versionOf('tokens'),
  ),
  /** Like `history`, but newest first. Returns the events before `before`, or all if `before.revision` is 0. */
  'history-back': defineRequest(
    8,
    { ...readFields, from, to, before: positionCodec, limit },
    rangeReadPermissions,
    versionOf('reverse-history'),
  ),
  /**
   * Requests the cluster's current revision: one that covers everything acknowledged earlier, and nothing proposed
   * later. The response has the form of a get without an entry.
   */
  now: defineRequest(9, { timeoutMs }, () => ANY_TOKEN, versionOf('chosen-notification')),
  /** Lists one page of the journals (applications' append-only logs) whose names come after `after`. */
  journals: defineRequest(
    10,
    { ...readFields, after: str('after', JOURNAL_NAME_BYTES_MAX) },
    () => [journalPermission('read', '')],
    versionOf('journals'),
  ),
  /**
   * Reads one page of a journal, starting at the entry with index `from`, or at the oldest retained entry if that is 0.
   * Rejected with KVD_COMPACTED if that entry existed and the oldest retained entry comes after it.
   */
  journal: defineRequest(
    11,
    { ...readFields, journal: journalName, from: uint('from'), limit },
    ({ journal }) => [journalPermission('read', journal)],
    versionOf('journals'),
  ),
  /** Reads jobs of a queue. jobs-query.ts has the three typed queries that share these fields. */
  jobs: defineRequest(
    12,
    {
      ...readFields,
      queue: nameCodec('queue'),
      of: stringEnum('kind of jobs', [
        '',
        'waiting',
        'delayed',
        'running',
        'failed',
        'done',
        'one',
        'worker',
        'suspended',
      ]),
      name: str('name', 2 * JOB_ID_BYTES_MAX),
      after: uint('claim'),
      limit,
    },
    ({ queue }) => [queuePermission('read', queue)],
    versionOf('jobs'),
  ),
  /**
   * Looks up the last revision at or before `atMs`. Rejected if that is ambiguous; the message then lists the candidate
   * revisions. `nowMs` is the caller's current time, or 0 if unknown.
   */
  'revision-at': defineRequest(
    13,
    { ...readFields, atMs: uint('time'), nowMs: uint('present') },
    () => ANY_TOKEN,
    versionOf('time-index'),
  ),
  /** Asks the leader for the cluster version. */
  'cluster-version': defineRequest(14, { timeoutMs }, () => ANY_TOKEN, versionOf('version-query')),
  /**
   * Asks the leader for one page of the erasures with ids above `after`, and for how far each member has purged its
   * files. A page has at most ERASURES_PAGE_MAX erasures, and only those whose targets the token may erase.
   */
  erasures: defineRequest(
    15,
    { timeoutMs, after: uint('after'), limit },
    () => ANY_ERASE,
    versionOf('erasure'),
  ),
  /**
   * Counts the jobs of the queue `name`. If that is null, lists one page of the queues whose names come after `after`,
   * and only those that the token may read. With a `name`, `after` may be WITH_CANCELED_JOBS (queue-counts.ts).
   */
  queues: defineRequest(
    16,
    { ...readFields, name: optional(nameCodec('queue')), after: str('after', JOURNAL_NAME_BYTES_MAX) },
    ({ name }) => (name === null ? ANY_TOKEN : [queuePermission('read', name)]),
    versionOf('workflows'),
  ),
  /**
   * Asks the leader which of these versions a put with `copyOf` could not restore. It serves dry runs, which only read,
   * and imports, which only write, so `access` says which of the two permissions the token has for the keys.
   */
  'erased-keys': defineRequest(
    17,
    {
      timeoutMs,
      access: stringEnum<'read' | 'write'>('access', ['', 'read', 'write']),
      versions: list('versions', ERASED_KEYS_MAX, record('version', { key: keyCodec, revision })),
      copiedMs: optional(uint('time of the copy')),
    },
    ({ access, versions }) => [
      ...ANY_TOKEN,
      ...versions.map((each) => (access === 'read' ? readPermission(each.key) : writePermission(each.key))),
    ],
    versionOf('erasure-guards'),
  ),
};

type RequestOf<Type extends keyof typeof REQUESTS> = OneOf<typeof REQUESTS, Type>;

export type Request = (ScanRequest | RequestOf<Exclude<keyof typeof REQUESTS, 'scan'>>) & {
  /** Applies only to a stale read. It travels beside the request (frame-codec.ts), and is never forwarded. */
  readonly bounds?: ReadBounds;
};
export type LeasesRequest = RequestOf<'leases'>;
export type HistoryRequest = RequestOf<'history'>;
export type HistoryBackRequest = RequestOf<'history-back'>;
export type JournalsRequest = RequestOf<'journals'>;
export type JournalRequest = RequestOf<'journal'>;
export type JobsRequest = RequestOf<'jobs'>;
export type QueuesRequest = RequestOf<'queues'>;
export type RevisionAtRequest = RequestOf<'revision-at'>;
export type ErasedKeysRequest = RequestOf<'erased-keys'>;
export type ErasuresRequest = RequestOf<'erasures'>;

export interface ScanRequest extends RequestOf<'scan'> {
  /** Not sent on the wire, so a scan that is forwarded to another replica returns its page unfiltered. */
  readonly prefilter?: ScanPrefilter;
}

/**
 * A text search that lets a scan skip entries before they are decoded. `inKeys` and `inValues` say where to search. It
 * may have false positives, so the entries that pass are checked again.
 */
export interface ScanPrefilter {
  readonly inKeys: boolean;
  readonly inValues: boolean;
  /** True if the text is in these bytes, from `start` on. */
  readonly matches: (bytes: Uint8Array, start: number) => boolean;
}

/**
 * Decoding rejects an invalid command with KVD_BAD_REQUEST or KVD_TOO_LARGE. The code for any other error depends on
 * `MsgpackReader.purpose`.
 */
export const requestCodec = new Union<Request>('request', REQUESTS as Variants<Request>);

export function requiredPermissionsOfRequest(request: Request): readonly RequiredPermission[] {
  const [, , permissionsOf] = REQUESTS[request.type];
  return (permissionsOf as PermissionsOf<Request>)(request);
}

export function requiredPermissionsOfWatch(
  watch: Pick<WatchRequest, 'from' | 'to'>,
): readonly RequiredPermission[] {
  return rangeReadPermissions(watch);
}

function rangeReadPermissions(keys: {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
}): readonly RequiredPermission[] {
  return [rangePermission('read', keys)];
}

/** The cluster version that the request requires. */
export function clusterVersionOfRequest(request: Request): number {
  if (request.type === 'mutate') return clusterVersionOfCommand(request.command);
  if (request.type === 'members' && request.change?.type === 'prefer-leader') return versionOf('sites');
  if (request.type === 'jobs' && request.of === 'suspended') return versionOf('workflows');
  if (isFinalization(request)) return versionOf('held-upgrades');
  const [, , , clusterVersion] = REQUESTS[request.type];
  return clusterVersion;
}

/** True for the request that raises the cluster version. The leader must support that version, but not the cluster. */
export function isFinalization(request: Request): boolean {
  return request.type === 'members' && request.change?.type === 'finalize-upgrade';
}

/** About how many bytes a request takes. */
export function requestBytesHint(request: Request): number {
  if (request.type === 'erased-keys')
    return request.versions.reduce((bytes, each) => bytes + each.key.length + OVERHEAD_BYTES, OVERHEAD_BYTES);
  return (request.type === 'mutate' ? request.command.length : 0) + OVERHEAD_BYTES;
}
