/** Prevents lockout: while authentication is enabled, the last admin can be neither revoked nor demoted. */
import { type CommandResult, hasSecret, supports } from '@kvd/store-protocol';
import { errorResult } from '../apply/batches.js';
import type { StoredToken } from './auth-records.js';
import { isAdmin } from './token-entry.js';

/** How a non-expiring admin can authenticate, from least to most dependable. */
const ADMIN_KINDS = ['none', 'by certificate', 'by secret or password'] as const;
type AdminKind = (typeof ADMIN_KINDS)[number];

function adminKindOf(token: StoredToken): AdminKind {
  // `rights.endsMs` is the token's expiry time, or 0 if it never expires.
  if (!isAdmin(token) || token.rights.endsMs !== 0) return 'none';
  return hasSecret(token) || token.password !== null ? 'by secret or password' : 'by certificate';
}

function moreDependable(a: AdminKind, b: AdminKind): AdminKind {
  return ADMIN_KINDS.indexOf(a) >= ADMIN_KINDS.indexOf(b) ? a : b;
}

function bestAdminOf(tokens: readonly StoredToken[]): AdminKind {
  return tokens.map(adminKindOf).reduce(moreDependable, 'none');
}

/** True if any of the tokens is an admin's and does not expire. */
export function hasPermanentAdmin(tokens: readonly StoredToken[]): boolean {
  return bestAdminOf(tokens) !== 'none';
}

/**
 * Returns an error if changing or revoking `token` would lock the admins out. `remaining` holds all tokens as they
 * would be afterward. A certificate-only admin is no substitute for one with a secret or a password, because the
 * certificate may not be in anyone's possession. In clusters without capability `roles`, any remaining admin that does
 * not expire is enough.
 */
export function checkLastAdmin(
  token: StoredToken,
  remaining: readonly StoredToken[],
  clusterVersion: number,
): CommandResult | null {
  const bestRemaining = bestAdminOf(remaining);
  const isReplaced = supports(clusterVersion, 'roles')
    ? moreDependable(bestRemaining, adminKindOf(token)) === bestRemaining
    : bestRemaining !== 'none';
  if (isReplaced || adminKindOf(token) === 'none') return null;
  // These texts are replicated, so they must never change.
  return errorResult(
    'KVD_CONDITION_FALSE',
    bestRemaining === 'none'
      ? `${token.name} is the last token of an admin that does not end; without it nobody could change rights`
      : `${token.name} is the last admin with a secret or a password; kvctl token rotate gives another one a secret`,
  );
}
