/** The limits of a command or a result: its size and its nesting. And the types of its bytes. */
import { isDeepStrictEqual } from 'node:util';
import { VALUE_BYTES_MAX } from '@kvd/protocol';
import { decodeUntrustedValue, decodeValue, encodeValue, withoutBufferPrefix } from '@kvd/protocol/machine';
import * as fc from 'fast-check';
import { test } from 'tap';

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

test('a Buffer arrives as a Buffer, and a Uint8Array as one that owns its memory', async (t) => {
  for (const length of [0, 1, 255, 256, 1024, 65_535, 65_536, 300_000])
    for (const sent of [Buffer.alloc(length, 7), new Uint8Array(length + 2).fill(7).subarray(2)])
      for (const wrap of [(bytes: unknown) => bytes, (bytes: unknown) => [bytes]]) {
        const encoded = encodeValue(wrap(sent));
        const received = [decodeValue(encoded)].flat()[0] as Uint8Array;
        encoded.fill(0);
        const ownsMemory = Buffer.isBuffer(sent) || received.buffer.byteLength === length;
        t.ok(
          isDeepStrictEqual(received, sent) && ownsMemory,
          `${length} bytes of a ${sent.constructor.name}`,
        );
      }
});

test('each byte array of a value keeps its type, and the prefix is all that tells them apart', async (t) => {
  const valueOf = (kinds: readonly boolean[]): unknown => {
    const [b, two, ...rest] = kinds.map((isBuffer, at) => (isBuffer ? Buffer.of(at) : Uint8Array.of(at)));
    return { b: b ?? null, half: '\ud800', 2: { two: two ?? null, at: new Date(1) }, rest };
  };
  await fc.assert(
    fc.property(fc.array(fc.boolean(), { maxLength: 40, size: 'max' }), (kinds) => {
      const encoded = encodeValue(valueOf(kinds));
      const plain = encodeValue(valueOf(kinds.map(() => false)));
      return (
        isDeepStrictEqual(decodeValue(encoded), valueOf(kinds)) &&
        Buffer.compare(withoutBufferPrefix(encoded), plain) === 0
      );
    }),
  );
  t.pass();
});

test("a client's bytes are accepted exactly if their value would be", async (t) => {
  const accepts = (task: () => unknown): boolean => {
    try {
      task();
      return true;
    } catch {
      return false;
    }
  };
  const agree = (bytes: Uint8Array): boolean =>
    accepts(() => decodeUntrustedValue(bytes, 'it')) === accepts(() => encodeValue(decodeValue(bytes)));
  const name = fc.constantFrom(
    'a',
    '__proto__',
    '\\u005f_proto__',
    '\\ud800',
    `\uFEFF${'a'.repeat(64)}`,
    'toJSON',
  );
  const scalar = fc.constantFrom('1', '-0', '1e999', '"[[\\""', '"\\\\"', '"]]"', '[]', '{}');
  const field = fc.tuple(name, scalar).map(([key, value]) => `"${key}":${value}`);
  const json = fc
    .tuple(scalar, fc.array(field, { maxLength: 3 }), fc.constantFrom(1, 97, 98, 99, 100))
    .map(
      ([first, fields, levels]) => `[${first},${'['.repeat(levels)}{${fields.join()}}${']'.repeat(levels)}]`,
    );
  await fc.assert(
    fc.property(json, (text) => agree(Buffer.from(text))),
    { numRuns: 1_000 },
  );
  for (const count of [60_000, 120_000])
    t.ok(agree(Buffer.from(`[-0${',1'.repeat(count)}]`)), `${count} floats`);
  for (const levels of [99, 100])
    for (const leaf of ['90', '9101', '81a16101'])
      t.ok(
        agree(Buffer.from(`${'929101'.repeat(levels - 1)}91${leaf}`, 'hex')),
        `${levels} levels around ${leaf}`,
      );
});
