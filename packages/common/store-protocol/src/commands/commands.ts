/**
 * The types of state machine commands and their results. A client encodes a command once, and those bytes go to the
 * log, to the other replicas and to the state machine. command-codec.ts defines the encoding, and packages/store/state
 * implements the commands.
 *
 * A client opens a *session* and numbers its writes in it. A command's `origin` holds the session and that number, so
 * that a retry is applied only once. A *token* is kvd's equivalent of an etcd user: in the commands, `name` is its name
 * and `token` is the hash of its secret. Type and field names are released and cannot change.
 */
import type { ErrorCode } from '@kvd/protocol';
import type { ErasureId, ErasureTarget } from '../erasure/erasures.js';
import type { TxnOperation, TxnOperationResult } from '../operations/operations.js';
import type { QuotaUpdate } from '../auth/quotas.js';
import type { TokenId } from '../auth/tokens.js';
import type {
  ExtendedPermissions,
  Password,
  RangeGrant,
  PermissionsUpdate,
  TokenPermissions,
} from '../auth/token-records.js';
import type { GUARDABLE_TYPES } from './command-fields.js';
import type { LeaseId, Origin, Revision, SessionId } from './base-types.js';

export type * from './base-types.js';

/** The operator of a condition. The key's field is on its left, and the given value on its right. */
export type Comparison = '=' | '!=' | '<' | '>';

/** The numeric fields of an entry that a transaction can compare. All are 0 for an absent key. */
export type CompareNumber = 'version' | 'create-revision' | 'mod-revision' | 'lease';

/**
 * A condition on a key, as the functions of `compare` create it. Values are ordered by their bytes. An absent key has
 * no value: only '!=' holds for it.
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
  /** Conditions on single keys. If these and all of `ranges` hold, `success` is applied; otherwise `failure`. */
  readonly compares: readonly Compare[];
  /** Conditions on key ranges. Default: none. */
  readonly ranges?: readonly RangeCompare[];
  /** The operations to apply if all conditions hold. */
  readonly success: readonly TxnOperation[];
  /** The operations to apply if any condition does not hold. */
  readonly failure: readonly TxnOperation[];
}

/**
 * Applies `command` exactly once, under this origin, if the preconditions hold at its position in the log. The result
 * is a transaction result if `command` is a transaction, and otherwise has the type `applied`. kvd's etcd-compatible
 * API uses this command where its errors and response headers must match etcd's exactly.
 */
export interface GuardedCommand {
  readonly type: 'guarded';
  readonly origin: Origin;
  /** Fails with KVD_COMPACTED if the compact revision is at or above this one. 0: no precondition. */
  readonly historyFrom: Revision;
  /**
   * Fails with KVD_CONDITION_FALSE unless this equals the auth revision: the number of changes to users and roles, plus
   * one. 0: no precondition.
   */
  readonly authRevision: number;
  /** The inner command's own origin is ignored. */
  readonly command: GuardableCommand;
}

export type GuardableCommand = Extract<UnguardedCommand, { readonly type: (typeof GUARDABLE_TYPES)[number] }>;

/** A due run of a job schedule, at `atMs`, and the time of its next run (0: none). The leader computes both. */
export interface ScheduleTime {
  readonly queue: string;
  readonly id: string;
  /** 0 if the schedule is new, so that no run is due yet. */
  readonly atMs: number;
  readonly nextMs: number;
}

export type Command = UnguardedCommand | GuardedCommand;

