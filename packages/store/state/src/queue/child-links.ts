/**
 * Matches the two halves of the link between a parent job and its child: the parent's pending `wait/ID/NAME`, which
 * names the child, and the child's `parent/ID`, which names that wait (WORKFLOWS.md, "Child jobs").
 *
 * Rule J5: a link counts only if both halves name each other. A half on its own affects only the job that has it.
 * Why: each half needs write permission on its own queue, so no client can cancel or read a job of another queue by
 *   writing a key.
 */
import type { QueueIndex } from './queue-index.js';
import type { QueueKey } from './queue-keys.js';
import { type JobRef, type ParentLink, parseWaitKey, type PendingWait } from './wait-records.js';

/** The other half that a key names, before or after a change. */
export type LinkedHalf = { readonly child: JobRef } | { readonly parent: ParentLink };

export class ChildLinks {
  constructor(private readonly queueNamed: (name: string) => QueueIndex | undefined) {}

  /** Returns the queue of the child that this wait of `queue` is linked to, or undefined if the link is broken. */
  childQueueOf(queue: QueueIndex, { id, name, child }: PendingWait): QueueIndex | undefined {
    if (child === null) return undefined;
    const childQueue = this.queueNamed(child.queue);
    const link = childQueue?.waits.parents.get(child.id);
    return link?.queue === queue.name && link.id === id && link.name === name ? childQueue : undefined;
  }

  /** True if a parent waits for this job. */
  isAwaited(queue: QueueIndex, id: string): boolean {
    const link = queue.waits.parents.get(id);
    const child = link && this.queueNamed(link.queue)?.waits.getPending(link)?.child;
    return child?.queue === queue.name && child.id === id;
  }

  /** Returns the half in another job that a change of this key may concern. */
  halfNamedBy(queue: QueueIndex, { kind, rest }: QueueKey): LinkedHalf | null {
    if (queue.waits.isEmpty) return null;
    if (kind === 'wait') {
      const key = parseWaitKey(rest);
      const child = key && queue.waits.getPending(key)?.child;
      return child ? { child } : null;
    }
    const parent =
      kind === 'parent' || kind === 'done' || kind === 'failed' ? queue.waits.parents.get(rest) : undefined;
    return parent === undefined ? null : { parent };
  }

  /** Re-evaluates the half that a changed key is, if it is one. */
  refreshOwnHalf(queue: QueueIndex, { kind, rest }: QueueKey): void {
    if (kind === 'parent') this.refreshChild(queue, rest);
    const key = kind === 'wait' ? parseWaitKey(rest) : null;
    const wait = key && queue.waits.getPending(key);
    if (wait) this.refreshWait(queue, wait);
  }

  /** Re-evaluates a half. Returns its queue, or undefined if the half does not exist. */
  refresh(half: LinkedHalf): QueueIndex | undefined {
    const queue = this.queueNamed('child' in half ? half.child.queue : half.parent.queue);
    if (queue === undefined) return undefined;
    if ('child' in half) {
      this.refreshChild(queue, half.child.id);
      return queue.waits.parents.has(half.child.id) ? queue : undefined;
    }
    const wait = queue.waits.getPending(half.parent);
    if (wait === undefined) return undefined;
    this.refreshWait(queue, wait);
    return queue;
  }

  private refreshChild(queue: QueueIndex, id: string): void {
    if (queue.waits.parents.has(id) && !this.isAwaited(queue, id)) queue.waits.orphans.add(id);
    else queue.waits.orphans.delete(id);
  }

  private refreshWait(queue: QueueIndex, wait: PendingWait): void {
    if (wait.child === null) return;
    const childQueue = this.childQueueOf(queue, wait);
    queue.waits.setCanEnd(wait, childQueue === undefined || childQueue.endOf(wait.child.id) !== undefined);
  }
}
