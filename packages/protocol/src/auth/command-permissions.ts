/**
 * The permissions that each command type requires. A type without a rule does not compile.
 *
 * Rule: everything that a command could do or reveal counts, regardless of what it actually does. Both branches of a
 *   transaction therefore count, and so does each compare: a client that may compare a value can discover it by
 *   repeated comparisons.
 */
import { decodeCommand } from '../commands/command-codec.js';
import type { Command, Compare } from '../commands/commands.js';
import { needsOfOperation } from '../operations/operations.js';
import {
  ADMIN,
  ANY_TOKEN,
  type RequiredPermission,
  NOTHING,
  ofJournal,
  ofSession,
  range,
  read,
  write,
} from './required-permission.js';

type Rules = {
  readonly [Type in Command['type']]: (
    command: Extract<Command, { readonly type: Type }>,
  ) => readonly RequiredPermission[];
};

const RULES: Rules = {
  'open-session': () => ANY_TOKEN,
  'keep-alive': ({ session }) => ofSession(session),
  'close-session': ({ session }) => ofSession(session),
  put: ({ origin, key }) => [...ofSession(origin.session), write(key)],
  delete: ({ origin, key }) => [...ofSession(origin.session), write(key)],
  'delete-range': (command) => [...ofSession(command.origin.session), range('write', command)],
  txn: ({ origin, compares, ranges = [], success, failure }) => [
    { type: 'token' },
    ...ofSession(origin.session),
    ...compares.map(({ key }: Compare) => read(key)),
    ...ranges.map((compare) => range('read', compare)),
    ...success.flatMap(needsOfOperation),
    ...failure.flatMap(needsOfOperation),
  ],
  'lease-grant': ({ origin }) => [...ofSession(origin.session), { type: 'new-lease' }],
  'lease-revoke': ({ origin, lease }) => [...ofSession(origin.session), { type: 'lease', lease }],
  'lease-keep-alive': ({ lease }) => [{ type: 'lease', lease }],
  // Only the leader sends this. It expires only leases that are due anyway, so it would be harmless from any other
  // sender.
  'expire-leases': () => NOTHING,
  'tend-queues': () => ADMIN,
  compact: () => ADMIN,
  'compact-programs': () => ADMIN,
  'set-retention': () => ADMIN,
  'keep-journal': ({ origin, journal }) => [...ofSession(origin.session), ofJournal('write', journal)],
  outcome: ({ session }) => [{ type: 'token' }, ...ofSession(session)],
  // Each token has its own idempotency keys, so it can query only its own changes.
  'keyed-outcome': () => ANY_TOKEN,
  keyed: ({ command }) => [{ type: 'token' }, ...needsOfCommand(decodeCommand(command))],
  noted: ({ command }) => needsOfCommand(decodeCommand(command)),
  guarded: ({ origin, command }) => [...ofSession(origin.session), ...needsOfCommand(command)],
  // Authorized according to its inner command. A client cannot send one.
  asked: ({ command }) => needsOfCommand(decodeCommand(command)),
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

export function needsOfCommand(command: Command): readonly RequiredPermission[] {
  return (RULES[command.type] as (command: Command) => readonly RequiredPermission[])(command);
}
