/**
 * Counts the jobs of a queue by state, for the console. A queue is stored as keys below `kvd/queue/NAME/`, so the
 * number of waiting jobs, for example, is the number of keys below `kvd/queue/NAME/ready/`.
 */
import { type Bytes, percentEncode } from '../api/bytes.js';
import { callJson } from '../api/call.js';

/** Maps each job state to the key prefix that holds one key for each job in that state. */
const STATE_PREFIXES = {
  waiting: 'ready',
  delayed: 'later',
  running: 'running',
  failed: 'failed',
  done: 'done',
} as const;
export type JobState = keyof typeof STATE_PREFIXES;
export const JOB_STATES = Object.keys(STATE_PREFIXES) as readonly JobState[];

export interface QueueSummary {
  readonly name: Bytes;
  readonly counts: Readonly<Record<string, number>>;
  readonly isPaused: boolean;
}

export async function readQueue(name: Bytes, signal: AbortSignal): Promise<QueueSummary> {
  const countKeys = async (folder: string): Promise<number> => {
    const path = `/v1/kv?prefix=kvd/queue/${percentEncode(name)}/${folder}&count_only`;
    return (await callJson<{ readonly count: number }>(path, { signal })).count;
  };
  const counts = JOB_STATES.map(
    async (state) => [state, await countKeys(`${STATE_PREFIXES[state]}/`)] as const,
  );
  return {
    name,
    counts: Object.fromEntries(await Promise.all(counts)),
    // The key `kvd/queue/NAME/paused` exists while the queue is paused.
    isPaused: (await countKeys('paused')) > 0,
  };
}
