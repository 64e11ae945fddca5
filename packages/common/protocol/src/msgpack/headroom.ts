/**
 * Lets the layers of a protocol wrap a large payload without copying it. The payload has unused room before and after it,
 * as in a network stack's packet buffers, and each layer writes its header and trailer there.
 *
 * The room is used at most once, so bytes that were handed out never change. A payload that is wrapped again, as for a
 * retry, is copied.
 */

/** Enough for a group of commands, inside a batch, inside a message. */
export const HEADROOM_BYTES = 256;
export const TAILROOM_BYTES = 32;
/** Copying a smaller payload costs less than keeping track of its room. */
const PAYLOAD_BYTES_MIN = 8 * 1024;

interface Room {
  readonly before: number;
  readonly after: number;
}

const FULL_ROOM: Room = { before: HEADROOM_BYTES, after: TAILROOM_BYTES };
const NO_ROOM: Room = { before: 0, after: 0 };
const rooms = new WeakMap<Uint8Array, Room>();

/** The part of `padded` between its headroom and its tailroom. The caller must not use `padded` afterward. */
export function payloadOf(padded: Uint8Array): Uint8Array {
  const payload = padded.subarray(HEADROOM_BYTES, padded.length - TAILROOM_BYTES);
  if (payload.length >= PAYLOAD_BYTES_MIN) rooms.set(payload, FULL_ROOM);
  return payload;
}

/** True for a large result of payloadOf() or wrap(). */
export function isPayload(bytes: Uint8Array): boolean {
  return bytes.length >= PAYLOAD_BYTES_MIN && rooms.has(bytes);
}

/** Concatenates the chunks. A header, a payload and a trailer are joined in place if there is room. */
export function wrap(chunks: readonly Uint8Array[]): Uint8Array {
  const length = chunks.reduce((sum, chunk) => sum + chunk.length, 0);
  if (chunks.length === 3) {
    const [header, payload, trailer] = chunks as [Uint8Array, Uint8Array, Uint8Array];
    const { before, after } = rooms.get(payload) ?? NO_ROOM;
    if (header.length <= before && trailer.length <= after) {
      const wrapped = new Uint8Array(payload.buffer, payload.byteOffset - header.length, length);
      wrapped.set(header);
      wrapped.set(trailer, length - trailer.length);
      rooms.set(payload, NO_ROOM);
      rooms.set(wrapped, { before: before - header.length, after: after - trailer.length });
      return wrapped;
    }
  }
  const padded = new Uint8Array(Buffer.allocUnsafeSlow(HEADROOM_BYTES + length + TAILROOM_BYTES).buffer);
  let offset = HEADROOM_BYTES;
  for (const chunk of chunks) {
    padded.set(chunk, offset);
    offset += chunk.length;
  }
  return payloadOf(padded);
}
