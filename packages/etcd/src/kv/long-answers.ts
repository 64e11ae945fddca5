/**
 * Limits the memory for answers of more than one page: only a few are put together at a time, and none for a
 * client that leaves earlier answers unread.
 */
import type { Caller } from '../ports.js';
import { status } from '../services/status.js';

const AT_ONCE_MAX = 4;

const waiting: (() => void)[] = [];
let underWay = 0;

/** Makes the rest of an answer when its turn has come. @throws StatusError when the client has hung up by then */
export async function inTurn<Answer>(caller: Caller, make: () => Promise<Answer>): Promise<Answer> {
  for (;;) {
    await turn();
    try {
      if (caller.isGone()) throw status('canceled');
      if (caller.hasRoom()) return await make();
    } finally {
      // The answer is written, and counts as unread, before the next one begins.
      setImmediate(next);
    }
    await new Promise<void>((resolve) => caller.whenRoom(resolve));
  }
}

function turn(): Promise<void> | null {
  if (underWay >= AT_ONCE_MAX) return new Promise((resolve) => void waiting.push(resolve));
  underWay += 1;
  return null;
}

function next(): void {
  const first = waiting.shift();
  if (first === undefined) underWay -= 1;
  else first();
}
