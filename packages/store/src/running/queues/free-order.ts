/**
 * The place of a job that waits again: its old one, or one behind all others of its priority if somebody has written that
 * by hand, as `kvctl load` does. Returns an error if there is none.
 */
import { journalDigits } from '@kvd/protocol';
import type { NewNumbers } from '../apply/journals.js';
import type { QueueIndex } from './queue-index.js';
import { prefixOf } from './queue-keys.js';

const DIGITS = journalDigits(0).length;

export function freeOrder(
  queue: QueueIndex,
  order: string,
  numbers: NewNumbers,
): string | Exclude<ReturnType<NewNumbers['next']>, number> {
  if (queue.isFree(order)) return order;
  const rank = order.slice(0, -DIGITS);
  const prefix = Buffer.from(prefixOf(queue.name), 'latin1').toString();
  const number = numbers.next(prefix, (each) => queue.isFree(rank + journalDigits(each)));
  return typeof number === 'number' ? rank + journalDigits(number) : number;
}
