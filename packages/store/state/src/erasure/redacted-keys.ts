/**
 * The erasure of a single key usually deletes it. The keys that hold the outcome of another job, or may quote its error, are
 * rewritten instead, because a job that goes on depends on them (SYSTEM-KEYS.md).
 */
import { type ErasureTarget, joinJsonMembers, jsonMembers, supports } from '@kvd/store-protocol';
import { asBuffer, keyBytes, keyText } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { accountOf, type KeyRecordChange, valueOf } from '../kv/kv-record.js';
import type { QueueIndex } from '../queue/queue-index.js';
import { parseQueueKey } from '../queue/queue-keys.js';
import { parseWaitKey } from '../queue/wait-records.js';

const ERASED_ERROR = JSON.stringify('its error was erased');

/** Returns the change that redacts the target, or null if the target is to be deleted. */
export function redactionOf(
  model: StateModel,
  target: ErasureTarget,
  wallMs: number,
): readonly KeyRecordChange[] | null {
  if (target.type !== 'key') return null;
  const { queues, keySpace } = model;
  const key = keyText(target.key);
  const queueKey = parseQueueKey(key);
  const queue = queueKey && queues.get(queueKey.queue);
  if (!queue || (queueKey.kind !== 'wait' && queueKey.kind !== 'failed')) return null;
  const before = keySpace.lookup(key);
  if (before === null) return null;
  // As Latin-1, the fields keep their bytes even if they are not UTF-8.
  const stored = asBuffer(valueOf(before)).toString('latin1');
  const redacted =
    queueKey.kind === 'wait'
      ? redactedWait(model, queue, queueKey.rest, stored, wallMs)
      : redactedFailure(model, stored);
  if (redacted === null) return null;
  const value = Buffer.from(redacted, 'latin1');
  return [{ key, before, after: keySpace.recordOfPut(keyBytes(key), value, before, accountOf(before), 0) }];
}

/** Deleting the wait for a child would make the parent add the child again (J6). If that child is gone, it counts as canceled. */
function redactedWait(
  { queues, slotClusterVersion }: StateModel,
  queue: QueueIndex,
  rest: string,
  stored: string,
  wallMs: number,
): string | null {
  const wait = parseWaitKey(rest);
  if (wait === null) return null;
  const ended = queue.waits.getEnded(wait);
  if (supports(slotClusterVersion, 'erased-errors')) {
    // Only the earlier versions of a pending wait can have an outcome.
    if (queue.waits.getPending(wait)?.child) return stored;
    if (ended && queues.links.endedLinkOf(queue, ended)?.outcome === 'failed')
      return withoutError(stored, 'value');
  }
  if (!ended?.childOutcome) return null;
  // Rules H1 and H6: the wait keeps its place in the job's history, and the time by which a worker would move it.
  const sequence = ended.sequence || undefined;
  return JSON.stringify({
    endMs: sequence === undefined ? wallMs : ended.endMs,
    outcome: 'canceled',
    sequence,
  });
}

/** Deleting `failed/ID` would leave the job without a state. */
function redactedFailure({ slotClusterVersion }: StateModel, stored: string): string | null {
  return supports(slotClusterVersion, 'erased-errors') ? withoutError(stored, 'error') : null;
}

function withoutError(record: string, field: 'value' | 'error'): string {
  const fields = jsonMembers(record);
  fields.delete('cause');
  if (fields.has(field)) fields.set(field, ERASED_ERROR);
  return joinJsonMembers(fields);
}
