/** writeRecords() and readRecords(). */
import { isDeepStrictEqual } from 'node:util';
import { VALUE_BYTES_MAX } from '@kvd/protocol';
import { test } from 'tap';
import { readRecords, writeRecords } from '../src/records.js';

const read = (chunks: Iterable<Uint8Array>): Promise<unknown[]> => Array.fromAsync(readRecords(chunks));

/** Reuses one buffer, as a reader of a file may. */
function* inChunksOf(length: number, bytes: Buffer): Generator<Uint8Array> {
  const chunk = Buffer.alloc(length);
  for (let at = 0; at < bytes.length; at += length) yield chunk.subarray(0, bytes.copy(chunk, 0, at));
}

const MIXED = [
  ['constructor', { cents: 5 }],
  null,
  -0,
  'größe 🗝',
  '\ud800',
  Buffer.from('bytes'),
  new Uint8Array(0),
  { at: new Date(5), big: 2n ** 63n, bytes: [Uint8Array.of(1), Buffer.of(2)] },
  [],
  17,
];

test('records arrive as they were written, however their bytes are split', async (t) => {
  const bytes = Buffer.concat(writeRecords(MIXED));
  for (let length = 1; length <= bytes.length; length += 1)
    if (!isDeepStrictEqual(await read(inChunksOf(length, bytes)), MIXED)) t.fail(`chunks of ${length} bytes`);
  t.strictSame(await read(writeRecords([])), []);
  t.strictSame(await read([...writeRecords([1]), new Uint8Array(0), ...writeRecords(new Set([2]))]), [1, 2]);
});

test('a large state has many chunks of a bounded size, which waste little memory', async (t) => {
  const state = new Map<unknown, unknown>();
  for (let at = 0; at < 50_000; at += 1)
    state.set(`ü${at}`, at % 1000 === 0 ? Buffer.alloc(140_000, at) : { at });
  const chunks = writeRecords(state);
  t.ok(chunks.every(({ length }) => length <= 256 * 1024));
  const allocated = [...new Set(chunks.map(({ buffer }) => buffer))].reduce(
    (sum, each) => sum + each.byteLength,
    0,
  );
  t.ok(allocated < 2.5 * Buffer.concat(chunks).length);
  t.ok(isDeepStrictEqual(await read(inChunksOf(100_003, Buffer.concat(chunks))), [...state]));
});

test('a record may wrap the largest and the deepest command', async (t) => {
  const deep = Array.from({ length: 100 }).reduce((inner) => [inner], 1n);
  const state = new Map([
    ['text', 'x'.repeat(VALUE_BYTES_MAX)],
    ['bytes', new Uint8Array(VALUE_BYTES_MAX)],
    ['deep', deep],
  ]);
  t.ok(isDeepStrictEqual(await read(writeRecords(state)), [...state]));
});

test('later changes do not reach the records, even those of an iterator that reuses its value', async (t) => {
  const value = { count: 0, bytes: undefined as Buffer | undefined };
  function* counting(): Generator {
    for (value.count = 1; value.count <= 2; value.count += 1) yield value;
    value.bytes = Buffer.of(1);
    yield value.bytes;
  }
  const chunks = writeRecords(counting());
  value.bytes?.fill(9);
  t.ok(isDeepStrictEqual(await read(chunks), [{ count: 1 }, { count: 2 }, Buffer.of(1)]));
});

test('what would not arrive as it was written is refused', async (t) => {
  for (const records of [{ a: 1 }, 'text', null, (async function* () {})()])
    t.throws(() => writeRecords(records as never), { code: 'KVD_BAD_REQUEST', message: /iterable/ });
  t.throws(() => writeRecords([['a', new Map()]]), { code: 'KVD_BAD_REQUEST', message: /a record .* Map/ });
  t.throws(() => writeRecords([new Uint8Array(2 ** 26)]), { code: 'KVD_TOO_LARGE' });
});

test('bytes of another format, and records that end early, are refused', async (t) => {
  for (const text of ['', '{}', '[["a",500],["b",70]]'])
    await t.rejects(read([Buffer.from(text)]), { code: 'KVD_BAD_REQUEST', message: /another format/ });
  const bytes = Buffer.concat(writeRecords(['one']));
  for (let length = Buffer.concat(writeRecords([])).length + 1; length < bytes.length; length += 1)
    await t.rejects(read([bytes.subarray(0, length)]), { code: 'KVD_BAD_REQUEST', message: /end within/ });
});
