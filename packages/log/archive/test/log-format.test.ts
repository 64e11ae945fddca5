import { test } from 'tap';
import { encodeLogEntries, LOG_MAGIC, LogDecoder } from '../src/files/log-format.js';

test('entries of any size decode as they were, and a large batch is not copied', async (t) => {
  const entries = [0, 300, 4096, 4097, 70_000, 5].flatMap((length, at) =>
    [{}, { annotation: new Uint8Array(at * 100).fill(7) }].map((rest, odd) => ({
      slot: 200 ** at + odd,
      value: { type: 'batch', bytes: Uint8Array.from({ length }, (_, byte) => byte + at) } as const,
      ...rest,
    })),
  );
  const parts = encodeLogEntries(entries);
  t.strictSame(
    [...new LogDecoder().push(Buffer.concat([LOG_MAGIC, ...parts]))].map(({ item }) => item),
    entries.map((entry) => ({ type: 'entry', ...entry })),
  );
  t.equal(entries.filter(({ value }) => parts.includes(value.bytes)).length, 4);
});
