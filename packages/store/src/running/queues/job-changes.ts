/** What the operations of transactions do to the keys of a job (JOBS.md, "Keys"). Pure. */
import { type Enqueue, jobPlace, type MoveJob } from '@kvd/protocol';
import { asText } from './queue-table.js';
import { type Place, wholeIn } from './queue-index.js';

/** A result is known for so long at least, also where the id is free at once. */
const RESULT_MS = 60_000;

/** The fields of a job's record after its data. `addedMs` null: members of lower levels write none. */
export function jobFields({ attempts, backoffMs, terms }: Enqueue, addedMs: number | null): string {
  const { attemptTimeoutMs = 0, keepMs = 0 } = terms ?? {};
  const fields = {
    attempts,
    backoffMs,
    ...(attemptTimeoutMs > 0 && { attemptTimeoutMs }),
    ...(keepMs > 0 && { keepMs }),
    ...(addedMs !== null && { addedMs }),
  };
  return JSON.stringify(fields).slice(1, -1);
}

/** A key behind the prefix of the queue, and its value from now on. 'tried': one more than it has. */
type KeyChange = readonly [key: string, value: Uint8Array | null | 'tried'];

/** @param place where the job is, with the order that it gets if it waits again */
export function changesOfMove(
  { to, delayMs, keepMs, value, id: name }: MoveJob,
  { key, state, order, startMs, wallMs }: Place & { readonly wallMs: number },
): readonly KeyChange[] {
  const id = asText(name);
  const left: KeyChange = [key, null];
  const waits = (dueMs: number): KeyChange => [jobPlace(order, dueMs), Buffer.from(name)];
  switch (to) {
    case 'waiting':
      return state === 'failed' ? [left, [`tries/${id}`, null], waits(0)] : [left, waits(0)];
    case 'delayed':
      return [
        left,
        [`tries/${id}`, 'tried'],
        [`error/${id}`, value],
        waits(delayMs === 0 ? 0 : wallMs + delayMs),
      ];
    case 'failed': {
      const place = { place: Number(order.slice(-16)), ...(order.length > 16 && { order }) };
      const rest = `,${JSON.stringify({ failedMs: wallMs, ...place, startMs }).slice(1)}`;
      const error = value.length === 0 ? Buffer.from('null') : value;
      return [left, [`failed/${id}`, Buffer.concat([Buffer.from('{"error":'), error, Buffer.from(rest)])]];
    }
    case 'done': {
      if (value.length === 0 && keepMs === 0) return [left, [`job/${id}`, null]];
      const untilMs = wallMs + Math.max(keepMs, RESULT_MS);
      const head = JSON.stringify({ untilMs, keepMs, endMs: wallMs, startMs }).slice(0, -1);
      const result = value.length === 0 ? '}' : ',"result":';
      const end = value.length === 0 ? '' : '}';
      return [left, [`done/${id}`, Buffer.concat([Buffer.from(head + result), value, Buffer.from(end)])]];
    }
  }
}

const OF_WORK = /^kvd\/queue\/[^/]+\/(ready|later|running|failed|done|tries|error|notes|worker)\//;

/** Is it a key that workers write while they do jobs? */
export const isOfWork = (key: string): boolean => OF_WORK.test(key);

/** How many attempts have ended without finishing the job. */
export function triesIn(value: Uint8Array | null): number {
  return wholeIn(Number(value === null ? 0 : Buffer.from(value).toString())) ?? 0;
}
