/** Browser shims for the few Node.js APIs that the simulator uses. The bundler substitutes this module for them. */
import { sha256 } from '@noble/hashes/sha2.js';
import { Buffer } from 'buffer/index.js';
import checksums from 'crc-32';

export { Buffer };

// Like those of Node.js, these methods must take any Uint8Array. The library's own take only its buffers.
// oxlint-disable-next-line typescript/unbound-method -- they are called with an explicit `this`
const { equals, copy, compare, indexOf } = Buffer.prototype;
const asBuffer = (bytes: Uint8Array): Buffer =>
  Buffer.from(bytes.buffer as ArrayBuffer, bytes.byteOffset, bytes.length);
Buffer.prototype.equals = function (other: Uint8Array): boolean {
  return equals.call(this, asBuffer(other));
};
Buffer.prototype.copy = function (target: Uint8Array, ...range: (number | undefined)[]): number {
  return copy.call(this, asBuffer(target), ...range);
};
Buffer.prototype.compare = function (other: Uint8Array, ...ranges: (number | undefined)[]): number {
  return compare.call(this, asBuffer(other), ...ranges);
};
Buffer.prototype.indexOf = function (value: string | number | Uint8Array, offset?: number): number {
  return indexOf.call(this, value instanceof Uint8Array ? asBuffer(value) : value, offset);
};

export const crc32 = (data: Uint8Array | string, before = 0): number =>
  checksums.buf(typeof data === 'string' ? Buffer.from(data) : data, before) >>> 0;
export const isUtf8 = (bytes: Uint8Array): boolean =>
  Buffer.from(Buffer.from(bytes).toString()).equals(Buffer.from(bytes));
export const randomBytes = (length: number): Buffer =>
  Buffer.from(crypto.getRandomValues(new Uint8Array(length)));
/** Of `node:os`. The simulator makes no system calls. */
export const constants = { errno: {} };
export const setPriority = (): void => undefined;
export const isDate = (value: unknown): boolean => value instanceof Date;
export const isPromise = (value: unknown): boolean => value instanceof Promise;
export const isUint8Array = (value: unknown): boolean => value instanceof Uint8Array;

/** Always SHA-256. */
export function createHash(): object {
  const state = sha256.create();
  return {
    update(data: Uint8Array | string) {
      state.update(typeof data === 'string' ? Buffer.from(data) : data);
      return this;
    },
    digest: (encoding?: string) =>
      encoding ? Buffer.from(state.digest()).toString(encoding) : Buffer.from(state.digest()),
  };
}

/** Always SHA-256, in hex digits. */
export const hash = (_algorithm: string, data: Uint8Array): string =>
  Buffer.from(sha256(data)).toString('hex');

/** Uses a message channel, because a timer would take 4 ms. */
export function setImmediate(task: () => void): void {
  const { port1, port2 } = new MessageChannel();
  port1.addEventListener('message', task);
  port1.start();
  port2.postMessage(null);
}