type UnguardedCommand =
  /** `principal`: the author recorded in the history for the session's changes. */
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
      /** A client-chosen id, from 1 to 2^63 - 1. The grant is rejected if a lease already has it. */
      readonly id?: bigint;
      /**
       * Only with an id: the remaining TTL, after which the lease expires unless it is renewed. Defaults to `ttlMs`.
       */
      readonly leftMs?: number;
    }
  /** Revokes the lease and deletes its keys. */
  | { readonly type: 'lease-revoke'; readonly origin: Origin; readonly lease: LeaseId }
  | { readonly type: 'lease-keep-alive'; readonly lease: LeaseId }
  /** Proposed by the leader when leases have expired. The state machine checks their expiry again. */
  | { readonly type: 'expire-leases'; readonly leases: readonly LeaseId[] }
  /** Proposed by the leader when the TTL of these keys has run out. The state machine checks each key again. */
  | { readonly type: 'expire-keys'; readonly keys: readonly Uint8Array[] }
  /** Proposed by the leader to set the expiry clock back to the time of the batch, if it still shows `fromMs`. */
  | { readonly type: 'rewind-expiry-clock'; readonly fromMs: number }
  /**
   * Runs the queue timers. Proposed by the leader when a timer is due or work is left over in these queues. The state
   * machine checks again what is due. `times`: the schedules that are due at `atMs`, each with the time of its next
   * job, or 0 if there is none.
   */
  | {
      readonly type: 'tend-queues';
      readonly queues: readonly string[];
      readonly times: readonly ScheduleTime[];
    }
  /** Compacts the history: discards old versions at or below `revision`. */
  | { readonly type: 'compact'; readonly revision: Revision }
  /**
   * The same, for the system keyspace only: the keys below `kvd/`, which hold queues, journals and locks. "Programs" is
   * that keyspace's former name.
   */
  | { readonly type: 'compact-programs'; readonly revision: Revision }
  /** Deletes the target's keys together with all their past values (ERASURE.md). It always creates a revision. `force`: also a job with a compensation due. */
  | {
      readonly type: 'erase';
      readonly origin: Origin;
      readonly target: ErasureTarget;
      readonly force?: boolean;
    }
  /** Proposed by the leader when all members have purged their files of the erasures up to and including `through`. */
  | { readonly type: 'complete-erasures'; readonly through: ErasureId }
  /** Removes the oldest erasure records, up to and including `through`, as far as rule E6 allows. */
  | { readonly type: 'forget-erasures'; readonly origin: Origin; readonly through: ErasureId }
  /** Sets how much history the cluster keeps. 0: no bound of that kind. */
  | {
      readonly type: 'set-retention';
      readonly origin: Origin;
      readonly keepRevisions: number;
      readonly keepMs: number;
    }
  /** Sets how much of a journal (an append-only list of entries) the cluster keeps. 0: no bound of that kind. */
  | {
      readonly type: 'keep-journal';
      readonly origin: Origin;
      readonly journal: string;
      readonly keepEntries: number;
      readonly keepMs: number;
    }
  /**
   * Queries the outcome of the write with this session and sequence number. If the write has not been applied yet, this
   * query ensures that it never will be (PROTOCOL, "Exactly once").
   */
  | { readonly type: 'outcome'; readonly session: SessionId; readonly sequence: number }
  /** Queries the outcome of the write with this idempotency key. */
  | { readonly type: 'keyed-outcome'; readonly idempotencyKey: Uint8Array }
  /** Applies `command` once for all requests with this idempotency key. `command` is not itself keyed. */
  | {
      readonly type: 'keyed';
      readonly idempotencyKey: Uint8Array;
      readonly command: Uint8Array;
      /** Identifies the request instead of `command`, which may then differ between its attempts. */
      readonly fingerprint?: Uint8Array;
    }
  /**
   * Returns `text`, so that an enclosing `keyed` stores it. With null it fails with KVD_NOT_FOUND, which stores nothing, and so
   * only asks what the key holds.
   */
  | { readonly type: 'store-response'; readonly text: string | null }
  /** Applies `command`, a mutation, and records the author and reason in the history. Empty means not given. */
  | {
      readonly type: 'noted';
      readonly principal: string;
      readonly reason: string;
      readonly command: Uint8Array;
    }
  /**
   * Applies `command` with the permissions of a token. Only replicas create this command, as a wrapper around what a
   * client sent.
   */
  | { readonly type: 'asked'; readonly token: TokenId; readonly command: Uint8Array }
  /** Creates a token. `rights`: its prefix permissions and limits. `more`: its range permissions and roles. */
  | {
      readonly type: 'token-create';
      readonly origin: Origin;
      readonly name: string;
      readonly token: TokenId;
      readonly rights: TokenPermissions;
      readonly more?: ExtendedPermissions;
      readonly password?: Password | null;
      readonly quota?: QuotaUpdate;
    }
  /** Rotates the token's secret. The old secret is invalid from then on. */
  | {
      readonly type: 'token-rotate';
      readonly origin: Origin;
      readonly name: string;
      readonly token: TokenId;
    }
  /** Replaces the token's permissions. Its secret and password are unchanged. */
  | {
      readonly type: 'token-update';
      readonly origin: Origin;
      readonly name: string;
      readonly rights: PermissionsUpdate;
      /** Range permissions and roles. Absent: none. */
      readonly more?: ExtendedPermissions;
      /** Absent: unchanged. */
      readonly quota?: QuotaUpdate;
    }
  /** Changes a token's limits but not its permissions. Null fields are left unchanged. */
  | {
      readonly type: 'token-limit';
      readonly origin: Origin;
      readonly name: string;
      readonly limits: Pick<PermissionsUpdate, 'endsMs' | 'rate'>;
      readonly quota: QuotaUpdate;
    }
  /** Changes the token's password. Logins made with the old one become invalid. */
  | {
      readonly type: 'token-password';
      readonly origin: Origin;
      readonly name: string;
      readonly password: Password;
    }
  /** Grants a role to the token if `given` is true, and otherwise revokes it. */
  | {
      readonly type: 'token-role';
      readonly origin: Origin;
      readonly name: string;
      readonly role: string;
      readonly given: boolean;
    }
  | { readonly type: 'role-create'; readonly origin: Origin; readonly role: string }
  /** Also revokes the role from all tokens. */
  | { readonly type: 'role-delete'; readonly origin: Origin; readonly role: string }
  /**
   * If `given` is true, grants a permission to a role, replacing any for the same range. Otherwise revokes the
   * permission for this range.
   */
  | {
      readonly type: 'role-grant';
      readonly origin: Origin;
      readonly role: string;
      readonly grant: RangeGrant;
      readonly given: boolean;
    }
  | { readonly type: 'token-revoke'; readonly origin: Origin; readonly name: string }
  /** Enables authentication and creates an admin token. If the name exists, its token is replaced. */
  | {
      readonly type: 'auth-enable';
      readonly origin: Origin;
      readonly name: string;
      readonly token: TokenId;
    }
  /** Enables authentication with the existing tokens. One of them must be an admin token that never expires. */
  | { readonly type: 'auth-resume'; readonly origin: Origin }
  | { readonly type: 'auth-disable'; readonly origin: Origin }
  /** Adds a replica's public key, with which all replicas verify the logins issued by that replica. */
  | { readonly type: 'login-key'; readonly origin: Origin; readonly key: Uint8Array };

