/** Deletes keys one by one, for ranges that a single range deletion cannot express, or that are too large for one. */
import type { Entry } from '@kvd/client';
import { TXN_OPERATIONS_MAX } from '@kvd/store-protocol';
import type { Write } from './remote.js';

/** The maximum number of key bytes in one transaction. The rest of its size limit is left for everything else. */
const TXN_KEY_BYTES_MAX = 1024 * 1024;

/**
 * Deletes the entries' keys in transactions that are as large as possible. Each transaction is atomic, but the deletion
 * as a whole is not.
 */
export async function clearOneByOne(
  entries: AsyncIterable<Entry>,
  write: (writes: readonly Write[]) => Promise<void>,
): Promise<void> {
  let writes: Write[] = [];
  let bytes = 0;
  for await (const { keyBytes } of entries) {
    if (writes.length === TXN_OPERATIONS_MAX || bytes + keyBytes.length > TXN_KEY_BYTES_MAX) {
      await write(writes);
      writes = [];
      bytes = 0;
    }
    writes.push({ key: keyBytes, value: null });
    bytes += keyBytes.length;
  }
  if (writes.length > 0) await write(writes);
}
