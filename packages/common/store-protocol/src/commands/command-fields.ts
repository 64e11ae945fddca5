/**
 * Fields shared by several commands, and their validation, which is the same for encoding and decoding. Errors are
 * KVD_BAD_REQUEST, or KVD_TOO_LARGE if a length exceeds its limit.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import {
  codec,
  type Codec,
  IDEMPOTENCY_KEY_BYTES_MAX,
  KvdError,
  type MsgpackReader,
  type MsgpackWriter,
  VALUE_BYTES_MAX,
} from '@kvd/protocol';
import type { Origin } from './base-types.js';
import { KEY_BYTES_MAX, LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN } from '../limits.js';

/** The commands that a `guarded` command, which adds preconditions, may wrap. None of them contains another command. */
export const GUARDABLE_TYPES = [
  'txn',
  'compact',
  'lease-grant',
  'token-create',
  'token-password',
  'token-role',
  'token-revoke',
  'role-create',
  'role-delete',
  'role-grant',
  'auth-resume',
  'auth-disable',
] as const;

/**
 * An origin lets the state machine detect a retried write. It holds the client's session, the write's sequence number
 * in that session, and the lowest sequence number whose response the client still awaits. This is the origin of a
 * command without a session, which is not deduplicated.
 */
export const NO_ORIGIN: Origin = { session: 0, sequence: 0, lowestUnanswered: 0 };

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: no command may carry this key */
export function checkKey(key: Uint8Array): void {
  if (key.length === 0) throw new KvdError('KVD_BAD_REQUEST', 'a key has at least one byte');
  checkSize('key', key, KEY_BYTES_MAX);
}

/** @throws KvdError KVD_TOO_LARGE: the value exceeds VALUE_BYTES_MAX */
export function checkValue(value: Uint8Array): void {
  checkSize('value', value, VALUE_BYTES_MAX);
}

export function writeOrigin(writer: MsgpackWriter, origin: Origin): void {
  checkOrigin(origin);
  writer.uint(origin.session);
  writer.uint(origin.sequence);
  writer.uint(origin.lowestUnanswered);
}

export function readKey(reader: MsgpackReader): Uint8Array {
  const key = reader.readBin('key', KEY_BYTES_MAX);
  if (key.length === 0) reader.refuse('a key has at least one byte');
  return key;
}

export function readOrigin(reader: MsgpackReader): Origin {
  const session = reader.readUint('session');
  const sequence = reader.readUint('sequence');
  const lowestUnanswered = reader.readUint('lowest unanswered sequence');
  if (session === 0 && sequence === 0 && lowestUnanswered === 0) return NO_ORIGIN;
  const origin = { session, sequence, lowestUnanswered };
  checkOrigin(origin);
  return origin;
}

export function checkOrigin({ session, sequence, lowestUnanswered }: Origin): void {
  if (session === 0) {
    if (sequence === 0 && lowestUnanswered === 0) return;
    throw new KvdError('KVD_BAD_REQUEST', 'a sequence without a session');
  }
  if (lowestUnanswered < 1 || lowestUnanswered > sequence) {
    throw new KvdError(
      'KVD_BAD_REQUEST',
      `sequence ${sequence} with ${lowestUnanswered} as the lowest unanswered`,
    );
  }
}

export function checkTtl(ttlMs: number): void {
  if (ttlMs >= LEASE_TTL_MS_MIN && ttlMs <= LEASE_TTL_MS_MAX && Number.isInteger(ttlMs)) return;
  const message = `a lease lives ${LEASE_TTL_MS_MIN} to ${LEASE_TTL_MS_MAX} ms, not ${ttlMs}`;
  throw new KvdError('KVD_BAD_REQUEST', message);
}

/** Validates the initial remaining TTL of a new lease. `leftMs` 0 means the full `ttlMs`. */
export function checkRemainingTtl(leftMs: number, ttlMs: number): void {
  if (leftMs >= 0 && leftMs <= ttlMs && Number.isInteger(leftMs)) return;
  throw new KvdError('KVD_BAD_REQUEST', `of ${ttlMs} ms a lease cannot have ${leftMs} ms left`);
}

export function checkText(what: string, text: string, bytesMax: number): void {
  const bytes = Buffer.byteLength(text);
  if (bytes > bytesMax)
    throw new KvdError('KVD_TOO_LARGE', `${what}: ${bytes} bytes, at most ${bytesMax} allowed`);
}

export function checkIdempotencyKey(length: number): void {
  if (length === 0) throw new KvdError('KVD_BAD_REQUEST', 'an idempotency key has at least one byte');
  if (length > IDEMPOTENCY_KEY_BYTES_MAX) {
    const message = `idempotency key: ${length} bytes, at most ${IDEMPOTENCY_KEY_BYTES_MAX} allowed`;
    throw new KvdError('KVD_TOO_LARGE', message);
  }
}

export function checkSize(what: string, bytes: Uint8Array, max: number): void {
  if (bytes.length <= max) return;
  throw new KvdError('KVD_TOO_LARGE', `${what}: ${bytes.length} bytes, at most ${max} allowed`);
}

export function readIdempotencyKey(reader: MsgpackReader): Uint8Array {
  const idempotencyKey = reader.readBin('idempotency key', IDEMPOTENCY_KEY_BYTES_MAX);
  checkIdempotencyKey(idempotencyKey.length);
  return idempotencyKey;
}

export const keyCodec: Codec<Uint8Array> = codec((out, bytes) => {
  checkKey(bytes);
  out.bin(bytes);
}, readKey);

/** A byte string with a maximum length, which is enforced on encoding as well as decoding. */
export function boundedBytes(what: string, bytesMax: number): Codec<Uint8Array> {
  return codec(
    (out, bytes) => {
      checkSize(what, bytes, bytesMax);
      out.bin(bytes);
    },
    (reader) => reader.readBin(what, bytesMax),
  );
}

export const valueCodec: Codec<Uint8Array> = boundedBytes('value', VALUE_BYTES_MAX);
