/**
 * What clients ask replicas, and the answers. The same requests come over /client, over HTTP, and forwarded
 * from other replicas. request-codec.ts and response-codec.ts have the bytes.
 */
import type { ClusterMs, CommandResult, Entry, LeaseId, Revision, SessionId } from '../commands/commands.js';
import type { ErrorCode, Outcome } from '../errors.js';
import type { ClusterId, ReplicaId } from '../ids.js';
import type { JournalRetention } from '../journals.js';
import type { MembersQuery, MembersReport } from '../members.js';
import type { JobState } from '../operations/move-job.js';
import type { AuthReport } from '../rights/tokens.js';

export type Consistency = 'linearizable' | 'stale';

/** Proposes a command for the log. */
export interface MutateRequest {
  readonly type: 'mutate';
  readonly timeoutMs: number;
  readonly command: Uint8Array;
}

export interface GetRequest {
  readonly type: 'get';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly key: Uint8Array;
  /** Read the state as it was after this revision. 0: the current state. */
  readonly revision: Revision;
}

/** Reads one page of the keys k with from <= k < to, in order. An empty `to` means no upper bound. */
export interface ScanRequest {
  readonly type: 'scan';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** Highest number of entries. 0: as many as fit a page. */
  readonly limit: number;
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /**
   * Read the state as it was after this revision. 0: the current state. Requests for further pages name the
   * revision of the first page.
   */
  readonly revision: Revision;
  /** Return the last key first. */
  readonly reverse: boolean;
  /** Only this process knows it: a page that comes from another replica has all entries. */
  readonly sieve?: Sieve;
}

/**
 * A filter that lets a scan leave out entries before they are decoded. It may let too many through, so these
 * are checked again.
 */
export interface Sieve {
  readonly inKeys: boolean;
  readonly inValues: boolean;
  /** True if the text is in these bytes, from `start` on. */
  readonly finds: (bytes: Uint8Array, start: number) => boolean;
}

/** Reads one lease with its keys, or a page of all leases without them. */
export interface LeasesRequest {
  readonly type: 'leases';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  /** 0: all leases. */
  readonly lease: LeaseId;
  /** In a list: return only leases with higher ids. */
  readonly after: LeaseId;
}

/**
 * Reads one page of a journal. Refused with KVD_COMPACTED if the entry `from` was there and the first one that still is
 * comes behind it.
 */
export interface JournalRequest {
  readonly type: 'journal';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly journal: string;
  /** Number of the entry to begin with. 0: the first that is there. */
  readonly from: number;
  /** Highest number of entries. 0: as many as fit a page. */
  readonly limit: number;
}

/** Reads one page of the journals by name. */
export interface JournalsRequest {
  readonly type: 'journals';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  /** Return only names after this one. */
  readonly after: string;
}

/** Reads jobs of a queue. */
export interface JobsRequest {
  readonly type: 'jobs';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly queue: string;
  /** Jobs of one state, in order; the job `name`; or those of the worker `name`. */
  readonly of: JobState | 'one' | 'worker';
  /** Of a state: where to go on; empty: at the beginning. */
  readonly name: string;
  /**
   * Of a worker: only jobs with a higher claim. Waits until there is one, or the worker was touched, because it lost a
   * job. With `one`, any number but 0 waits until the job has ended.
   */
  readonly after: number;
  /** Highest number of jobs. 0: as many as fit a page. */
  readonly limit: number;
}

/** The event at this index (from 0) of a revision. */
export interface HistoryPosition {
  readonly revision: Revision;
  readonly index: number;
}

/** Reads one page of what was done to the keys of a range, by whom and why. */
export interface HistoryRequest {
  readonly type: 'history';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** Where to begin. Revision 0: with the oldest that is kept. */
  readonly start: HistoryPosition;
  /** Highest number of revisions. 0: as many as fit a page. */
  readonly limit: number;
}

/** Reads one page of the history like HistoryRequest, but the newest revision first. */
export interface HistoryBackRequest {
  readonly type: 'history-back';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** Return only events before this one. Revision 0: all. */
  readonly before: HistoryPosition;
  /** Highest number of revisions. 0: as many as fit a page. */
  readonly limit: number;
}

/**
 * Reports the members and their state, and changes them if a change is given. Answered by the leader
 * (members.ts).
 */
