/**
 * The types of live tracing. A step is one event in a replica's work on a request, a slot or an election. Replicas
 * stream their steps to the web console, which shows Paxos at work (LIVE.md).
 */
import type { ReplicaId, Role, Slot } from '@kvd/paxos';
import type { ErrorCode, LogRequest, LogResponse } from '@kvd/protocol';

/** The stages of a slot on one replica, in order. `arrived` is when the first of its requests reached the leader. */
export type SlotStage = 'arrived' | 'proposed' | 'accepted' | 'durable' | 'chosen' | 'applied';

/**
 * Identifies a request across the cluster. A forwarded request gets an additional name for each attempt, under which
 * the leader handles it.
 *
 * `2:7` is the seventh request traced at replica 2. `2:f91` is the attempt that replica 2 forwarded with id 91.
 */
export type RequestName = string;

/** Ballots are strings of the form `counter.replica`. */
export type Step =
  /** A request arrived. `about` summarizes it. */
  | {
      readonly type: 'received';
      readonly request: RequestName;
      /** A replica's id for a request that it forwarded, or `self` for the leader's internal requests. */
      readonly from: ReplicaId | 'client' | 'self';
      readonly about: Readonly<Record<string, unknown>>;
    }
  | {
      readonly type: 'forwarded';
      readonly request: RequestName;
      readonly to: ReplicaId;
      /** The name that the leader gives the request. */
      readonly as: RequestName;
    }
  /** A linearizable read asks a majority to confirm the leader; then it may be served. */
  | { readonly type: 'read'; readonly request: RequestName; readonly phase: 'asked' | 'confirmed' }
  /** The response was sent. `error` is null on success. The service may add fields. */
  | {
      readonly type: 'answered';
      readonly request: RequestName;
      readonly error: ErrorCode | null;
    }
  /** The leader proposes a value. A value that it found in phase 1 has no requests. */
  | {
      readonly type: 'proposed';
      readonly slot: Slot;
      readonly ballot: string;
      readonly value: 'batch' | 'configuration' | 'noop';
      readonly commands: number;
      readonly bytes: number;
      /** The requests in the value whose steps are recorded. */
      readonly requests: readonly RequestName[];
    }
  /** The acceptor has accepted the value and begins to write it (`accepted`), or the write is on disk (`durable`). */
  | { readonly type: 'accepted' | 'durable'; readonly slot: Slot; readonly ballot: string }
  /**
   * On the leader, `votes` lists the other replicas whose acceptances it counted. A follower is only notified that the
   * slot is chosen, so its step has neither `votes` nor `ballot`.
   */
  | {
      readonly type: 'chosen';
      readonly slot: Slot;
      readonly ballot?: string;
      readonly votes?: readonly ReplicaId[];
    }
  /** The service records this step, and may add fields. */
  | { readonly type: 'applied'; readonly slot: Slot }
  /** A candidate begins a pre-vote (`probing`) or phase 1 (`preparing`). `why` is its reason for campaigning. */
  | { readonly type: 'probing' | 'preparing'; readonly ballot: string; readonly why: string }
  /** This replica has won the election. `votes` lists the other replicas that promised. */
  | {
      readonly type: 'leading';
      readonly ballot: string;
      readonly why: string;
      readonly campaign: CampaignKind;
      readonly votes: readonly ReplicaId[];
    }
  /** The promise is on disk, and is sent. */
  | { readonly type: 'promised'; readonly ballot: string; readonly to: ReplicaId }
  /** This replica follows `leader`, which is 0 if no leader is known. */
  | { readonly type: 'following'; readonly leader: ReplicaId }
  /** Chaos testing has killed or restored one Paxos role of this replica. */
  | { readonly type: 'role-killed' | 'role-restored'; readonly role: Role }
  | { readonly type: 'started' | 'stopped' };

/** Describes a service's requests and responses for their steps. */
export interface RequestSummarizer {
  ofRequest(request: LogRequest): Readonly<Record<string, unknown>>;
  ofResponse(response: LogResponse): Readonly<Record<string, unknown>> & { readonly error: ErrorCode | null };
}

/** A request whose further steps are recorded. */
export interface TracedRequest {
  readonly name: RequestName;
  record(step: Step): void;
  onAnswered(response: LogResponse): void;
}

/** A step as one flat object, for the console and for files. `at`: when it happened, in ms. */
export function stepJson(replica: ReplicaId, at: number, step: Step): Readonly<Record<string, unknown>> {
  const where = { replica, at: Math.round(at * 1000) / 1000 };
  if (step.type !== 'received') return { ...where, ...step };
  const { about, ...rest } = step;
  // A request's summary may have a key range in `from` and `to`. Drop it: in a step, those fields name replicas.
  const { from: _from, to: _to, ...summary } = about;
  return { ...where, ...rest, key: null, operation: null, ...summary };
}

/** In a `transfer`, the former leader has asked the replica to campaign. */
export type CampaignKind = 'election' | 'transfer';
