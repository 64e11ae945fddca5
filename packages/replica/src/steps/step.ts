/** The steps of a replica's work that can be watched. LIVE.md has them as the console gets them. */
import type { ReplicaId, Role, Slot } from '@kvd/paxos';
import type { ErrorCode, JsonFields, Response, Revision } from '@kvd/protocol';

/**
 * The stages of a slot on one replica, in this order. `arrived`: the first of its requests came to the leader.
 */
export type SlotStage = 'arrived' | 'proposed' | 'accepted' | 'durable' | 'chosen' | 'applied';

/**
 * Names a request in the whole cluster. A request that is passed on gets another name for each attempt, under
 * which the leader takes it.
 */
export type RequestName = string;

/** Ballots are text, `counter.replica`. */
export type Step =
  /** A request arrived. `about` says what it asks, as requestSummary() does. */
  | {
      readonly type: 'received';
      readonly request: RequestName;
      /** A replica's number, for a request that it passed on. `self`: the leader's own. */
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
  /** A linearizable read asks a majority who leads; then it may be answered. */
  | { readonly type: 'read'; readonly request: RequestName; readonly phase: 'asked' | 'confirmed' }
  /** `error`: the code, or null. */
  | {
      readonly type: 'answered';
      readonly request: RequestName;
      readonly revision: Revision | null;
      readonly error: ErrorCode | null;
    }
  /** The leader proposes a value. A value that it found in phase 1 brings no requests. */
  | {
      readonly type: 'proposed';
      readonly slot: Slot;
      readonly ballot: string;
      readonly value: 'batch' | 'configuration' | 'noop';
      readonly commands: number;
      readonly bytes: number;
      /** The requests in it whose steps are told. */
      readonly requests: readonly RequestName[];
    }
  /** The acceptor took the value, and its write begins. */
  | { readonly type: 'accepted' | 'durable'; readonly slot: Slot; readonly ballot: string }
  /** `votes`: the others that had it on disk, as the leader counted. A follower has none, since it was told. */
  | {
      readonly type: 'chosen';
      readonly slot: Slot;
      readonly ballot?: string;
      readonly votes?: readonly ReplicaId[];
    }
  | { readonly type: 'applied'; readonly slot: Slot; readonly revision: Revision }
  | { readonly type: 'probing' | 'preparing'; readonly ballot: string; readonly why: string }
  /** `votes`: the others that have promised. */
  | {
      readonly type: 'leading';
      readonly ballot: string;
      readonly why: string;
      readonly votes: readonly ReplicaId[];
    }
  /** The promise is on disk, and leaves. */
  | { readonly type: 'promised'; readonly ballot: string; readonly to: ReplicaId }
  /** 0: no leader is known. */
  | { readonly type: 'following'; readonly leader: ReplicaId }
  | { readonly type: 'role-killed' | 'role-restored'; readonly role: Role }
  | { readonly type: 'started' | 'stopped' };

/** A request whose further steps are told. */
export interface WatchedRequest {
  readonly name: RequestName;
  tell(step: Step): void;
  onAnswered(response: Response): void;
}

/** A step as one flat object, for the console and for files. `at`: when it happened, in ms. */
export function stepJson(replica: ReplicaId, at: number, step: Step): JsonFields {
  const where = { replica, at: Math.round(at * 1000) / 1000 };
  if (step.type !== 'received') return { ...where, ...step };
  const { about, ...rest } = step;
  // The range of a command has a `from`, too, but `from` is the sender here.
  const { from: _from, to: _to, ...said } = about;
  return { ...where, ...rest, key: null, operation: null, ...said };
}