/**
 * The outcome of an operation:
 * - applied: it was applied, with this result.
 * - never: it was not applied and never will be.
 * - answered: its client has received the response, which has since been discarded.
 * - forgotten: its session is gone. It can no longer be applied; whether it was applied is unknown.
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
  | { readonly type: 'response'; readonly text: string }
  /** `revision` is the one that the transaction made, or the current one when it changed nothing. */
  | {
      readonly type: 'txn';
      readonly revision: Revision;
      readonly succeeded: boolean;
      readonly results: readonly TxnOperationResult[];
    }
  | { readonly type: 'lease'; readonly lease: LeaseId; readonly ttlMs: number }
  /**
   * The result of a guarded command that creates no revision: the current revision, and the lease that it granted, or
   * 0.
   */
  | { readonly type: 'applied'; readonly revision: Revision; readonly lease: LeaseId }
  /** `id` and `revision` are those of the new erasure. `erased` is the number of keys that existed and were deleted. */
  | { readonly type: 'erased'; readonly id: ErasureId; readonly revision: Revision; readonly erased: number }
  | { readonly type: 'outcome'; readonly outcome: OperationOutcome }
  /** The state machine rejected the command, which had no effect. */
  | { readonly type: 'error'; readonly code: ErrorCode; readonly message: string };

/** The commands that change authentication or permissions. */
export type AuthCommand = Extract<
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

/** A permission change, as replicas report it in the log event `rights-changed`. */
export interface AuthChange {
  readonly what: AuthCommand['type'];
  /** The token that changed; empty: none. */
  readonly name: string;
  /** The role that was changed, granted or revoked; empty for none. */
  readonly role: string;
  /** Whether a role, or a permission of a role, was granted (true) or revoked (false). */
  readonly given?: boolean;
  /**
   * A human-readable description of all of the token's permissions from now on, or of the one permission of the role.
   */
  readonly rights?: string;
  /**
   * The token that requested the change. Empty if the request had no token, or was an admin token recovery on a
   * replica's machine.
   */
  readonly by: string;
}
