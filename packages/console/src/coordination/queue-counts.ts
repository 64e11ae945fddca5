/** Counts the jobs of a queue by state. */
import { type Bytes, encoded } from '../api/bytes.js';
import { callJson } from '../api/call.js';

/** Maps each job state to the key prefix that holds one key for each job in that state. */
const FOLDERS = {
  waiting: 'ready',
  delayed: 'later',
  running: 'running',
  failed: 'failed',
  done: 'done',
} as const;
export type State = keyof typeof FOLDERS;
export const STATES = Object.keys(FOLDERS) as readonly State[];

export interface QueueNote {
  readonly name: Bytes;
  readonly counts: Readonly<Record<string, number>>;
  readonly isPaused: boolean;
}

export async function readQueue(name: Bytes, signal: AbortSignal): Promise<QueueNote> {
  const keysBelow = async (folder: string): Promise<number> => {
    const path = `/v1/kv?prefix=kvd/queue/${encoded(name)}/${folder}&count_only`;
    return (await callJson<{ readonly count: number }>(path, { signal })).count;
  };
  const counts = STATES.map(async (state) => [state, await keysBelow(`${FOLDERS[state]}/`)] as const);
  return {
    name,
    counts: Object.fromEntries(await Promise.all(counts)),
    isPaused: (await keysBelow('paused')) > 0,
  };
}
