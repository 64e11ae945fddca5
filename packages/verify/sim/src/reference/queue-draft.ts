/** The changes of one revision, while the reference model of the queues (queue-model.ts) adds to them. */
import { putEntry } from './entries.js';
import {
  formerChildAt,
  type KeyView,
  parentOf,
  queuePrefixOf,
  renumbered,
  resumeValueOf,
  suspendedOrderOf,
  viewOf,
  waitAt,
  waitNamedBy,
  waitsOf,
} from './job-records.js';
import type { ModelEntry, ModelEvent, MvccModel } from './versions.js';

/** In all methods, `queue` is the key prefix `kvd/queue/NAME/`. */
export class QueueDraft implements KeyView {
  /** The queues that the changes concern, directly or through a link, in the order in which they are processed. */
  readonly affectedQueues = new Set<string>();
  /** The new entry of each key changed in this revision, or null if the key is deleted. */
  private readonly changed = new Map<string, ModelEntry | null>();
  private readonly view: KeyView;

  /**
   * @param lastNumbers the last sequence number of each queue
   * @param hasLinks false in a cluster that is too old to know child jobs
   */
  constructor(
    private readonly versions: MvccModel,
    commandEvents: readonly ModelEvent[],
    private readonly lastNumbers: Map<string, number>,
    private readonly hasLinks: boolean,
  ) {
    this.view = viewOf(versions, this.changed);
    for (const { key, after } of commandEvents) this.change(key, () => this.changed.set(key, after));
  }

  get events(): readonly ModelEvent[] {
    return [...this.changed].map(([key, after]) => ({ key, before: this.versions.stored(key), after }));
  }

  /** The revision that the changes get. */
  get revision(): number {
    return this.versions.revision + 1;
  }

  get(key: string): ModelEntry | null {
    return this.view.get(key);
  }

  keysUnder(prefix: string): readonly string[] {
    return this.view.keysUnder(prefix);
  }

  hasChanged(key: string): boolean {
    return this.changed.has(key);
  }

  put(key: string, value: string, lease = 0): void {
    this.change(key, () => this.changed.set(key, putEntry(this.versions, key, value, lease)));
  }

  delete(key: string): void {
    this.change(key, () =>
      this.versions.get(key) === null ? this.changed.delete(key) : this.changed.set(key, null),
    );
  }

  moveToEnd(key: string): void {
    const entry = this.changed.get(key);
    if (this.changed.delete(key)) this.changed.set(key, entry ?? null);
  }

  /** Puts the job under `ready/` at its old position, or at the end if another job has taken that. */
  addToWaiting(queue: string, id: string, order: string): void {
    const keyPrefix = `${queue}ready/`;
    const isFree = this.get(keyPrefix + order) === null;
    this.put(isFree ? keyPrefix + order : this.keyAtEnd(queue, keyPrefix, order), id);
  }

  /** Requeues the job if it is suspended. `hasHistory` is false in a cluster that is too old to know `resume/ID`. */
  resume(queue: string, id: string, hasHistory: boolean): void {
    const order = suspendedOrderOf(this, queue, id);
    if (order === null) return;
    const resumeValue = resumeValueOf(this, queue, id);
    this.delete(`${queue}suspended/${id}`);
    this.addToWaiting(queue, id, order);
    if (hasHistory) this.put(`${queue}resume/${id}`, resumeValue);
  }

  /** Allocates a sequence number. Returns a free key that consists of `keyPrefix` and `order` with that number. */
  keyAtEnd(queue: string, keyPrefix: string, order: string): string {
    for (;;) {
      const key = keyPrefix + renumbered(order, this.nextNumber(queue));
      if (this.get(key) === null) return key;
    }
  }

  nextNumber(queue: string): number {
    const number = (this.lastNumbers.get(queue) ?? 0) + 1;
    this.lastNumbers.set(queue, number);
    return number;
  }

  private change(key: string, apply: () => void): void {
    const linkedBefore = this.linkedQueuesOf(key);
    apply();
    const [ownQueue] = /^kvd\/queue\/[^/]+\//.exec(key) ?? [];
    for (const queue of [ownQueue, ...linkedBefore, ...this.linkedQueuesOf(key)])
      if (queue !== undefined) this.affectedQueues.add(queue);
  }

  /** Also the queues of the children that an ended wait, or a job that is done, has called. */
  private linkedQueuesOf(key: string): readonly (string | undefined)[] {
    const [, queue, id] = /^(kvd\/queue\/[^/]+\/)done\/(.+)$/s.exec(key) ?? [];
    const waitKeys = queue === undefined ? [key] : waitsOf(this, queue, id).map((wait) => wait.key);
    const calls = key.startsWith('kvd/queue/') ? waitKeys.filter((each) => each.includes('/wait/')) : [];
    return [this.linkedQueueOf(key), ...calls.map((each) => formerChildAt(this, each)?.queue)];
  }

  /** The queue of the other half, if the key is one half of a link or the end of a child, and that half exists. */
  private linkedQueueOf(key: string): string | undefined {
    const [, queue = '', kind, id = ''] =
      /^(kvd\/queue\/[^/]+\/)(wait|parent|done|failed)\/(.+)$/s.exec(key) ?? [];
    if (kind === undefined || !this.hasLinks) return undefined;
    if (kind === 'wait') {
      const child = waitAt(this, key)?.condition?.child;
      if (child === undefined) return undefined;
      const childQueue = queuePrefixOf(child.queue);
      return parentOf(this, childQueue, child.id) === null ? undefined : childQueue;
    }
    const link = parentOf(this, queue, id);
    return link === null || waitNamedBy(this, link) === null ? undefined : queuePrefixOf(link.queue);
  }
}
