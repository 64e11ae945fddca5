/** Derives the idempotency key of a handler's call. */
import { createHash } from 'node:crypto';
import type { JobRecord } from '@kvd/store-protocol';

/**
 * A hash, because other systems limit the length and the characters. `addedMs` tells apart jobs that reuse an id (rule J19). `repetitions` is
 * how often a retry has given the call a new key (rule J21).
 */
export function idempotencyKeyOf(
  { queue, id }: { readonly queue: string; readonly id: string },
  { addedMs }: JobRecord,
  call: string,
  repetitions = 0,
): string {
  const parts = JSON.stringify([queue, id, addedMs, call, repetitions]);
  return createHash('sha256').update(parts).digest('hex').slice(0, 32);
}
