/** What the tests of signals share. */
import type { Queue } from '@kvd/client';

export const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
export async function send(queue: Queue, ...names: string[]): Promise<void> {
  for (const [index, name] of names.entries()) await queue.signal('a', name, index + 1);
}

export function newLatch(): [opened: Promise<void>, open: () => void] {
  let open!: () => void;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return [opened, open];
}