export interface MembersRequest extends MembersQuery {
  readonly type: 'members';
  readonly timeoutMs: number;
}

/** Asks whether rights are on, whose token came with the request, and with `list` for all tokens. */
export interface AuthRequest {
  readonly type: 'auth';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly list: boolean;
}

/**
 * Asks how far the cluster is. The answer is a revision that covers everything that was acknowledged before, and
 * nothing that is proposed later. It has the form of a get without an entry.
 */
export interface NowRequest {
  readonly type: 'now';
  readonly timeoutMs: number;
}

/** Asks for the last revision up to a time. Refused where that cannot be decided: the message then names revisions. */
export interface RevisionAtRequest {
  readonly type: 'revision-at';
  readonly timeoutMs: number;
  readonly consistency: Consistency;
  readonly atMs: number;
  /** What the clock of who asks shows. 0: it is not known. */
  readonly nowMs: number;
}

export type Request =
  | MutateRequest
  | GetRequest
  | ScanRequest
  | LeasesRequest
  | JournalRequest
  | JournalsRequest
  | JobsRequest
  | HistoryRequest
  | HistoryBackRequest
  | MembersRequest
  | AuthRequest
  | NowRequest
  | RevisionAtRequest;

export type Response =
  | { readonly type: 'result'; readonly result: CommandResult }
  | { readonly type: 'entry'; readonly entry: Entry | null; readonly revision: Revision }
  | ScanPage
  | LeasesPage
  | JournalPage
  | JournalsPage
  | JobsPage
  | HistoryPage
  | RevisionAt
  | { readonly type: 'members'; readonly report: MembersReport }
  | { readonly type: 'auth'; readonly report: AuthReport }
  /** The request was refused or failed. A command that was applied and refused is a result of type error. */
  | { readonly type: 'error'; readonly code: ErrorCode; readonly message: string; readonly outcome: Outcome };

export interface RevisionAt {
  readonly type: 'revision-at';
  readonly revision: Revision;
  /** When it was made. */
  readonly madeMs: number;
}

export interface ScanPage {
  readonly type: 'page';
  readonly entries: readonly Entry[];
  /** Number of matching keys in this page, also of those that a sieve left out. With countOnly `entries` is empty. */
  readonly count: number;
  /** Where the next page begins. In reverse order, where it ends. Null: this is the last page. */
  readonly next: Uint8Array | null;
  /** The revision at which the page was read. */
  readonly revision: Revision;
}

export interface Lease {
  readonly lease: LeaseId;
  readonly ttlMs: number;
  /** Time left in ms, on the cluster's clock. 0: the lease is about to end. */
  readonly remainingMs: number;
  /** See Entry.leaseId. */
  readonly leaseId?: bigint;
  /** The keys of the lease, as many as fit a page. Empty in a list. */
  readonly keys: readonly Uint8Array[];
}

export interface LeasesPage {
  readonly type: 'leases';
  readonly leases: readonly Lease[];
  /** Are there more leases, with higher ids? */
  readonly more: boolean;
  readonly revision: Revision;
}

export interface JournalState extends JournalRetention {
  readonly name: string;
  /** The number that was given last, also if the entry is deleted. The next one is higher by 1. */
  readonly last: number;
}

export interface JournalEntry {
  readonly index: number;
  readonly value: Uint8Array;
  /** Wall-clock time of the leader, for people. 0: the history of that time is gone. */
  readonly wallMs: number;
  /** Who made the entry. Empty: not said, or the history of that time is gone. */
  readonly principal: string;
}

export interface JournalPage {
  readonly type: 'journal';
  readonly entries: readonly JournalEntry[];
  /** The number that was given last, or the one below the first. */
  readonly last: number;
  /** Are there more entries behind these? */
  readonly more: boolean;
  readonly revision: Revision;
}

export interface JournalsPage {
  readonly type: 'journals';
  readonly journals: readonly JournalState[];
  /** Are there more journals, with names behind these? */
  readonly more: boolean;
  readonly revision: Revision;
}

/** A job as the state has it. Bytes are JSON, or empty. */
export interface StoredJob {
  readonly id: string;
  readonly state: JobState;
  /** The value of the key `job`. Empty: it is gone, or was left out because the page is full or the worker knows it. */
  readonly record: Uint8Array;
  /** How many attempts have begun. */
  readonly attempt: number;
  /** 0: the job does not run. */
  readonly claim: number;
  /** When the attempt began, or the job may begin. 0: that is not known. */
  readonly startMs: number;
  /** 0: it has not ended. */
  readonly endMs: number;
  /** What the last attempt threw. */
  readonly error: Uint8Array;
  readonly result: Uint8Array;
  /** The value of the key `notes`. */
  readonly notes: Uint8Array;
}

