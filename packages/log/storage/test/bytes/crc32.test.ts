/** Records that earlier releases checksummed with zlib must still verify. */
import { crc32 } from 'node:zlib';
import t from 'tap';
import { combineCrc32, crc32Of } from '../../src/bytes/crc32.js';

t.test('the checksum equals that of zlib for short and long data, in one piece or two', async (t) => {
  const bytes = Buffer.from(Array.from({ length: 400 }, (_, i) => (i * 197 + 13) % 256));
  const differing: number[] = [];
  for (let end = 3; end <= bytes.length; end += 1) {
    const expected = crc32(bytes.subarray(0, end));
    const inTwoPieces = crc32Of(bytes, 3, end, crc32Of(bytes, 0, 3));
    if (crc32Of(bytes, 0, end) !== expected || inTwoPieces !== expected) differing.push(end);
  }
  t.same(differing, []);
  t.equal(crc32Of(Buffer.of()), 0);
});

t.test('the checksums of two parts combine to that of the whole', async (t) => {
  const bytes = Buffer.from(Array.from({ length: 70_000 }, (_, i) => (i * i) % 251));
  for (const at of [0, 1, 37, 4096, 69_999, 70_000]) {
    const [first, second] = [bytes.subarray(0, at), bytes.subarray(at)];
    t.equal(combineCrc32(crc32Of(first), crc32Of(second), second.length), crc32Of(bytes));
  }
});
