/**
 * Commands and their results. A client encodes a command once, and those bytes go to the log, to the other
 * replicas and to the state. command-codec.ts has the bytes, packages/store what the commands do.
 */
import type { ErrorCode } from '../errors.js';
import type { TxnOperation, TxnOperationResult } from '../operations/operations.js';
import type { QuotaUpdate } from '../rights/quotas.js';
import type {
  MoreRights,
  Password,
  RangeGrant,
  RightsUpdate,
  TokenId,
  TokenRights,
} from '../rights/tokens.js';
import type { GUARDABLE_TYPES } from './command-fields.js';
import type { LeaseId, Origin, Revision, SessionId } from './parts.js';

export type * from './parts.js';

/** Milliseconds on the cluster's clock. Only a leader that a majority confirms can move it. */
export type ClusterMs = number & { readonly _flavour?: 'ClusterMs' };

export type Comparison = '=' | '!=' | '<' | '>';

/** Numbers of an entry that a transaction can compare. All are 0 for an absent key. */
export type CompareNumber = 'version' | 'create-revision' | 'mod-revision' | 'lease';

/**
 * A condition on a key. Values are ordered by their bytes. An absent key has no value: only '!=' holds for
 * it.
 */
export type Compare =
  | { readonly key: Uint8Array; readonly target: 'exists'; readonly exists: boolean }
  | {
      readonly key: Uint8Array;
      readonly target: 'value';
      readonly comparison: Comparison;
      readonly value: Uint8Array;
    }
  | {
      readonly key: Uint8Array;
      readonly target: CompareNumber;
      readonly comparison: Comparison;
      readonly number: number;
    };

/**
 * A condition on every key k with from <= k < to; an empty `to` means no upper bound. It holds for a range
 * without keys. Only `count` is about the range itself: how many keys it has.
 */
export type RangeCompare =
  | {
      readonly from: Uint8Array;
      readonly to: Uint8Array;
      readonly target: 'value';
      readonly comparison: Comparison;
      readonly value: Uint8Array;
    }
  | {
      readonly from: Uint8Array;
      readonly to: Uint8Array;
      readonly target: CompareNumber | 'count';
      readonly comparison: Comparison;
      readonly number: number;
    };

export interface TxnCommand {
  readonly type: 'txn';
  readonly origin: Origin;
  /** When all hold, and all of `ranges`, `success` is done, else `failure`. */
  readonly compares: readonly Compare[];
  readonly ranges?: readonly RangeCompare[];
  readonly success: readonly TxnOperation[];
  readonly failure: readonly TxnOperation[];
}

/**
 * Applies `command` once, under this origin, if the preconditions hold at its place in the log. The result is that of a
 * transaction, or else `applied`. The etcd API uses it, where errors and headers must be exact.
 */
export interface GuardedCommand {
  readonly type: 'guarded';
  readonly origin: Origin;
  /** Fails with KVD_COMPACTED if the compact revision is at or above this one. 0: no precondition. */
  readonly historyFrom: Revision;
  /** Fails with KVD_CONDITION_FALSE unless users and roles have changed exactly this often, plus one. 0: no precondition. */
  readonly authRevision: number;
  /** An origin of its own is ignored. */
  readonly command: GuardableCommand;
}

export type GuardableCommand = Extract<UnguardedCommand, { readonly type: (typeof GUARDABLE_TYPES)[number] }>;

export interface ScheduleTime {
  readonly queue: string;
  readonly id: string;
  /** 0: the schedule is new. */
  readonly atMs: number;
  readonly nextMs: number;
}

export type Command = UnguardedCommand | GuardedCommand;

