/**
 * The permissions that each command type requires. A type without a rule does not compile. commands.ts explains each
 * type. A write's `origin` names the client session that deduplicates its retries; the token must own that session.
 *
 * Rule: everything that a command could do or reveal counts, regardless of what it actually does. Both branches of a
 *   transaction therefore count, and so does each compare: a client that may compare a value can discover it by
 *   repeated comparisons.
 */
import { decodeCommand } from '../commands/command-codec.js';
import type { Command, Compare } from '../commands/commands.js';
import { requiredPermissionsOfOperation } from '../operations/operations.js';
import { erasePermissions } from './erase-permissions.js';
import {
  ADMIN,
  ANY_TOKEN,
  type RequiredPermission,
  NO_PERMISSIONS,
  journalPermission,
  sessionPermissions,
  rangePermission,
  readPermission,
  writePermission,
} from './required-permission.js';

type Rules = {
  readonly [Type in Command['type']]: (
    command: Extract<Command, { readonly type: Type }>,
  ) => readonly RequiredPermission[];
};

const RULES: Rules = {
  'open-session': () => ANY_TOKEN,
  'keep-alive': ({ session }) => sessionPermissions(session),
  'close-session': ({ session }) => sessionPermissions(session),
  put: ({ origin, key }) => [...sessionPermissions(origin.session), writePermission(key)],
  delete: ({ origin, key }) => [...sessionPermissions(origin.session), writePermission(key)],
  'delete-range': (command) => [
    ...sessionPermissions(command.origin.session),
    rangePermission('write', command),
  ],
  txn: ({ origin, compares, ranges = [], success, failure }) => [
    { type: 'token' },
    ...sessionPermissions(origin.session),
    ...compares.map(({ key }: Compare) => readPermission(key)),
    ...ranges.map((compare) => rangePermission('read', compare)),
    ...success.flatMap(requiredPermissionsOfOperation),
    ...failure.flatMap(requiredPermissionsOfOperation),
  ],
  'lease-grant': ({ origin }) => [...sessionPermissions(origin.session), { type: 'new-lease' }],
  'lease-revoke': ({ origin, lease }) => [...sessionPermissions(origin.session), { type: 'lease', lease }],
  'lease-keep-alive': ({ lease }) => [{ type: 'lease', lease }],
  // Only the leader sends this. It expires only leases that are due anyway, so it would be harmless from any other
  // sender.
  'expire-leases': () => NO_PERMISSIONS,
  'expire-keys': () => ADMIN,
  'rewind-expiry-clock': () => ADMIN,
  // Runs the timers of job queues.
  'tend-queues': () => ADMIN,
  compact: () => ADMIN,
  // Compacts the history of kvd's own keys, which hold queues, journals and locks.
  'compact-programs': () => ADMIN,
  'set-retention': () => ADMIN,
  erase: ({ origin, target }) => [...sessionPermissions(origin.session), ...erasePermissions(target)],
  // Only the leader sends this. Replicas refuse it from every client, even an admin.
  'complete-erasures': () => ADMIN,
  'forget-erasures': () => ADMIN,
  // Sets the retention of a journal, an append-only list of entries.
  'keep-journal': ({ origin, journal }) => [
    ...sessionPermissions(origin.session),
    journalPermission('write', journal),
  ],
  // Asks whether an earlier write of the session was applied.
  outcome: ({ session }) => [{ type: 'token' }, ...sessionPermissions(session)],
  // Each token has its own idempotency keys, so it can query only its own changes.
  'keyed-outcome': () => ANY_TOKEN,
  'store-response': () => ANY_TOKEN,
  // Wrappers need the permissions of the command inside. `keyed` adds an idempotency key, `noted` an author and a
  // reason, and `guarded` preconditions.
  keyed: ({ command }) => [{ type: 'token' }, ...requiredPermissionsOfCommand(decodeCommand(command))],
  noted: ({ command }) => requiredPermissionsOfCommand(decodeCommand(command)),
  guarded: ({ origin, command }) => [
    ...sessionPermissions(origin.session),
    ...requiredPermissionsOfCommand(command),
  ],
  // The wrapper in which a replica attaches the client's token to a command. A client cannot send one.
  asked: ({ command }) => requiredPermissionsOfCommand(decodeCommand(command)),
  'token-create': () => ADMIN,
  'token-rotate': () => ADMIN,
  'token-update': () => ADMIN,
  'token-limit': () => ADMIN,
  'token-password': () => ADMIN,
  'token-role': () => ADMIN,
  'token-revoke': () => ADMIN,
  'role-create': () => ADMIN,
  'role-delete': () => ADMIN,
  'role-grant': () => ADMIN,
  'auth-enable': () => ADMIN,
  'auth-resume': () => ADMIN,
  'auth-disable': () => ADMIN,
  'login-key': () => ADMIN,
};

export function requiredPermissionsOfCommand(command: Command): readonly RequiredPermission[] {
  return (RULES[command.type] as (command: Command) => readonly RequiredPermission[])(command);
}
