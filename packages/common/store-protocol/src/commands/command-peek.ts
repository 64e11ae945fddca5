/**
 * Reads a command's type, session and required cluster version without fully decoding it. Three types of command wrap
 * the bytes of another: `keyed` adds an idempotency key, `noted` an author and a reason, and `asked` the token that
 * submitted it.
 *
 * An encoded command is a MessagePack array: its type number, then its fields. Each type declares its `deduplication`:
 * 'safe' (idempotent), 'session' (the first fields are the client's session and a sequence number, which identify a
 * retry), or 'inner' (as for the wrapped command; `noted` and `asked`).
 */
import { MsgpackReader } from '@kvd/protocol';
import { PRINCIPAL_BYTES_MAX, REASON_BYTES_MAX } from '../limits.js';
import {
  type CommandType,
  readCommandWithToken,
  readInner,
  readType,
  typeOfNumber,
} from './command-codec.js';
import { readIdempotencyKey } from './command-fields.js';
import type { Command, SessionId } from './commands.js';

/** First byte of a MessagePack array of up to 15 values; the low bits are their number. */
const FIXARRAY = 0x90;

/** What a replica needs from a command to forward it. */
export interface CommandPeek {
  readonly type: Command['type'];
  /** 0 if the command has no session, in which case `sequence` is 0 too. */
  readonly session: SessionId;
  readonly sequence: number;
}

/**
 * Returns the type and origin (session and sequence number) of a command. A `noted` command has the origin of its inner
 * command. An `asked` command has both the type and the origin of its inner command.
 * @throws KvdError KVD_BAD_REQUEST: the bytes do not begin like a command
 */
export function peekCommand(bytes: Uint8Array): CommandPeek {
  const reader = new MsgpackReader(bytes, 'request');
  const { name, deduplication } = readType(reader);
  if (name === 'asked') return peekCommand(readInnerOf(name, reader));
  // The only other type with 'inner' deduplication is `noted`.
  if (deduplication === 'inner') return { ...peekCommand(readInnerOf(name, reader)), type: name };
  if (deduplication === 'session')
    return { type: name, session: reader.readUint('session'), sequence: reader.readUint('sequence') };
  const hasSession = name === 'keep-alive' || name === 'close-session';
  return { type: name, session: hasSession ? reader.readUint('session') : 0, sequence: 0 };
}

/**
 * Returns the type of a command, or of the innermost one if it is wrapped in `keyed`, `noted` or `asked`.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the bytes do not begin like a command
 */
export function innermostTypeOf(bytes: Uint8Array): Command['type'] {
  const reader = new MsgpackReader(bytes, 'request');
  const { name, deduplication } = readType(reader);
  return deduplication === 'inner' || name === 'keyed' ? innermostTypeOf(readInnerOf(name, reader)) : name;
}

/**
 * Returns whether the command may be proposed again while the outcome of an earlier attempt is unknown. It may if the
 * state machine detects the duplicate by session sequence or idempotency key, or if applying it twice is harmless. An
 * open-session that is applied twice leaves an unused session, which expires. Returns false for bytes that are not a
 * command.
 */
export function isRetrySafe(bytes: Uint8Array): boolean {
  const reader = new MsgpackReader(bytes, 'request');
  try {
    const { name, deduplication } = readType(reader);
    if (deduplication === 'inner') return isRetrySafe(readInnerOf(name, reader));
    return deduplication === 'safe' || reader.readUint('session') > 0;
  } catch {
    return false;
  }
}

/** The cluster version that a command requires (cluster-version.ts); 0 for bytes that are not a command. */
export function clusterVersionOfCommand(bytes: Uint8Array): number {
  const unwrappedType = typeUnlessWrapper(bytes);
  return unwrappedType === undefined ? nestedClusterVersion(bytes) : unwrappedType.clusterVersion;
}

/**
 * Determines the type from the first two bytes. Returns undefined for commands that wrap another, which need further
 * decoding.
 */
function typeUnlessWrapper(bytes: Uint8Array): CommandType | undefined {
  const type = typeOfNumber(bytes[1] ?? 0);
  const isUnwrapped = type !== undefined && type.name !== 'keyed' && type.deduplication !== 'inner';
  // Byte 0 must be the header of an array with the type number and this type's fields (`width` of them).
  return isUnwrapped && bytes[0] === (FIXARRAY | (1 + type.fields.width)) ? type : undefined;
}

/** The highest cluster version that the command or any nested command requires; 0 for bytes that are not a command. */
function nestedClusterVersion(bytes: Uint8Array): number {
  const reader = new MsgpackReader(bytes, 'request');
  try {
    const { name, deduplication, clusterVersion } = readType(reader);
    if (deduplication !== 'inner' && name !== 'keyed') return clusterVersion;
    return Math.max(clusterVersion, nestedClusterVersion(readInnerOf(name, reader)));
  } catch {
    return 0;
  }
}

/**
 * The bytes of the command inside an `asked`, `keyed` or `noted` wrapper. `reader` is positioned after the type number.
 * The lists name the types that may not be nested inside.
 */
function readInnerOf(name: Command['type'], reader: MsgpackReader): Uint8Array {
  if (name === 'asked') return readCommandWithToken(reader).command;
  if (name === 'keyed') {
    readIdempotencyKey(reader);
    return readInner(reader, ['keyed', 'asked']);
  }
  // A `noted` command: skip its author and reason.
  reader.readStr('principal', PRINCIPAL_BYTES_MAX);
  reader.readStr('reason', REASON_BYTES_MAX);
  return readInner(reader, ['noted', 'keyed', 'asked']);
}
