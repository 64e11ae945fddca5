/** Messages that moved to @msgpack/msgpack must keep the bytes that kvd's own codec wrote in earlier releases. */
import * as fc from 'fast-check';
import { test } from 'tap';
import { bool, decodeAs, encodeAs, fields, record, uint } from '../src/msgpack/codec.js';
import { identifier } from '../src/msgpack/identifier-codec.js';
import { ID, packedVariant, UINT } from '../src/msgpack/packed.js';

const library = packedVariant('sample', { slot: UINT, granted: true, ballot: { counter: UINT, id: ID } });
const own = fields({
  slot: uint('slot'),
  granted: bool('granted'),
  ballot: record('ballot', { counter: uint('counter'), id: identifier('id') }),
});

/** Both sides of every boundary between two MessagePack integer formats, and arbitrary integers. */
const integer = fc.oneof(
  fc.constantFrom(
    0,
    Number.MAX_SAFE_INTEGER,
    ...[7, 8, 16, 31, 32].flatMap((bits) => [2 ** bits - 1, 2 ** bits]),
  ),
  fc.maxSafeNat(),
);
const id = fc.uint8Array({ minLength: 16, maxLength: 16 }).map((bytes) => Buffer.from(bytes).toString('hex'));

test('integers, booleans, identifiers and nested records have the same bytes in both codecs', async (t) => {
  for (const [slot, granted, counter, ballotId] of await fc.sample(
    fc.tuple(integer, fc.boolean(), integer, id),
    { numRuns: 200 },
  )) {
    const value = { type: 'sample', slot, granted, ballot: { counter, id: ballotId } } as const;
    const bytes = encodeAs(own, value);
    t.strictSame([encodeAs(library, value), decodeAs(library, bytes, 'sample')], [bytes, value]);
  }
  t.end();
});
