/** Builds the record that stands in for an erased version in an archive, until a restore applies the erasure. */
import { keyText } from '@kvd/storage';
import { type KvRecord, valueLengthOf, valueOf, withBlankValue } from '../kv/kv-record.js';
import { parseQueueKey } from '../queue/queue-keys.js';
import { parseWait, parseWaitKey, pendingWaitValue } from '../queue/wait-records.js';

/** `record` must have its value inline. */
export function placeholderOf(key: Uint8Array, record: KvRecord): KvRecord {
  const wait = emptyChildWaitOf(keyText(key), valueOf(record));
  if (wait === null || wait.length > valueLengthOf(record)) return withBlankValue(key, record);
  const padded = Buffer.alloc(valueLengthOf(record), ' ');
  padded.set(wait);
  return withBlankValue(key, record, padded);
}

/**
 * A wait for a child must stay recognizable, so that the erasure cancels it (job-family.ts). If it were deleted instead,
 * the parent would stay suspended, or add the erased child again (J6). Returns null for any other key.
 */
function emptyChildWaitOf(key: string, value: Uint8Array): Buffer | null {
  const queueKey = parseQueueKey(key);
  const item = queueKey?.kind === 'wait' ? parseWaitKey(queueKey.rest) : null;
  const wait = item && parseWait(item, value, 0);
  if (wait === null) return null;
  if (wait.state === 'ended')
    return (
      wait.childOutcome &&
      Buffer.from(JSON.stringify({ endMs: 0, outcome: 'canceled', sequence: wait.sequence || undefined }))
    );
  return wait.child && pendingWaitValue({ sinceMs: 0, untilMs: null, signal: null, child: wait.child });
}
