/**
 * Limits the concurrent steps of long reads: the pages of a stream or of a count, and hashes. A process-wide semaphore lets
 * only a few run at a time, and none for a client that leaves earlier responses unread.
 */
import type { Caller } from '../ports.js';
import { status } from '../services/status.js';

const CONCURRENCY_MAX = 4;

const waiting: (() => void)[] = [];
let inFlight = 0;

/**
 * Waits for a permit, then runs the step.
 * @throws StatusError if the client has disconnected by then
 */
export async function withLongReadPermit<Result>(
  caller: Caller,
  build: () => Promise<Result>,
): Promise<Result> {
  for (;;) {
    await acquire();
    try {
      if (caller.isDisconnected()) throw status('canceled');
      if (caller.isWritable()) return await build();
    } finally {
      // Release later, so that this response is written and counts as unread before the next one starts.
      setImmediate(release);
    }
    await new Promise<void>((resolve) => caller.whenWritable(resolve));
  }
}

function acquire(): Promise<void> | null {
  if (inFlight >= CONCURRENCY_MAX) return new Promise((resolve) => void waiting.push(resolve));
  inFlight += 1;
  return null;
}

function release(): void {
  const first = waiting.shift();
  if (first === undefined) inFlight -= 1;
  else first();
}