type UnguardedCommand =
  /** `principal`: who makes the session's changes, for the history. */
  | { readonly type: 'open-session'; readonly principal?: string }
  | { readonly type: 'keep-alive'; readonly session: SessionId }
  | { readonly type: 'close-session'; readonly session: SessionId }
  | { readonly type: 'put'; readonly origin: Origin; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'delete'; readonly origin: Origin; readonly key: Uint8Array }
  /** Deletes keys k with from <= k < to. An empty `to` means no upper bound. */
  | {
      readonly type: 'delete-range';
      readonly origin: Origin;
      readonly from: Uint8Array;
      readonly to: Uint8Array;
    }
  | TxnCommand
  | {
      readonly type: 'lease-grant';
      readonly origin: Origin;
      readonly ttlMs: number;
      /** The id that the client chooses, from 1 to 2^63 - 1. It is refused if a lease has it. */
      readonly id?: bigint;
      /** Only with an id: time until the lease ends unless it is kept alive. Absent: `ttlMs`. */
      readonly leftMs?: number;
    }
  /** Ends the lease and deletes its keys. */
  | { readonly type: 'lease-revoke'; readonly origin: Origin; readonly lease: LeaseId }
  | { readonly type: 'lease-keep-alive'; readonly lease: LeaseId }
  /** Sent by the leader when leases are due. The state checks again whether they are. */
  | { readonly type: 'expire-leases'; readonly leases: readonly LeaseId[] }
  /**
   * Sent by the leader when time has brought something, or work was left over in these queues. The state checks again
   * what is due. `times`: of schedules that are due at `atMs`, with the time of the next job; 0: there is none.
   */
  | {
      readonly type: 'tend-queues';
      readonly queues: readonly string[];
      readonly times: readonly ScheduleTime[];
    }
  /** Forgets old versions at or below `revision`. */
  | { readonly type: 'compact'; readonly revision: Revision }
  /** The same for the keys of programs alone (programs.ts). */
  | { readonly type: 'compact-programs'; readonly revision: Revision }
  /** Sets how much history the cluster keeps. 0: no bound of that kind. */
  | {
      readonly type: 'set-retention';
      readonly origin: Origin;
      readonly keepRevisions: number;
      readonly keepMs: number;
    }
  /** Sets how much of a journal the cluster keeps. 0: no bound of that kind. */
  | {
      readonly type: 'keep-journal';
      readonly origin: Origin;
      readonly journal: string;
      readonly keepEntries: number;
      readonly keepMs: number;
    }
  /**
   * Asks what became of an operation. If it was not done yet, it never will be (PROTOCOL, "Exactly once").
   */
  | { readonly type: 'outcome'; readonly session: SessionId; readonly sequence: number }
  | { readonly type: 'keyed-outcome'; readonly idempotencyKey: Uint8Array }
  /** Does `command` once for all requests with this idempotency key. `command` is not keyed itself. */
  | { readonly type: 'keyed'; readonly idempotencyKey: Uint8Array; readonly command: Uint8Array }
  /** Does `command`, a mutation, and notes in the history who made the change and why. Empty: not said. */
  | {
      readonly type: 'noted';
      readonly principal: string;
      readonly reason: string;
      readonly command: Uint8Array;
    }
  /**
   * Does `command` with the rights of a token. Only replicas make this command, around what a client sent.
   */
  | { readonly type: 'asked'; readonly token: TokenId; readonly command: Uint8Array }
  | {
      readonly type: 'token-create';
      readonly origin: Origin;
      readonly name: string;
      readonly token: TokenId;
      readonly rights: TokenRights;
      readonly more?: MoreRights;
      readonly password?: Password | null;
      readonly quota?: QuotaUpdate;
    }
  /** Gives the token another secret. The old one is worth nothing from then on. */
  | {
      readonly type: 'token-rotate';
      readonly origin: Origin;
      readonly name: string;
      readonly token: TokenId;
    }
  /** Gives the token other rights. Its secret and its password stay. */
  | {
      readonly type: 'token-update';
      readonly origin: Origin;
      readonly name: string;
      readonly rights: RightsUpdate;
      /** Absent: none. */
      readonly more?: MoreRights;
      /** Absent: it stays. */
      readonly quota?: QuotaUpdate;
    }
  /** Changes the limits of a token, and leaves its rights. What is null stays. */
  | {
      readonly type: 'token-limit';
      readonly origin: Origin;
      readonly name: string;
      readonly limits: Pick<RightsUpdate, 'endsMs' | 'rate'>;
      readonly quota: QuotaUpdate;
    }
  /** Gives the token another password. Logins by the old one end. */
  | {
      readonly type: 'token-password';
      readonly origin: Origin;
      readonly name: string;
      readonly password: Password;
    }
  /** Gives the token a role, or takes it away. */
  | {
      readonly type: 'token-role';
      readonly origin: Origin;
      readonly name: string;
      readonly role: string;
      readonly given: boolean;
    }
  | { readonly type: 'role-create'; readonly origin: Origin; readonly role: string }
  /** Also takes the role away from all tokens. */
  | { readonly type: 'role-delete'; readonly origin: Origin; readonly role: string }
  /** Adds a right to a role, instead of the one for the same range; or takes away the one for this range. */
  | {
      readonly type: 'role-grant';
      readonly origin: Origin;
      readonly role: string;
      readonly grant: RangeGrant;
      readonly given: boolean;
    }
  | { readonly type: 'token-revoke'; readonly origin: Origin; readonly name: string }
  /** Turns rights on, and makes a token for an admin. If the name exists, its token is replaced. */
  | {
      readonly type: 'auth-enable';
      readonly origin: Origin;
      readonly name: string;
      readonly token: TokenId;
    }
  /** Turns rights on with the tokens that there are. One of them must be an admin's, and have no end. */
  | { readonly type: 'auth-resume'; readonly origin: Origin }
  | { readonly type: 'auth-disable'; readonly origin: Origin }
  /** Adds the public key of a replica, by which all replicas check the logins there. */
  | { readonly type: 'login-key'; readonly origin: Origin; readonly key: Uint8Array };

