/** fast-check generators for the basic fields of messages. */
import * as fc from 'fast-check';
import type { Entry } from '../src/commands/commands.js';

/** fast-check's own record() makes some objects without a prototype. */
export function record<T>(model: { [K in keyof T]: fc.Arbitrary<T[K]> }): fc.Arbitrary<T> {
  return fc.record(model, { noNullPrototype: true });
}

/** Numbers of all magnitudes, so that each width of the format occurs. */
export const uint = fc.oneof(
  fc.nat(200),
  fc.nat(70_000),
  fc.nat(2 ** 31 - 1),
  fc.maxSafeNat(),
  fc.constantFrom(0, 127, 128, 255, 256, 65_535, 65_536, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER),
);
export const id = fc.integer({ min: 1, max: 2 ** 31 - 1 });
export const bytes = (minLength: number, maxLength: number) => fc.uint8Array({ minLength, maxLength });
export const key = bytes(1, 40);
export const value = bytes(0, 400);
export const text = fc.string({ unit: 'grapheme', maxLength: 40 });

export const ofType = <T extends string>(type: T) => fc.constant(type);
export const int64 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });

export const entry: fc.Arbitrary<Entry> = record({
  key,
  value,
  createRevision: uint,
  modRevision: uint,
  version: uint,
  lease: uint,
});
