/**
 * Replaces the origin in an encoded command and leaves all other bytes unchanged. The origin lets the cluster
 * deduplicate retries: it consists of the client's session id, the command's sequence number in that session, and the
 * lowest sequence number that the client still awaits a response to.
 *
 * This lets a client validate and encode a transaction when the application submits it, and assign its sequence number
 * later, when it is sent.
 */
import { MsgpackReader, MsgpackWriter } from '@kvd/protocol';
import { checkLength, readType } from './command-codec.js';
import { readOrigin, writeOrigin } from './command-fields.js';
import type { Origin } from './base-types.js';

/** The maximum encoded size of an origin's three numbers. */
export const ORIGIN_BYTES_MAX = 27;

const writer = new MsgpackWriter();

/**
 * @throws KvdError KVD_TOO_LARGE: with this origin the command exceeds REQUEST_BYTES_MAX
 * @throws Error The command has no origin, which is a bug of the caller
 */
export function withOrigin(command: Uint8Array, origin: Origin): Uint8Array {
  const reader = new MsgpackReader(command, 'request');
  if (readType(reader).deduplication !== 'session')
    throw new Error('cannot set the origin: this type of command has none');
  const headBytes = reader.offset;
  readOrigin(reader);
  writer.begin(ORIGIN_BYTES_MAX);
  writeOrigin(writer, origin);
  const bytes = Buffer.concat([
    command.subarray(0, headBytes),
    writer.finish(),
    command.subarray(reader.offset),
  ]);
  checkLength(bytes.length);
  return bytes;
}
