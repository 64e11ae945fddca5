/** Reads the keys of a job's history through a client. */
import type { HistoryReader } from '@kvd/store-protocol';
import type { ReadOptions } from '../options.js';
import type { QueueClient } from './operations.js';

export function historyReader(
  kv: QueueClient,
  options: ReadOptions & { readonly revision?: number },
): HistoryReader {
  return async function* read(range) {
    const entries = 'key' in range ? [await kv.get(range.key, options)] : kv.scan({ ...options, ...range });
    for await (const entry of entries)
      if (entry !== undefined) yield { key: entry.key, value: entry.text(), modRevision: entry.modRevision };
  };
}
