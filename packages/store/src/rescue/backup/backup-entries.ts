/** Reads the keys of a range from a backup, without making a state of it. */
import type { Entry } from '@kvd/protocol';
import { asBuffer } from '../../bytes/bytes.js';
import { entryOf, decodeChunk, KIND_KEY } from '../../running/index.js';
import { BackupDecoder } from './backup-decoder.js';
import type { BackupBytes } from './backup-source.js';

/**
 * Yields the entries in the order of their keys. It does not read to the end, so the backup must have been checked
 * before. @throws BackupError
 */
export async function* entriesOfBackup(
  source: BackupBytes,
  /** An empty `to` means no upper bound. */
  { from, to }: { readonly from: Uint8Array; readonly to: Uint8Array },
): AsyncGenerator<Entry, void, void> {
  const decoder = new BackupDecoder();
  for await (const bytes of source) {
    for (const chunk of decoder.push(asBuffer(bytes))) {
      for (const item of decodeChunk(chunk)) {
        if (item.type !== 'record' || item.key[0] !== KIND_KEY) continue;
        const key = item.key.subarray(1);
        if (Buffer.compare(key, from) < 0) continue;
        if (to.length > 0 && Buffer.compare(key, to) >= 0) return;
        yield entryOf(key, item.record);
      }
    }
  }
}
