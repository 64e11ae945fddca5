/** Layers wrap a large payload in place. Whatever they do, they get the bytes of a copy, and earlier bytes never change. */
import * as fc from 'fast-check';
import { test } from 'tap';
import { HEADROOM_BYTES, payloadOf, TAILROOM_BYTES } from '../src/msgpack/headroom.js';
import { MsgpackWriter } from '../src/msgpack/msgpack-writer.js';

const writer = new MsgpackWriter();

const payload = (length: number, byte: number) =>
  payloadOf(new Uint8Array(HEADROOM_BYTES + length + TAILROOM_BYTES).fill(byte));

function message(header: Uint8Array, parts: readonly Uint8Array[], trailer: Uint8Array): Uint8Array {
  writer.begin();
  writer.raw(header);
  for (const part of parts) writer.bin(part);
  writer.raw(trailer);
  return writer.finish();
}

test('three layers around a large payload share its memory, and a retry does not', async (t) => {
  const inner = payload(100_000, 1);
  let outer = inner;
  for (let layer = 0; layer < 3; layer++) outer = message(new Uint8Array(60), [outer], new Uint8Array(9));
  t.equal(outer.buffer, inner.buffer);
  t.not(message(new Uint8Array(60), [inner], new Uint8Array(9)).buffer, inner.buffer);
});

test('several payloads are copied once, and the next layer wraps the result in place', async (t) => {
  const batch = message(Uint8Array.of(1), [payload(20_000, 1), payload(20_000, 2)], new Uint8Array(0));
  t.equal(message(Uint8Array.of(2), [batch], Uint8Array.of(3)).buffer, batch.buffer);
});

test('any sequence of wrappings gives the bytes of a copy, and changes no earlier result', async (t) => {
  const step = fc.record({
    header: fc.uint8Array({ maxLength: HEADROOM_BYTES + 20, size: 'max' }),
    parts: fc.array(fc.nat(), { minLength: 1, maxLength: 2 }),
    trailer: fc.uint8Array({ maxLength: TAILROOM_BYTES + 5, size: 'max' }),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 8 }), (steps) => {
      const results = [payload(10, 1), payload(9_000, 2), payload(70_000, 3)];
      const copies = results.map((bytes) => Buffer.from(bytes));
      for (const { header, parts, trailer } of steps) {
        const pick = (from: readonly Uint8Array[]) => parts.map((at) => from[at % from.length] as Uint8Array);
        const expected = Buffer.from(message(header, pick(copies), trailer));
        results.push(message(header, pick(results), trailer));
        copies.push(expected);
      }
      return results.every((bytes, at) => copies[at]?.equals(bytes));
    }),
  );
  t.pass();
});
