/**
 * Holds the in-memory index of every job queue. Queues are stored as ordinary keys, `kvd/queue/NAME/KIND/REST`, and the
 * state machine passes every change to `update()`. The table forwards the change to the queue's index, tells the queue
 * timers, and notes which waiting clients (long polls) to wake. It is not persisted: load-queues.ts rebuilds it from
 * the keys.
 *
 * For example, in `kvd/queue/mail/running/42`, KIND is `running` and REST is the job id `42`. Keys are held as strings
 * with one character per byte, which `fromKeyString()` decodes as UTF-8.
 *
 * A client can write anything to these keys (malformed-records.ts). A key is *malformed* if no kvd client would have
 * written it. An *alias* is a key with a missing or superfluous slash, such as `paused/` for `paused`.
 */
import { supports, versionOf } from '@kvd/store-protocol';
import { longPollKeyOf } from '@kvd/store-service';
import { compareText } from '../kv/compare-text.js';
import type { DeleteSet } from '../kv/delete-set.js';
import { type KvRecord, valueOf } from '../kv/kv-record.js';
import { ChildLinks, type LinkedHalf } from './child-links.js';
import { JobOutcomes } from './job-outcomes.js';
import { queueRulesAt } from './earlier-versions/rules.js';
import { isAlias, isMalformed, STRICT_KINDS } from './malformed-records.js';
import { QueueIndex } from './queue-index.js';
import { fromKeyString, containsQueueKeys, prefixOf, type QueueKey, parseQueueKey } from './queue-keys.js';
import type { QueueRules } from './queue-rules.js';
import { QueueTimers } from './queue-timers.js';
import { SortedSet } from './sorted-set.js';
import { type ParentLink, parseSentMs, parseSignalKey, parseWaitKey } from './wait-records.js';

/** A change to a key of one of these kinds can end a job. */
const JOB_END_KINDS: ReadonlySet<string> = new Set(['job', 'failed', 'done']);
/** A job can have many keys of each of these kinds. */
const SUBKEY_KINDS: ReadonlySet<string> = new Set(['step', 'wait', 'signal']);

export class QueueTable {
  readonly timers = new QueueTimers();
  readonly links = new ChildLinks((name) => this.queues.get(name));
  /**
   * The long polls to wake, as keys built by `longPollKeyOf()`: workers that have gained or lost jobs, and jobs that
   * may have ended. Null if no request is waiting.
   */
  private wakeups: Set<string> | null = null;
  private lastWoken: { readonly queue: QueueIndex; readonly worker: string } | null = null;
  /** The rules of the cluster version in effect. While the keys are loaded, that version is not known yet. */
  rules: QueueRules = queueRulesAt(versionOf('strict-queues'));
  /**
   * The existing keys that are malformed or of STRICT_KINDS, and so must be reindexed when `validatesKeys` changes.
   * Null once the cluster has reached capability `strict-queues`, since the cluster version never decreases.
   */
  private versionDependentKeys: Set<string> | null = new Set();
  private readonly queues = new Map<string, QueueIndex>();
  private readonly inOrder = new SortedSet<QueueIndex>((a, b) => compareText(a.name, b.name));
  private readonly malformedSubkeys = new SortedSet<string>(compareText);
  /** The keys under `ready/` and `running/` that exist, but that no index has. Only a direct write creates one. */
  private readonly unindexedStateKeys = new Set<string>();
  readonly outcomes = new JobOutcomes(this.queues);
  /** Called with a queue's key prefix after each change that leaves the queue empty. */
  onEmpty: ((prefix: string) => void) | null = null;

  get(name: string): QueueIndex | undefined {
    return this.queues.get(name);
  }

  /** True if a key under `ready/` or `running/` that its index lacks does not exist, which saves looking for it on disk. */
  get indexesAllStateKeys(): boolean {
    return this.rules.validatesKeys && this.unindexedStateKeys.size === 0;
  }

  /** The queues whose names sort after this one, in order. */
  after(name: string): Iterable<QueueIndex> {
    return this.inOrder.skipWhile((queue) => queue.name <= name);
  }

  get isEmpty(): boolean {
    return this.queues.size === 0;
  }

  values(): Iterable<QueueIndex> {
    return this.queues.values();
  }

