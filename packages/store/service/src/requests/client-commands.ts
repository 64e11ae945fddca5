/**
 * Inspects the encoded commands of clients before they are proposed: rejects those that only replicas may send, adds
 * the client's token (AUTH.md, "Request authentication"), and lists their operations.
 */
import {
  type Command,
  decodeCommand,
  encodeCommand,
  innermostTypeOf,
  NO_TOKEN,
  type Request,
  wireIdOf,
  splitToken,
  type TokenId,
} from '@kvd/store-protocol';

interface BadRequest {
  readonly code: 'KVD_BAD_REQUEST';
  readonly message: string;
}

const TOKEN_IN_COMMAND: BadRequest = {
  code: 'KVD_BAD_REQUEST',
  message: 'a command must not contain a token: clients present their token when they connect',
};
/** The commands that only the leader may send, each with the message that rejects it. */
const LEADER_COMMANDS: ReadonlyMap<Command['type'], string> = new Map([
  ['expire-leases', 'only the leader may expire leases'],
  ['expire-keys', 'only the leader may expire keys'],
  ['rewind-expiry-clock', 'only the leader may set the expiry clock back'],
  ['complete-erasures', 'only the leader may record that erasures are complete'],
]);

/**
 * Rejects a client's command that only replicas may send: one that names a token, or one of the leader's, even inside a
 * wrapper. Returns null for any other request.
 */
export function refusalOfCommand(request: Request): BadRequest | null {
  if (request.type !== 'mutate') return null;
  if (splitToken(request.command).token !== NO_TOKEN) return TOKEN_IN_COMMAND;
  try {
    const message = LEADER_COMMANDS.get(innermostTypeOf(request.command));
    return message === undefined ? null : { code: 'KVD_BAD_REQUEST', message };
  } catch {
    // The state machine reports what is wrong with the command.
    return null;
  }
}

/**
 * The command as it is written to the log: wrapped in an `asked` command, which carries the client's auth token.
 *
 * @throws KvdError KVD_TOO_LARGE: the command is too large to add the token
 */
export function commandWithToken(command: Uint8Array, token: TokenId): Uint8Array {
  if (token === NO_TOKEN) return command;
  return encodeCommand({ type: 'asked', token: wireIdOf(token), command });
}

/** The operations in both branches of a transaction, or the command itself if it is not a transaction. */
export function operationsOf(bytes: Uint8Array): readonly { readonly type: string }[] {
  try {
    const decoded = decodeCommand(bytes);
    // Unwrap commands that only enclose another, such as `guarded`, which adds preconditions.
    const command = decoded.type === 'guarded' ? decoded.command : decoded;
    if ('command' in command) return operationsOf(command.command);
    return command.type === 'txn' ? [...command.success, ...command.failure] : [command];
  } catch {
    // The state machine reports what is wrong with the command.
    return [];
  }
}
