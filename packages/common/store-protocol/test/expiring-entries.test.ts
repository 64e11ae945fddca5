/** The encodings of an entry with an expiry time, and how a restore treats it. */
import t from 'tap';
import type { Entry } from '../src/commands/base-types.js';
import { decodeResult, encodeResult } from '../src/commands/result-codec.js';
import { emptyRestoreCounts, restoreParts } from '../src/restore/restore.js';

function entryOf(key: string, expiresMs?: number): Entry {
  const metadata = { createRevision: 1, modRevision: 1, version: 1, lease: 0 };
  return { key: Buffer.from(key), value: Buffer.from('v'), ...metadata, ...(expiresMs && { expiresMs }) };
}

async function* inOrder(...entries: readonly Entry[]): AsyncGenerator<Entry> {
  yield* entries;
}

t.test('a stored result keeps the expiry time', async (t) => {
  const results = [{ type: 'entry', entry: entryOf('a', 2 ** 41) }] as const;
  const stored = encodeResult({ type: 'txn', revision: 1, succeeded: true, results });
  t.match(decodeResult(stored), { results: [{ entry: { expiresMs: 2 ** 41 } }] });
});

t.test('a restore keeps expiry times, omits an expired key, and expires no renewed key', async (t) => {
  const source = {
    past: inOrder(
      entryOf('expired', 100),
      entryOf('live', 5_000),
      entryOf('permanent', 50),
      entryOf('renewed', 101),
      entryOf('rewritten', 50),
      entryOf('same', 200),
    ),
    present: inOrder(
      entryOf('live'),
      entryOf('permanent'),
      { ...entryOf('renewed', 9_000), value: Buffer.from('mistake') },
      { ...entryOf('rewritten'), createRevision: 2 },
      entryOf('same', 200),
    ),
    hasLease: async () => false,
    readTimeMs: async () => 100,
  };
  const counts = emptyRestoreCounts();
  const operations: object[] = [];
  for await (const { txn } of restoreParts(source, counts, false)) operations.push(...txn.success);
  const copyOf = { revision: 1, copiedMs: null };
  t.strictSame(operations, [
    { type: 'put', key: Buffer.from('live'), value: Buffer.from('v'), lease: 0, expiresMs: 5_000, copyOf },
    { type: 'put', key: Buffer.from('renewed'), value: Buffer.from('v'), lease: 0, expiresMs: 9_000, copyOf },
  ]);
  t.strictSame(counts, { put: 2, deleted: 0, same: 2, withoutLease: 0, expired: 2 });
});
