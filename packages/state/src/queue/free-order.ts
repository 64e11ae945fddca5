/**
 * Finds the queue position for a requeued job: its old position or, if a client has written that one by hand (as `kvctl
 * load` does), a position after all other jobs of the same priority. Returns an error if no position is free.
 */
import { journalDigits } from '@kvd/protocol';
import type { SequenceAllocator } from '../journal/journal-table.js';
import type { QueueIndex } from './queue-index.js';
import { prefixOf } from './queue-keys.js';

const DIGITS = journalDigits(0).length;

export function freeOrder(
  queue: QueueIndex,
  order: string,
  numbers: SequenceAllocator,
): string | Exclude<ReturnType<SequenceAllocator['next']>, number> {
  if (queue.isFree(order)) return order;
  const rank = order.slice(0, -DIGITS);
  const prefix = Buffer.from(prefixOf(queue.name), 'latin1').toString();
  const number = numbers.next(prefix, (each) => queue.isFree(rank + journalDigits(each)));
  return typeof number === 'number' ? rank + journalDigits(number) : number;
}
