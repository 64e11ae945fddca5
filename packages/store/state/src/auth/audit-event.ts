/**
 * Describes a change to tokens or roles for the audit log event `rights-changed`.
 *
 * The event is a public interface, so its field names must not change. `what` is the command's type, `name` the token,
 * and `by` the requester. `rights` describes permissions, and `given` is true for a grant and false for a revocation.
 */
import type { TokenRangeGrant, AuthChange, AuthCommand } from '@kvd/store-protocol';
import type { TokenEntry } from './token-entry.js';

/**
 * `entry` is the token that the command names, as it is after the change. `requesterName` is the name of the token that
 * sent the command.
 */
export function auditEventOf(
  command: AuthCommand,
  entry: TokenEntry | undefined,
  requesterName: string,
): AuthChange {
  return {
    what: command.type,
    name: 'name' in command ? command.name : '',
    role: 'role' in command ? command.role : '',
    ...('given' in command && { given: command.given }),
    // A change to a role: the one key range permission that it gains or loses.
    ...('grant' in command && { rights: rangeText(command.grant) }),
    // A change to a token's permissions or limits: all that the token has from now on.
    ...(('rights' in command || 'limits' in command) && { rights: permissionsText(entry as TokenEntry) }),
    by: requesterName,
  };
}

const quoted = (key: Uint8Array): string => JSON.stringify(Buffer.from(key).toString());
const rangeText = ({ access, from, to }: TokenRangeGrant): string =>
  `${access} ${quoted(from)} to ${quoted(to)}`;

/** For example: `read "app/", write "a" to "m", role deploy, rate 100`. */
function permissionsText({ token }: TokenEntry): string {
  const { rights: permissions, more: rangesAndRoles, quota } = token;
  const {
    admin: isAdmin,
    grants: prefixPermissions,
    rate: requestsPerSecond,
    endsMs: expiresAtMs,
  } = permissions;
  const { ranges: rangePermissions, roles } = rangesAndRoles;
  // The property names are the labels in the text: `ends` is the expiry time. A limit of 0 means none, and is omitted.
  const limits = { rate: requestsPerSecond, ...quota, ends: expiresAtMs };
  return [
    ...(isAdmin ? ['admin'] : []),
    ...prefixPermissions.map(({ access, prefix }) => `${access} ${quoted(prefix)}`),
    ...rangePermissions.map(rangeText),
    ...roles.map((role) => `role ${role}`),
    ...Object.entries(limits).flatMap(([label, value]) => (value > 0 ? [`${label} ${value}`] : [])),
  ].join(', ');
}
