/**
 * Hands jobs to workers. After the changes of a revision that touch a queue, it adds what follows from them, so that all
 * of it is one revision (JOBS.md).
 *
 * Rule: a job goes to a worker that is there and has room, in the order of the queue, and is in one place only.
 * Rule: nothing is read but keys and the batch, and a revision has a bounded number of moves. The leader sees what is left
 *   over, and proposes to go on.
 */
import { journalDigits, LEVEL, type ScheduleTime, type TxnOperation } from '@kvd/protocol';
import type { Moment } from '@kvd/replica';
import { type JournalTable, NewNumbers } from '../apply/journals.js';
import type { KeySpace } from '../apply/key-space.js';
import type { Taker } from '../apply/table.js';
import type { Change } from '../state/kv-record.js';
import { mayBegin, withBegun } from './begin-limit.js';
import { Draft } from './draft.js';
import { freeOrder } from './free-order.js';
import { triesIn } from './job-changes.js';
import type { QueueIndex } from './queue-index.js';
import { prefixOf, queueKeyOf, type QueueTable } from './queue-table.js';
import { operationsOfTimes } from './schedules.js';

/** How many jobs a revision moves at most, besides those that its commands name. */
export const MOVES_MAX = 1_024;
/** Makes numbers for jobs whose place somebody has taken. */
const STATE: Taker = { owner: '', isReplica: true, level: LEVEL };

export class Dealer {
  private movesLeft = 0;

  constructor(
    private readonly space: KeySpace,
    private readonly journals: JournalTable,
    private readonly table: QueueTable,
  ) {}

  /** The changes, with all that follows from them. They are noted in the table, so they have to be committed. */
  settle(changes: readonly Change[], moment: Moment, due: readonly QueueIndex[] = []): readonly Change[] {
    const draft = new Draft(this.space, this.table, changes);
    this.movesLeft = MOVES_MAX;
    for (const { key, after } of changes) if (after === null) this.forget(draft, key);
    for (const queue of due) this.bringDue(draft, queue, moment);
    for (const queue of new Set([...draft.queues, ...due])) {
      this.takeBack(draft, queue);
      this.deal(draft, queue, moment);
    }
    return draft.list;
  }

  /** What schedules do whose time has come. */
  operationsOf(times: readonly ScheduleTime[], wallMs: number): readonly TxnOperation[] {
    return operationsOfTimes(times, { table: this.table, space: this.space, wallMs });
  }

  /** A job was deleted: what is kept for it goes, too. If it runs, its worker is told. */
  private forget(draft: Draft, key: string): void {
    const found = queueKeyOf(key);
    if (found?.kind !== 'job') return;
    const { queue: name, rest: id } = found;
    const queue = this.table.get(name);
    if (queue === undefined) return;
    const worker = queue.workerOf(id);
    for (const each of queue.keysOf(id)) draft.delete(prefixOf(name) + each);
    if (worker !== undefined) draft.touch(`${prefixOf(name)}worker/${worker}`);
  }

  /** Jobs whose time has come may begin, and those that were kept for long enough go. */
  private bringDue(draft: Draft, queue: QueueIndex, { wallMs }: Moment): void {
    const { name, lists } = queue;
    const end = journalDigits(wallMs + 1);
    for (let next = lists.delayed.first; next !== undefined && next < end; next = lists.delayed.first) {
      if (!this.mayMove()) return;
      const [place, id] = parted(next);
      draft.delete(`${prefixOf(name)}later/${place}`);
      this.wait(draft, queue, id, place.slice(end.length + 1));
    }
    for (let next = lists.done.first; next !== undefined && next < end; next = lists.done.first) {
      if (!this.mayMove()) return;
      const job = `${prefixOf(name)}job/${parted(next)[1]}`;
      draft.delete(job);
      this.forget(draft, job);
    }
  }

  /** Jobs of workers that are gone wait again. The attempt counts. */
  private takeBack(draft: Draft, queue: QueueIndex): void {
    const prefix = prefixOf(queue.name);
    for (let name = queue.gone.first; name !== undefined; name = queue.gone.first) {
      const ids = [...(queue.workers.get(name)?.jobs.keys() ?? [])].sort();
      for (const id of ids) {
        if (!this.mayMove()) return;
        const order = queue.placeOf(id)?.order ?? '';
        const tries = `${prefix}tries/${id}`;
        draft.delete(`${prefix}running/${id}`);
        draft.put(tries, String(triesIn(draft.valueOf(tries)) + 1));
        this.wait(draft, queue, id, order);
      }
    }
  }

  private deal(draft: Draft, queue: QueueIndex, { clusterMs, wallMs }: Moment): void {
    const { name, free, limit, lists } = queue;
    if (queue.isPaused) return;
    const prefix = prefixOf(name);
    const most = mayBegin(limit, queue.begun, clusterMs);
    let given = 0;
    while (given < most) {
      const [worker, next] = [free.first?.slice(4), lists.waiting.first];
      if (worker === undefined || next === undefined || !this.mayMove()) break;
      const [order, id] = parted(next);
      draft.delete(`${prefix}ready/${order}`);
      // Somebody has written this place by hand: the job is gone, or somewhere else, too.
      if (queue.placeOf(id) !== undefined || !draft.has(`${prefix}job/${id}`)) continue;
      const place = Number(order.slice(-16));
      const rank = order.length > 16 ? { order } : {};
      draft.put(`${prefix}running/${id}`, JSON.stringify({ worker, place, ...rank, startMs: wallMs }));
      given += 1;
    }
    if (limit !== null && given > 0)
      draft.put(`${prefix}begun`, JSON.stringify(withBegun(limit, queue.begun, clusterMs, given)));
  }

  /** The job waits in its old place, or behind all others if another one has that. */
  private wait(draft: Draft, queue: QueueIndex, id: string, order: string): void {
    const numbers = new NewNumbers(this.journals, STATE);
    const free = freeOrder(queue, order, numbers);
    if (typeof free === 'string')
      draft.put(`${prefixOf(queue.name)}ready/${free}`, Buffer.from(id, 'latin1'));
    numbers.commit(0);
  }

  private mayMove(): boolean {
    this.movesLeft -= 1;
    return this.movesLeft >= 0;
  }
}

/** The two parts of a text in an index. */
function parted(text: string): readonly [place: string, id: string] {
  const at = text.indexOf(' ');
  return [text.slice(0, at), text.slice(at + 1)];
}