/**
 * What became of an operation:
 * - applied: it was done, with this result.
 * - never: it was not done and never will be.
 * - answered: its client has had the answer, which is forgotten.
 * - forgotten: its session is gone. It will not be done any more; whether it was done is not known.
 */
export type OperationOutcome =
  | { readonly status: 'applied'; readonly result: CommandResult }
  | { readonly status: 'never' }
  | { readonly status: 'answered' }
  | { readonly status: 'forgotten' };

export type CommandResult =
  /** `revision` is the one that the command made, or the current one when it deleted nothing. */
  | { readonly type: 'put'; readonly revision: Revision }
  | { readonly type: 'deleted'; readonly revision: Revision; readonly deleted: number }
  | { readonly type: 'session'; readonly session: SessionId }
  | { readonly type: 'done' }
  /** `revision` is the one that the transaction made, or the current one when it changed nothing. */
  | {
      readonly type: 'txn';
      readonly revision: Revision;
      readonly succeeded: boolean;
      readonly results: readonly TxnOperationResult[];
    }
  | { readonly type: 'lease'; readonly lease: LeaseId; readonly ttlMs: number }
  /** Of a guarded command that makes no revision: the current one, and the lease that it granted, or 0. */
  | { readonly type: 'applied'; readonly revision: Revision; readonly lease: LeaseId }
  | { readonly type: 'outcome'; readonly outcome: OperationOutcome }
  /** The state has refused the command, which did nothing. */
  | { readonly type: 'error'; readonly code: ErrorCode; readonly message: string };

/** The commands that change rights, and what replicas tell about them. */
export type RightsCommand = Extract<
  Command,
  {
    readonly type:
      | 'token-create'
      | 'token-rotate'
      | 'token-update'
      | 'token-limit'
      | 'token-password'
      | 'token-role'
      | 'token-revoke'
      | 'role-create'
      | 'role-delete'
      | 'role-grant'
      | 'auth-enable'
      | 'auth-resume'
      | 'auth-disable'
      | 'login-key';
  }
>;

/** A change of rights, as replicas report it in the event rights-changed. */
export interface RightsChange {
  readonly what: RightsCommand['type'];
  /** The token that changed; empty: none. */
  readonly name: string;
  /** The role that changed, or was given or taken; empty: none. */
  readonly role: string;
  /** Was a role, or a right of a role, given or taken? */
  readonly given?: boolean;
  /** All that the token may do from now on, or the one right of the role, in words. */
  readonly rights?: string;
  /** The token that asked for it; empty: it came without one, or from the owner of a machine. */
  readonly by: string;
}