  /** The keys of steps, waits and signals with from <= key < to that no index has. An erasure must delete them too. */
  malformedSubkeysIn(from: string, to: string): Iterable<string> {
    return this.malformedSubkeys.range((key) => (key < from ? -1 : Number(key >= to)));
  }

  /** Sets the rules that reads and timers need before the first slot is applied. The index stays as it was loaded. */
  setClusterVersionOfReads(clusterVersion: number): void {
    if (supports(clusterVersion, 'job-life-cycle')) this.rules = queueRulesAt(versionOf('job-life-cycle'));
  }

  /** Must be called before each slot is applied. Reindexes the keys whose meaning changes with the cluster version. */
  setClusterVersion(clusterVersion: number, keys: { lookup(key: string): KvRecord | null }): void {
    const lowestVersion = this.versionDependentKeys === null ? versionOf('strict-queues') : 0;
    const rules = queueRulesAt(Math.max(clusterVersion, lowestVersion));
    const signalsChange = rules.hasLongSignalNumbers !== this.rules.hasLongSignalNumbers;
    const linksChange = rules.retainsChildren !== this.rules.retainsChildren;
    if (rules.enforcesDeadlines !== this.rules.enforcesDeadlines)
      for (const queue of this.queues.values()) this.timers.onChanged(queue);
    if (this.versionDependentKeys !== null && rules.validatesKeys !== this.rules.validatesKeys) {
      const keysToReindex = [...new Set([...this.versionDependentKeys].flatMap(withAliases))].sort();
      // Remove the keys from the index under the old rules, then add them again under the new rules.
      for (const key of keysToReindex) this.update(key, null);
      this.rules = rules;
      for (const key of keysToReindex) {
        const record = keys.lookup(key);
        if (record !== null) this.update(key, record);
      }
    }
    this.rules = rules;
    if (rules.validatesKeys) this.versionDependentKeys = null;
    if (signalsChange)
      for (const key of Array.from(this.malformedSubkeys)) this.update(key, keys.lookup(key));
    if (linksChange) for (const queue of this.queues.values()) this.refreshEndedLinks(queue);
  }

  /** Whether a link can have ended depends on the cluster version, which is not known while the keys are loaded. */
  private refreshEndedLinks(queue: QueueIndex): void {
    for (const id of queue.waits.endedLinkIds) {
      queue.refreshRetention(id);
      const parent = queue.waits.linkOf(id) as ParentLink;
      this.refreshLinked([{ child: { queue: queue.name, id } }, { parent }]);
    }
  }

  /**
   * Indexes the new record of a key. The record must include its value, and is null if the key was deleted. The queues
   * that may have work as a result are added to `affected`: the key's own, and that of a linked parent or child.
   */
  update(key: string, newRecord: KvRecord | null, affected?: Set<QueueIndex>): void {
    const queueKey = parseQueueKey(key);
    if (queueKey === null) return;
    const { queue: name, kind } = queueKey;
    const isMalformedKey = newRecord !== null && kind !== 'job' && isMalformed(queueKey, valueOf(newRecord));
    const isNewerKind = STRICT_KINDS.has(kind);
    const isVersionDependent = isMalformedKey || (isNewerKind && newRecord !== null);
    if (isVersionDependent) this.versionDependentKeys?.add(key);
    else this.versionDependentKeys?.delete(key);

    // The strict rules ignore aliases, and index any other malformed key as deleted. (Indexing an alias as deleted
    // would erase the entry of the valid key.) The old rules ignore only the kinds that release 0.4.0 does not know.
    const { validatesKeys } = this.rules;
    const isIgnored = validatesKeys ? isAlias(queueKey) : isNewerKind;
    const recordToIndex = validatesKeys && isMalformedKey ? null : newRecord;
    const queue = this.queues.get(name) ?? this.add(name);
    const linkedBefore = this.links.halvesNamedBy(queue, queueKey);
    if (!isIgnored) queue.update(queueKey, recordToIndex);
    if (kind === 'ready' || kind === 'running') {
      const isRejected =
        kind === 'running' && newRecord !== null && queue.running.get(queueKey.rest) === undefined;
      if (isMalformedKey || isRejected) this.unindexedStateKeys.add(key);
      else if (this.unindexedStateKeys.size > 0) this.unindexedStateKeys.delete(key);
    } else if (SUBKEY_KINDS.has(kind)) {
      this.malformedSubkeys.delete(key);
      if (newRecord !== null && (isMalformedKey || isRejectedByParser(queue, queueKey, newRecord)))
        this.malformedSubkeys.add(key);
    }

    if (this.wakeups !== null) this.recordWakeup(queue, queueKey);
    if (recordToIndex === null && queue.isEmpty) this.remove(queue);
    if (queue.isEmpty) this.onEmpty?.(fromKeyString(prefixOf(name)));
    affected?.add(queue);
    this.links.refreshOwnHalf(queue, queueKey);
    this.refreshLinked(linkedBefore, affected);
    this.refreshLinked(this.links.halvesNamedBy(queue, queueKey), affected);
    this.timers.onChanged(queue);
  }

