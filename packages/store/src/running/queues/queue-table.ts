/** All queues, as their keys describe them. The table is not written to the disk: load-queues.ts makes it of the keys. */
import { op, scheduledJobId, TENDED_MAX } from '@kvd/protocol';
import { type Moment, type QueuesToTend, waitsFor } from '@kvd/replica';
import { asBuffer, keyBytes, keyText } from '../../bytes/bytes.js';
import { type KvRecord, leaseOf, modRevisionOf, valueOf } from '../state/kv-record.js';
import type { Victims } from '../apply/victims.js';
import { QueueIndex } from './queue-index.js';

/** All queues are below this prefix. */
export const QUEUES = 'kvd/queue/';
/** The first text behind those with the prefix. */
const QUEUES_END = 'kvd/queue0';

export interface QueueKey {
  readonly queue: string;
  readonly kind: string;
  readonly rest: string;
}

/** Null: it is no key of a queue. */
export function queueKeyOf(key: string): QueueKey | null {
  if (!key.startsWith(QUEUES)) return null;
  const name = key.indexOf('/', QUEUES.length);
  if (name < 0) return null;
  const kind = key.indexOf('/', name + 1);
  const end = kind < 0 ? key.length : kind;
  return { queue: key.slice(QUEUES.length, name), kind: key.slice(name + 1, end), rest: key.slice(end + 1) };
}

/** The prefix of a queue's keys as text. `name` as text, too. */
export function prefixOf(name: string): string {
  return `${QUEUES}${name}/`;
}

type Lookup = (key: string) => KvRecord | null;

/** Changes of these keys end a job. */
const ENDS: ReadonlySet<string> = new Set(['job', 'failed', 'done']);

export class QueueTable {
  /** Queues for which there may be something to do without a change of their keys. */
  readonly lively = new Set<QueueIndex>();
  /** The workers that have got or lost jobs, and the jobs that may have ended (waitsFor). Null: nobody waits for any. */
  news: Set<string> | null = null;
  private readonly queues = new Map<string, QueueIndex>();

  get(name: string): QueueIndex | undefined {
    return this.queues.get(name);
  }

  /** The record is whole. Returns the queue; null: it is no key of one. */
  note(key: string, record: KvRecord | null): QueueIndex | null {
    const found = queueKeyOf(key);
    if (found === null) return null;
    const { queue: name, kind, rest } = found;
    const known = this.queues.get(name);
    const queue = known ?? new QueueIndex(name);
    if (record === null) queue.note(kind, rest, null);
    else {
      const facts = { lease: leaseOf(record), revision: modRevisionOf(record) };
      // The job itself may be large, and says nothing that counts here.
      if (kind !== 'job') queue.note(kind, rest, valueOf(record), facts);
    }
    if (this.news !== null) this.tell(queue, found);
    if (known === undefined) this.queues.set(name, queue);
    if (record === null && queue.isEmpty) this.queues.delete(name);
    if (queue.isLively) this.lively.add(queue);
    else this.lively.delete(queue);
    return queue;
  }

  /** Notes the deletion of very many keys. */
  noteVictims({ keys }: Victims): void {
    if ((keys.at(-1) ?? '') < QUEUES || (keys[0] ?? '') >= QUEUES_END) return;
    for (const key of keys) this.note(key, null);
  }

  /** What the leader has to propose at this time. No more than a command can have. */
  toTend({ clusterMs, wallMs }: Moment, lookup: Lookup): QueuesToTend {
    const queues: string[] = [];
    const schedules: QueuesToTend['schedules'][number][] = [];
    for (const queue of this.lively) {
      if (queues.length === TENDED_MAX || schedules.length === TENDED_MAX) break;
      const name = asName(queue.name);
      if (queue.hasWork(clusterMs, wallMs) && fitsCommand(queue.name, '') && !isOfEarlier(queue, lookup))
        queues.push(name);
      for (const [id, { timetable, nextMs }] of queue.schedules)
        if (
          nextMs !== null &&
          nextMs <= wallMs &&
          schedules.length < TENDED_MAX &&
          fitsCommand(queue.name, id)
        )
          schedules.push({ queue: name, id: asName(id), atMs: nextMs, timetable });
    }
    return { queues, schedules };
  }

  private tell(queue: QueueIndex, { kind, rest }: QueueKey): void {
    const worker = kind === 'worker' ? rest : kind === 'running' ? queue.workerOf(rest) : undefined;
    if (worker !== undefined)
      this.news?.add(waitsFor({ of: 'worker', queue: asName(queue.name), name: asName(worker) }));
    else if (ENDS.has(kind))
      this.news?.add(waitsFor({ of: 'one', queue: asName(queue.name), name: asName(rest) }));
  }
}

/**
 * Is all that time brings here a delayed job of release 0.3.0, for which no worker of today waits? Then it stays where that
 * release left it, so that an upgrade by itself changes no key.
 */
function isOfEarlier({ name, lists, free, gone }: QueueIndex, lookup: Lookup): boolean {
  const { first } = lists.delayed;
  if (first === undefined || free.size + gone.size + lists.done.size > 0) return false;
  const job = lookup(`${prefixOf(name)}job/${first.slice(first.indexOf(' ') + 1)}`);
  return job !== null && /"backoffMs":\d+\}$/.test(asBuffer(valueOf(job).subarray(-32)).toString());
}

/** Can a command name this queue, and the jobs of this schedule? Keys that are put by hand may have any bytes. */
function fitsCommand(queue: string, schedule: string): boolean {
  try {
    op.enqueue(asName(queue), null, { id: scheduledJobId(asName(schedule), 0) });
    return [queue, schedule].every((text) => asText(asName(text)) === text);
  } catch {
    return false;
  }
}

/** A name or an id as clients have it. */
export function asName(text: string): string {
  return keyBytes(text).toString();
}

/** A name or an id as the state has it in memory. */
export function asText(name: string): string {
  return keyText(Buffer.from(name));
}