export interface JobsPage {
  readonly type: 'jobs';
  readonly jobs: readonly StoredJob[];
  /** Where the next page begins; null: this is the last. Of a worker, null means that these are all that it has; see also WORKER_GONE. */
  readonly next: string | null;
  readonly revision: Revision;
}

/** A change of one key. */
export type KvEvent =
  /** `previous` is what the key held before. Null when it was absent, or when that was not asked for. */
  | { readonly type: 'put'; readonly entry: Entry; readonly previous: Entry | null }
  | {
      readonly type: 'delete';
      readonly key: Uint8Array;
      readonly modRevision: Revision;
      readonly previous: Entry | null;
    };

/** The author, time and reason of a change. All but the time is as the client said. Empty or 0: not said. */
export interface RevisionNote {
  /** Wall-clock time of the leader, for people. */
  readonly wallMs: number;
  /** Id of the operation: a session and the number in it, or an idempotency key. */
  readonly session: SessionId;
  readonly sequence: number;
  readonly idempotencyKey: Uint8Array;
  readonly principal: string;
  readonly reason: string;
  /** The cluster's time. Only replicas know it, from TIMES_LEVEL on. */
  readonly clusterMs?: ClusterMs;
}

/** What a revision did to the keys that were asked for. */
export interface RevisionEvents {
  readonly revision: Revision;
  readonly note: RevisionNote;
  readonly events: readonly KvEvent[];
}

export interface HistoryPage {
  readonly type: 'history';
  readonly revisions: readonly RevisionEvents[];
  /**
   * Where the next page begins. Null: this page reaches `revision`. The events of one revision can be split
   * between two pages. Newest first: the next page has what was done before this event. Null: nothing that is
   * kept.
   */
  readonly next: HistoryPosition | null;
  /** The current revision at the time of the read. */
  readonly revision: Revision;
  /** The history up to this revision is gone. */
  readonly compactRevision: Revision;
}

/** Asks for the changes to the keys k with from <= k < to, from a revision on. */
export interface WatchRequest {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** The first revision to report. 0: the next one. */
  readonly fromRevision: Revision;
  /** Report with each event what the key held before. */
  readonly previous: boolean;
}

/**
 * Messages to a watch. `created` is the first; events and progress follow; `ended` is the last, if there is
 * one.
 */
export type WatchMessage =
  /** All later messages are about revisions above this one. */
  | { readonly type: 'created'; readonly revision: Revision }
  /**
   * Events of the revisions above `previous`, up to `revision`. `previous` is the revision of the last event
   * sent before, or that of `created`. `more`: the next message begins with more events of `revision`.
   */
  | {
      readonly type: 'events';
      readonly previous: Revision;
      readonly revision: Revision;
      readonly more: boolean;
      readonly events: readonly KvEvent[];
    }
  /** All events up to `revision` were sent. `behind`: the client reads more slowly than events come. */
  | { readonly type: 'progress'; readonly revision: Revision; readonly behind: boolean }
  /**
   * The watch is over. A new one from `resumeRevision` on misses nothing that is still kept. After
   * KVD_COMPACTED the events before that are gone: read the current state, and watch from the revision after
   * it.
   */
  | {
      readonly type: 'ended';
      readonly code: ErrorCode;
      readonly message: string;
      readonly resumeRevision: Revision;
    };

/** The first frame of a client's connection. */
export interface ClientHello {
  readonly type: 'client-hello';
  readonly protocolVersion: number;
  /** The cluster that the replica must belong to. Empty: any. */
  readonly clusterId: ClusterId;
  /** The client's name in the replica's logs. */
  readonly name: string;
}

/** The replica's answer to the hello. Sent again whenever the leader or the members change. */
export interface Welcome {
  readonly type: 'welcome';
  readonly protocolVersion: number;
  readonly clusterId: ClusterId;
  readonly replicaId: ReplicaId;
  /** 0: the leader is not known. */
  readonly leaderId: ReplicaId;
  readonly members: readonly { readonly id: ReplicaId; readonly address: string }[];
}
