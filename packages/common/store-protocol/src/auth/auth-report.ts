/** The response to an `auth` request: whether authentication is enabled, and the tokens and roles. */
import type { Quota, TokenStorageUsage } from './quotas.js';
import type { Role, ExtendedPermissions, Token, HeldResourceCounts } from './token-records.js';

export interface AuthReport {
  /** Whether authentication is enabled. */
  readonly enabled: boolean;
  /** The name of the requesting token. Empty if there was none, or it was invalid. */
  readonly name: string;
  /** Whether the requesting token is an admin token, which may do everything. */
  readonly admin: boolean;
  /** All tokens by name if the request asked for the list; otherwise only the requesting token. */
  readonly tokens: readonly ReportedToken[];
  /**
   * The roles of these tokens, or all roles if the request asked for all tokens. Absent if some member of the cluster
   * is too old to support roles.
   */
  readonly roles?: readonly Role[];
}

export interface ReportedToken extends Token {
  /**
   * The sessions, leases and idempotency keys that the token holds. Absent if it was not requested, or if not every
   * member of the cluster supports it.
   */
  readonly held?: HeldResourceCounts;
  /** The token's range permissions and roles. */
  readonly more?: ExtendedPermissions;
  /** Whether the token has a password. */
  readonly hasPassword?: boolean;
  /** The token's quota, and in `used` its usage. */
  readonly quota?: Quota;
  readonly used?: TokenStorageUsage;
}
