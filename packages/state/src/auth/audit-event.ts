/**
 * Describes a change to tokens or roles for the audit log event `rights-changed`.
 *
 * The field names are released: `rights` holds permissions, and `given` is true for a grant and false for a revocation.
 * In a token, `more` holds its roles and its permissions on key ranges.
 */
import type { RangeGrant, AuthChange, AuthCommand } from '@kvd/protocol';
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
    ...('grant' in command && { rights: rangeText(command.grant) }),
    ...(('rights' in command || 'limits' in command) && { rights: permissionsText(entry as TokenEntry) }),
    by: requesterName,
  };
}

const quoted = (key: Uint8Array): string => JSON.stringify(Buffer.from(key).toString());
const rangeText = ({ access, from, to }: RangeGrant): string => `${access} ${quoted(from)} to ${quoted(to)}`;

function permissionsText({ token: { rights, more, quota } }: TokenEntry): string {
  return [
    ...(rights.admin ? ['admin'] : []),
    ...rights.grants.map(({ access, prefix }) => `${access} ${quoted(prefix)}`),
    ...more.ranges.map(rangeText),
    ...more.roles.map((role) => `role ${role}`),
    ...Object.entries({ rate: rights.rate, ...quota, ends: rights.endsMs }).flatMap(([limit, value]) =>
      value > 0 ? [`${limit} ${value}`] : [],
    ),
  ].join(', ');
}