  private add(name: string): QueueIndex {
    const queue = new QueueIndex(name, this);
    this.queues.set(name, queue);
    this.inOrder.add(queue);
    return queue;
  }

  private remove(queue: QueueIndex): void {
    this.queues.delete(queue.name);
    this.inOrder.delete(queue);
  }

  private refreshLinked(halves: readonly LinkedHalf[], affected?: Set<QueueIndex>): void {
    for (const half of halves) {
      const queue = this.links.refresh(half);
      if (queue === undefined) continue;
      affected?.add(queue);
      this.timers.onChanged(queue);
    }
  }

  /**
   * Returns the long polls to wake since the previous call, as keys built by `longPollKeyOf()`, or null if none were
   * being collected. `keepsCollecting` says whether to collect wakeups from now until the next call.
   */
  takeWakeups(keepsCollecting: boolean): Iterable<string> | null {
    const collected = this.wakeups;
    this.lastWoken = null;
    if (!keepsCollecting) this.wakeups = null;
    else if (collected === null || collected.size > 0) this.wakeups = new Set();
    return collected;
  }

  /** Updates the indexes for a bulk deletion. */
  updateForBulkDeletion(deleteSet: DeleteSet): void {
    if (containsQueueKeys(deleteSet)) for (const key of deleteSet.keys) this.update(key, null);
  }

  /** Notes the long poll that a changed key concerns: a worker's poll for jobs, or a wait for one job (`of: 'one'`). */
  private recordWakeup(queue: QueueIndex, { kind, rest }: QueueKey): void {
    // REST is a worker's name in `worker/` and `offline/`, and a job's id in `running/` and JOB_END_KINDS.
    if (kind === 'worker' || kind === 'offline') return this.wake(queue, 'worker', rest);
    const worker = kind === 'running' ? queue.running.get(rest)?.worker : undefined;
    if (worker !== undefined) {
      // A worker usually gets many jobs in a row.
      if (this.lastWoken?.queue !== queue || this.lastWoken.worker !== worker)
        this.wake(queue, 'worker', worker);
      this.lastWoken = { queue, worker };
      return;
    }
    if (kind === 'wait') {
      const wait = parseWaitKey(rest);
      const job = wait && queue.waits.getEnded(wait) && queue.running.get(wait.id);
      if (job) this.wake(queue, 'worker', job.worker);
    }
    if (JOB_END_KINDS.has(kind)) this.wake(queue, 'one', rest);
    if (kind === 'failed' && queue.failed.get(rest)?.unreported)
      for (const { name } of queue.workers.values()) this.wake(queue, 'worker', name);
  }

  private wake(queue: QueueIndex, of: 'worker' | 'one', name: string): void {
    this.wakeups?.add(longPollKeyOf({ of, queue: fromKeyString(queue.name), name: fromKeyString(name) }));
  }
}

/** True for a wait or a signal that the queue has just been given, and has not indexed. */
function isRejectedByParser(queue: QueueIndex, { kind, rest }: QueueKey, record: KvRecord): boolean {
  if (kind === 'signal')
    return parseSignalKey(rest, queue.rules) === null || parseSentMs(valueOf(record)) === null;
  if (kind !== 'wait') return false;
  const wait = parseWaitKey(rest);
  return wait === null || !queue.waits.has(wait);
}

/** Returns the key together with any key that shares its entry in the index, as `paused` and `paused/` do. */
function withAliases(key: string): readonly string[] {
  const queueKey = parseQueueKey(key) as QueueKey;
  if (queueKey.rest !== '') return [key];
  const keyWithoutSlash = prefixOf(queueKey.queue) + queueKey.kind;
  return [keyWithoutSlash, `${keyWithoutSlash}/`];
}
