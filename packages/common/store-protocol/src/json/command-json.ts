/**
 * Summarizes a command (a write, as stored in the log) or a client's request as JSON, for the web console and `kvctl
 * explain`. Values are left out. Example: `{"kind":"put","key":"a","operation":"12.3"}`, where `operation` is the
 * client's session id and the sequence number of the write.
 */
import { isUtf8 } from 'node:buffer';
import { decodeCommand } from '../commands/command-codec.js';
import type { Command, TxnCommand } from '../commands/commands.js';
import { erasureTargetJson } from '../erasure/erasure-json.js';
import { requiredPermissionsOfOperation } from '../operations/operations.js';
import type { Request } from '../requests/requests.js';
import type { JsonFields } from './entry-json.js';
import { operationId } from '../commands/operation-id.js';

/** Longer keys are truncated, because a batch may have thousands of commands. */
const KEY_BYTES_SHOWN = 256;
/** The maximum number of keys listed for a transaction. */
const KEYS_SHOWN = 8;

/**
 * Summarizes a request: its `kind`, its key or keys, and its author and operation. Fields that do not apply are left
 * out.
 */
export function requestSummary(request: Request): JsonFields {
  switch (request.type) {
    case 'mutate':
      return commandSummary(request.command);
    case 'get':
      return { kind: 'get', ...keyField('key', request.key) };
    case 'scan':
    case 'history':
      return { kind: request.type, ...keyField('from', request.from), ...keyField('to', request.to) };
    default:
      return { kind: request.type };
  }
}

/** Summarizes a command as it is stored in the log. Bytes that are not a command have the kind `unknown`. */
export function commandSummary(bytes: Uint8Array): JsonFields {
  try {
    return summaryOf(decodeCommand(bytes));
  } catch {
    return { kind: 'unknown' };
  }
}

function summaryOf(command: Command): JsonFields {
  const operation =
    'origin' in command && command.origin.session > 0
      ? { operation: operationId(command.origin.session, command.origin.sequence) }
      : {};
  const kind = command.type;
  switch (command.type) {
    case 'put':
    case 'delete':
      return { kind, ...keyField('key', command.key), ...operation };
    case 'delete-range':
      return { kind, ...keyField('from', command.from), ...keyField('to', command.to), ...operation };
    case 'erase': {
      const { target } = command;
      if (target.type === 'key') return { kind, ...keyField('key', target.key), ...operation };
      if (target.type === 'prefix') return { kind, ...keyField('prefix', target.prefix), ...operation };
      return { kind, ...erasureTargetJson(target), ...operation };
    }
    case 'txn':
      return { kind, ...txnKeys(command), ...operation };
    // The next four types wrap another command, and are shown as that command. `keyed` adds an idempotency key, `noted`
    // an author (`principal`) and a reason, `guarded` preconditions, and `asked` the sender's auth token.
    case 'keyed':
      return { ...commandSummary(command.command), ...keyField('idempotencyKey', command.idempotencyKey) };
    case 'noted': {
      const { principal, reason } = command;
      const author = principal === '' ? {} : { principal };
      return { ...commandSummary(command.command), ...author, ...(reason === '' ? {} : { reason }) };
    }
    case 'guarded':
      return { ...summaryOf(command.command), ...operation };
    case 'asked':
      return commandSummary(command.command);
    case 'lease-revoke':
    case 'lease-keep-alive':
      return { kind, lease: String(command.lease), ...operation };
    default:
      return { kind, ...operation };
  }
}

/** Fields for the keys that either branch may write: `key` if there is one, `keys` if there are several. */
function txnKeys({ success, failure }: TxnCommand): JsonFields {
  const keys = new Map<string, JsonFields>();
  for (const operation of [...success, ...failure]) {
    // The permissions that an operation requires name the keys that it touches. If the state machine generates the key,
    // as for a journal append, the key's prefix is shown.
    for (const permission of requiredPermissionsOfOperation(operation)) {
      if (!('access' in permission) || permission.access === 'read' || permission.type === 'range') continue;
      const field = keyField('key', permission.type === 'key' ? permission.key : permission.prefix);
      keys.set(JSON.stringify(field), field);
    }
    if (keys.size > KEYS_SHOWN) break;
  }
  const [only] = keys.values();
  if (keys.size <= 1) return only ?? {};
  return { keys: [...keys.values()].slice(0, KEYS_SHOWN), ...(keys.size > KEYS_SHOWN && { more: true }) };
}

/** `{ NAME: text }`, or `{ NAMEBase64: … }` if the key is not UTF-8. A truncated key adds `NAMEBytes`, its length. */
function keyField(name: string, key: Uint8Array): JsonFields {
  const shown = Buffer.from(key.buffer, key.byteOffset, Math.min(key.length, KEY_BYTES_SHOWN));
  const fullLength = key.length > KEY_BYTES_SHOWN ? { [`${name}Bytes`]: key.length } : {};
  // Test the whole key, because truncation may have cut a character in two.
  const isText = isUtf8(Buffer.from(key.buffer, key.byteOffset, key.length));
  return isText
    ? { [name]: shown.toString('utf8'), ...fullLength }
    : { [`${name}Base64`]: shown.toString('base64'), ...fullLength };
}
