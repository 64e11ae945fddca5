/**
 * What schedules do when their time has come: each adds a job, once for each time, and gets its next time from the leader.
 *
 * Rule: a time counts only if the schedule still waits for it.
 * Why: two leaders may propose the same one.
 */
import {
  JOB_ATTEMPTS,
  JOB_BACKOFF_MS,
  op,
  scheduledJobId,
  type ScheduleTime,
  type TxnOperation,
} from '@kvd/protocol';
import type { KeySpace } from '../apply/key-space.js';
import { valueOf } from '../state/kv-record.js';
import { jsonIn, type QueueIndex, wholeIn } from './queue-index.js';
import { asText, prefixOf, type QueueTable } from './queue-table.js';

interface Around {
  readonly table: QueueTable;
  readonly space: KeySpace;
  readonly wallMs: number;
}

export function operationsOfTimes(
  times: readonly ScheduleTime[],
  { table, space, wallMs }: Around,
): readonly TxnOperation[] {
  return times.flatMap(({ queue: name, id, atMs, nextMs }) => {
    const queue = table.get(asText(name));
    const known = queue?.schedules.get(asText(id));
    if (queue === undefined || known?.nextMs !== atMs || atMs > wallMs) return [];
    const valueIn = (kind: string): Uint8Array | null => {
      const record = space.lookup(`${prefixOf(queue.name)}${kind}/${asText(id)}`);
      return record === null ? null : valueOf(record);
    };
    const schedule = jsonIn(valueIn('schedule'));
    const isRun = atMs > 0 && !isHeldUp(queue, id, wholeIn(schedule['lastMs']));
    const next = { ...schedule, ...(isRun && { lastMs: atMs }), nextMs: nextMs === 0 ? null : nextMs };
    const put = op.put(`kvd/queue/${name}/schedule/${id}`, JSON.stringify(next), { keepLease: true });
    if (!isRun) return [put];
    const data = valueIn('scheduled') ?? Buffer.from('null');
    return [put, { ...jobOf(schedule), type: 'enqueue', queue: name, id: scheduledJobId(id, atMs), data }];
  });
}

/** After a pause one run is wanted, and not all that were missed. */
function isHeldUp(queue: QueueIndex, id: string, lastMs: number | undefined): boolean {
  return queue.isPaused && queue.placeOf(asText(scheduledJobId(id, lastMs ?? 0)))?.state === 'waiting';
}

function jobOf(schedule: Readonly<Record<string, unknown>>) {
  const number = (name: string, otherwise = 0): number => {
    const value = schedule[name];
    return Number.isSafeInteger(value) ? (value as number) : otherwise;
  };
  const [priority, attemptTimeoutMs, keepMs] = ['priority', 'attemptTimeoutMs', 'keepMs'].map((name) =>
    number(name),
  ) as [number, number, number];
  return {
    delayMs: 0,
    attempts: number('attempts', JOB_ATTEMPTS),
    backoffMs: number('backoffMs', JOB_BACKOFF_MS),
    terms: { priority, startMs: 0, attemptTimeoutMs, keepMs },
  };
}
