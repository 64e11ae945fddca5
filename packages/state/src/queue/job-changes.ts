/** Job state transitions: computes how transaction operations change the keys of a job (JOBS.md, "Keys"). Pure. */
import { type Enqueue, jobPositionKey, type MoveJob, STRICT_QUEUES_LEVEL } from '@kvd/protocol';
import type { JobLocation } from './queue-index.js';
import { asText } from './queue-keys.js';

/** A result is retained for at least this long, even if the job id becomes reusable immediately. */
const RESULT_RETENTION_MIN_MS = 60_000;

/**
 * Returns the fields that follow the data in a job's record. A null `addedMs` is omitted, because members on a lower
 * cluster version do not write it.
 */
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

/** A key relative to the queue's prefix, and its new value. */
type KeyChange = readonly [key: string, value: Uint8Array | null];

/** The job's location, with the position that it gets if it is requeued. */
export interface MovedJob extends JobLocation {
  /** The number of attempts that have ended so far. */
  readonly tries: number;
  readonly wallMs: number;
  /** True if the cluster version at the slot is at least STRICT_QUEUES_LEVEL. */
  readonly isStrict: boolean;
}

export function changesOfMove(
  { to, delayMs, keepMs, value, id: name }: MoveJob,
  { key, state, order, startMs, tries, wallMs, isStrict }: MovedJob,
): readonly KeyChange[] {
  const id = asText(name);
  const left: KeyChange = [key, null];
  const waits = (dueMs: number): KeyChange => [jobPositionKey(order, dueMs), Buffer.from(name)];
  const dueMs = delayMs === 0 ? 0 : wallMs + delayMs;
  switch (to) {
    case 'waiting': {
      const counts = isStrict ? ['tries', 'crashes'] : ['tries'];
      const reset = state === 'failed' ? counts.map((kind): KeyChange => [`${kind}/${id}`, null]) : [];
      const next = waits(isStrict ? dueMs : 0);
      // A delayed job may be delayed again to the same time.
      return next[0] === key ? [next] : [left, ...reset, next];
    }
    case 'delayed':
      return [left, [`tries/${id}`, Buffer.from(String(tries + 1))], [`error/${id}`, value], waits(dueMs)];
    case 'failed': {
      const place = { place: Number(order.slice(-16)), ...(order.length > 16 && { order }) };
      const rest = `,${JSON.stringify({ failedMs: wallMs, ...place, startMs }).slice(1)}`;
      const error = value.length === 0 ? Buffer.from('null') : value;
      return [left, [`failed/${id}`, Buffer.concat([Buffer.from('{"error":'), error, Buffer.from(rest)])]];
    }
    case 'done': {
      if (value.length === 0 && keepMs === 0) return [left, [`job/${id}`, null]];
      const untilMs = wallMs + Math.max(keepMs, RESULT_RETENTION_MIN_MS);
      const head = JSON.stringify({ untilMs, keepMs, endMs: wallMs, startMs }).slice(0, -1);
      const result = value.length === 0 ? '}' : ',"result":';
      const end = value.length === 0 ? '' : '}';
      return [left, [`done/${id}`, Buffer.concat([Buffer.from(head + result), value, Buffer.from(end)])]];
    }
  }
}

const WORKER_WRITTEN_KEYS =
  /^kvd\/queue\/[^/]+\/(ready|later|running|failed|done|tries|error|notes|worker)\//;
const WORKER_WRITTEN_KEYS_WHEN_STRICT = /^kvd\/queue\/[^/]+\/(step|started)\//;

/** True for the keys that workers write while they process jobs. */
export function isWorkerWrittenKey(key: string, level: number): boolean {
  return (
    WORKER_WRITTEN_KEYS.test(key) ||
    (level >= STRICT_QUEUES_LEVEL && WORKER_WRITTEN_KEYS_WHEN_STRICT.test(key))
  );
}
