/**
 * gRPC message framing: a compression flag byte, a 4-byte length, and the message. The etcd listener does not support
 * compression, and rejects compressed messages with an error.
 */
import { CODE, status, StatusError } from '../services/status.js';
import { GrowableBuffer } from './growable-buffer.js';

export const FRAME_HEADER_BYTES = 5;

/** Fills in the first FRAME_HEADER_BYTES of `frame`, which the caller has left free in front of the message. */
export function writeFrameHeader(frame: Buffer): Buffer {
  frame[0] = 0;
  frame.writeUInt32BE(frame.length - FRAME_HEADER_BYTES, 1);
  return frame;
}

/** Reassembles the messages of one call from its data chunks. */
export class GrpcFrameReader {
  readonly #bytesMax: number;
  /** The buffered incomplete message. Null until something has had to be buffered. */
  #partial: GrowableBuffer | null = null;
  /** How many bytes are needed to complete the next message. */
  #neededBytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get bufferedBytes(): number {
    return this.#partial?.length ?? 0;
  }

  /** Returns the messages that are complete with these bytes. @throws StatusError */
  push(bytes: Buffer): readonly Buffer[] {
    let all = bytes;
    if (this.#partial !== null && this.#partial.length > 0) {
      this.#partial.push(bytes);
      if (this.#partial.length < this.#neededBytes) return [];
      all = this.#partial.take();
    }
    this.#neededBytes = 0;
    const messages: Buffer[] = [];
    let at = 0;
    while (all.length - at >= FRAME_HEADER_BYTES) {
      const length = all.readUInt32BE(at + 1);
      if (length > this.#bytesMax) throw status('tooLarge');
      if (all[at] !== 0)
        throw new StatusError(CODE.unimplemented, 'kvd: compressed messages are not supported');
      const end = at + FRAME_HEADER_BYTES + length;
      if (end > all.length) {
        this.#neededBytes = end - at;
        break;
      }
      messages.push(all.subarray(at + FRAME_HEADER_BYTES, end));
      at = end;
    }
    if (at < all.length) (this.#partial ??= new GrowableBuffer()).push(all.subarray(at));
    return messages;
  }

  clear(): void {
    this.#partial?.take();
  }
}

const UNITS_MS: Readonly<Record<string, number>> = {
  H: 3_600_000,
  M: 60_000,
  S: 1_000,
  m: 1,
  u: 1e-3,
  n: 1e-6,
};

/** Parses the header `grpc-timeout` into ms. Returns undefined if there is none. */
export function readTimeout(header: string | undefined): number | undefined {
  const [, digits, unit] = /^(\d{1,8})([HMSmun])$/.exec(header ?? '') ?? [];
  if (digits === undefined || unit === undefined) return undefined;
  return Math.max(1, Math.ceil(Number(digits) * (UNITS_MS[unit] ?? 1)));
}

/** Percent-encodes an error text for the header `grpc-message`: `%` and everything that is not printable ASCII. */
export function percentEncodeStatusMessage(message: string): string {
  return message.replace(/[^ -$&-~]/gu, (character) =>
    encodeURIComponent(character.isWellFormed() ? character : '?'),
  );
}
