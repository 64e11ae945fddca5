/** What the tests of signals share. */
import type { Job, Queue, WaitForOptions } from '@kvd/client';
import { warnings } from './workflow-cluster.js';

export type Handler = (job: Job, options: WaitForOptions) => Promise<unknown>;

export const STRICT = { strictSignals: true };
export const REFUSAL = {
  code: 'KVD_JOB_FAILED',
  message: /strictSignals refuses the wait 'x'.*background: true/,
};

export const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
const warningsOf = (queue: Queue): string[] =>
  warnings.filter((message) => message.includes(`queue '${queue.name}'`));
export const hasWarned = (queue: Queue): boolean => warningsOf(queue).length > 0;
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

export const receive = async (job: Job): Promise<number> => Number(await job.waitFor('x'));
