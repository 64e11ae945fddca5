/** The indexes of all queues. The table is not persisted: load-queues.ts rebuilds it from the keys. */
import { STRICT_QUEUES_LEVEL } from '@kvd/protocol';
import { waitsFor } from '@kvd/replica';
import type { DeleteSet } from '../kv/delete-set.js';
import { type KvRecord, valueOf } from '../kv/kv-record.js';
import { isAlias, isMalformed, STRICT_KINDS } from './malformed-records.js';
import { QueueIndex } from './queue-index.js';
import { asName, containsQueueKeys, prefixOf, type QueueKey, queueKeyOf } from './queue-keys.js';
import { QueueTimers } from './queue-timers.js';

/** A change to a key of one of these kinds can end a job. */
const JOB_END_KINDS: ReadonlySet<string> = new Set(['job', 'failed', 'done']);

export class QueueTable {
  readonly timers = new QueueTimers();
  /**
   * The long polls to wake (waitsFor): workers that have gained or lost jobs, and jobs that may have ended. Null if no
   * request is waiting.
   */
  private news: Set<string> | null = null;
  /**
   * True from STRICT_QUEUES_LEVEL on: malformed records are ignored, and STRICT_KINDS have their meaning. Below that,
   * every key is indexed exactly as 0.4.0 does it, because replicas of both releases apply the same log.
   */
  isStrict = true;
  /**
   * The keys whose meaning depends on `isStrict`. Null once that is permanently true, since the cluster version never
   * decreases.
   */
  private versioned: Set<string> | null = new Set();
  private readonly queues = new Map<string, QueueIndex>();

  get(name: string): QueueIndex | undefined {
    return this.queues.get(name);
  }

  /** Must be called before each slot is applied. Reindexes the keys whose meaning changes with the cluster version. */
  enterLevel(level: number, keys: { lookup(key: string): KvRecord | null }): void {
    if (this.versioned === null) return;
    const isStrict = level >= STRICT_QUEUES_LEVEL;
    if (isStrict !== this.isStrict) {
      const affected = [...new Set([...this.versioned].flatMap(withAliased))].sort();
      for (const key of affected) this.note(key, null);
      this.isStrict = isStrict;
      for (const key of affected) {
        const record = keys.lookup(key);
        if (record !== null) this.note(key, record);
      }
    }
    if (isStrict) this.versioned = null;
  }

  /**
   * Indexes the new record of a key, which must include its value. Returns the key's queue, or null if it belongs to
   * none.
   */
  note(key: string, given: KvRecord | null): QueueIndex | null {
    const found = queueKeyOf(key);
    if (found === null) return null;
    const { queue: name, kind } = found;
    const isBad = given !== null && kind !== 'job' && isMalformed(found, valueOf(given));
    const isStrictKind = STRICT_KINDS.has(kind);
    if (isBad || (isStrictKind && given !== null)) this.versioned?.add(key);
    else this.versioned?.delete(key);
    const isIgnored = this.isStrict ? isAlias(found) : isStrictKind;
    const record = this.isStrict && isBad ? null : given;
    const queue = this.queues.get(name) ?? new QueueIndex(name);
    if (!isIgnored) queue.update(found, record);
    if (this.news !== null) this.tell(queue, found);
    if (record === null && queue.isEmpty) this.queues.delete(name);
    else this.queues.set(name, queue);
    this.timers.onChanged(queue);
    return queue;
  }

  /**
   * Returns and resets the long polls to wake, as keys built by `waitsFor()`. They are collected until the next call only
   * if `isWanted` is true. Returns null if they were not being collected.
   */
  takeWakeups(isWanted: boolean): Iterable<string> | null {
    const collected = this.news;
    if (!isWanted) this.news = null;
    else if (collected === null || collected.size > 0) this.news = new Set();
    return collected;
  }

  /** Updates the indexes for a bulk deletion. */
  noteVictims(deleteSet: DeleteSet): void {
    if (containsQueueKeys(deleteSet)) for (const key of deleteSet.keys) this.note(key, null);
  }

  private tell(queue: QueueIndex, { kind, rest }: QueueKey): void {
    const isOfWorker = kind === 'worker' || kind === 'offline';
    const worker = isOfWorker ? rest : kind === 'running' ? queue.running.get(rest)?.worker : undefined;
    if (worker !== undefined)
      this.news?.add(waitsFor({ of: 'worker', queue: asName(queue.name), name: asName(worker) }));
    else if (JOB_END_KINDS.has(kind))
      this.news?.add(waitsFor({ of: 'one', queue: asName(queue.name), name: asName(rest) }));
  }
}

/** The key, and if it is an alias, also the key that shares its entry in the index. */
function withAliased(key: string): readonly string[] {
  const found = queueKeyOf(key) as QueueKey;
  if (found.rest !== '') return [key];
  const bare = prefixOf(found.queue) + found.kind;
  return [bare, `${bare}/`];
}
