/** The memory of a message is reused only when nobody holds it. */
import * as fc from 'fast-check';
import { test } from 'tap';
import { BufferPool, isPooled, type MsgpackWriter, release, retain } from '../src/index.js';

function encode(writer: MsgpackWriter, length: number, byte: number): Uint8Array {
  writer.begin();
  writer.raw(new Uint8Array(length >> 1).fill(byte));
  writer.raw(new Uint8Array(length - (length >> 1)).fill(byte));
  return writer.finish();
}

test('a message keeps its bytes for as long as it is held', async (t) => {
  const step = fc.record({
    action: fc.constantFrom('write', 'retain', 'release', 'release'),
    n: fc.nat(150),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 200, size: 'max' }), (steps) => {
      const pool = new BufferPool({ chunkBytes: 100, freeChunksMax: 2 });
      const writers = [pool.createWriter(), pool.createWriter()];
      const held: { bytes: Uint8Array; byte: number }[] = [];
      return steps.every(({ action, n }, byte) => {
        const chosen = held[n % held.length];
        if (action === 'write' || chosen === undefined)
          held.push({ bytes: encode(writers[n % 2] as MsgpackWriter, n, byte), byte });
        else if (action === 'retain') {
          retain(chosen.bytes);
          held.push(chosen);
        } else {
          held.splice(n % held.length, 1);
          release(chosen.bytes);
        }
        return held.every((each) => each.bytes.every((value) => value === each.byte));
      });
    }),
  );
  t.pass();
});

test('a stream of messages that are released in order uses only a few chunks', async (t) => {
  const writer = new BufferPool({ chunkBytes: 100, freeChunksMax: 2 }).createWriter();
  const messages = [encode(writer, 30, 0)];
  for (let count = 0; count < 1000; count += 1) {
    messages.push(encode(writer, 30, 0));
    release(messages.at(-2) as Uint8Array);
  }
  t.equal(new Set(messages.map(({ buffer }) => buffer)).size, 2);
});

test('a released message cannot be released or retained, and a view is not pooled', async (t) => {
  const message = encode(new BufferPool().createWriter(), 10, 1);
  t.same([message, message.subarray(1), message.slice()].map(isPooled), [true, false, false]);
  release(message);
  t.throws(() => release(message), /released twice/);
  t.throws(() => retain(message), /after its release/);
});
