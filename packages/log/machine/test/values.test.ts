/** The limits of a command or a result: its size and its nesting. */
import { isDeepStrictEqual } from 'node:util';
import { VALUE_BYTES_MAX } from '@kvd/protocol';
import { test } from 'tap';
import { decodeCommand, decodeValue, encodeValue } from '../src/values.js';

function nested(levels: number, leaf: unknown, wrap = (value: unknown): unknown => [value]): unknown {
  return levels === 0 ? leaf : wrap(nested(levels - 1, leaf, wrap));
}

for (const leaf of [1, 'a', 5n, new Uint8Array(1), new Date(0)])
  test(`100 levels around ${String(leaf)} are accepted, and 101 are not`, async (t) => {
    for (const wrap of [(value: unknown) => [value], (value: unknown) => ({ value })]) {
      t.strictSame(decodeValue(encodeValue(nested(100, leaf, wrap))), nested(100, leaf, wrap));
      t.throws(() => encodeValue(nested(101, leaf, wrap)), { code: 'KVD_BAD_REQUEST' });
    }
  });

test('a value that is too large is refused without visiting the rest of it', async (t) => {
  for (const leaf of [1, 5n]) {
    // Visiting either would take years.
    t.throws(() => encodeValue(nested(80, leaf, (value) => [value, value])), { code: 'KVD_TOO_LARGE' });
    t.throws(() => encodeValue(nested(80, leaf, (a) => ({ a, b: a }))), { code: 'KVD_TOO_LARGE' });
  }
  const last = {
    get field(): never {
      throw new Error('visited');
    },
  };
  for (const large of [
    'x'.repeat(VALUE_BYTES_MAX),
    new Uint8Array(VALUE_BYTES_MAX),
    { ['x'.repeat(VALUE_BYTES_MAX)]: 1 },
  ])
    t.throws(() => encodeValue([large, last]), { code: 'KVD_TOO_LARGE' });
});

test('the densest values are accepted up to the last byte', async (t) => {
  const header = 5;
  t.equal(encodeValue(Array.from({ length: VALUE_BYTES_MAX - header }, () => 1)).length, VALUE_BYTES_MAX);
  t.equal(encodeValue('x'.repeat(VALUE_BYTES_MAX - 2)).length, VALUE_BYTES_MAX);
});

test('the bytes that apply() gets are its own, and keep a bounded amount of memory', async (t) => {
  const sent = Array.from({ length: 1500 }, (_, length) => new Uint8Array(length).fill(length));
  const encoded = sent.map((bytes, at) => encodeValue(at % 2 === 0 ? bytes : [bytes]));
  const received = encoded.flatMap((bytes) => decodeCommand(bytes) as Uint8Array);
  for (const bytes of encoded) bytes.fill(0);
  t.ok(isDeepStrictEqual(received, sent));
  for (const [at, bytes] of received.entries()) if (at % 3 === 0) bytes.fill(1);
  t.ok(received.every((bytes, at) => at % 3 === 0 || isDeepStrictEqual(bytes, sent[at])));
  t.ok(received.every(({ buffer, length }) => buffer.byteLength === (length > 1024 ? length : 8192)));
  t.ok(received.every(({ byteOffset }) => byteOffset % 8 === 0));
});
