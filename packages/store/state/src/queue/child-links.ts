/**
 * Matches the two halves of the link between a parent job and its child: the parent's pending `wait/ID/NAME`, which
 * names the child, and the child's `parent/ID`, which names that wait (WORKFLOWS.md, "Child jobs").
 *
 * Rule J5: a link counts only if both halves name each other. A half on its own affects only the job that has it.
 * Why: each half needs write permission on its own queue, so no client can cancel or read a job of another queue by
 *   writing a key.
 * Rule J15: when the wait of a structured parent ends, the link gets its outcome. It stays until the parent is done or deleted, or
 *   replaces the wait.
 * Why: a retry of the parent must continue with the same child, or its effects would be repeated under new idempotency keys.
 */
import { PARENT_RECORD } from '@kvd/store-protocol';
import type { QueueIndex } from './queue-index.js';
import type { QueueKey } from './queue-keys.js';
import {
  type EndedWait,
  type JobRef,
  type ParentLink,
  parseWaitKey,
  type PendingWait,
} from './wait-records.js';

/** The other half that a key names, before or after a change. */
export type LinkedHalf = { readonly child: JobRef } | { readonly parent: ParentLink };

const NO_HALVES: readonly LinkedHalf[] = [];

export class ChildLinks {
  constructor(private readonly queueNamed: (name: string) => QueueIndex | undefined) {}

  /** Returns the queue of the child that this wait of `queue` is linked to, or undefined if the link is broken. */
  childQueueOf(queue: QueueIndex, { id, name, child }: PendingWait): QueueIndex | undefined {
    if (child === null) return undefined;
    const childQueue = this.queueNamed(child.queue);
    const link = childQueue?.waits.parentOf(child.id);
    return link?.queue === queue.name && link.id === id && link.name === name ? childQueue : undefined;
  }

  /** True if a parent waits for this job. */
  isAwaited(queue: QueueIndex, id: string): boolean {
    const link = queue.waits.parentOf(id);
    const child = link && this.queueNamed(link.queue)?.waits.getPending(link)?.child;
    return child?.queue === queue.name && child.id === id;
  }

  /** The ended link of this wait's child, if it names the wait. */
  endedLinkOf(queue: QueueIndex, { id, name, child }: EndedWait): ParentLink | undefined {
    const link = child === null ? undefined : this.queueNamed(child.queue)?.waits.linkOf(child.id);
    return link?.outcome && link.queue === queue.name && link.id === id && link.name === name
      ? link
      : undefined;
  }

  /** True if the job's link has ended, and still has its other half. */
  private isRemembered(queue: QueueIndex, id: string): boolean {
    const link = queue.waits.linkOf(id);
    const parentQueue = link?.outcome ? this.queueNamed(link.queue) : undefined;
    const child = link && parentQueue?.waits.getEnded(link)?.child;
    return (
      child?.queue === queue.name && child.id === id && parentQueue?.done.get(link?.id ?? '') === undefined
    );
  }

  /** Rule J16: true if the parent of this orphan has given up its failure, instead of completing with it. */
  isGivenUp(queue: QueueIndex, id: string): boolean {
    const link = queue.waits.linkOf(id);
    if (link?.outcome !== 'failed' || queue.failed.get(id) === undefined) return false;
    const parentQueue = this.queueNamed(link.queue);
    const wait = parentQueue?.waits.getEnded(link);
    const hasOutcome = wait?.child?.queue === queue.name && wait.child.id === id && !wait.isReopened;
    return !hasOutcome || parentQueue?.cancelRequestOf(link.id) !== undefined;
  }

  /** Rule J16: true if a child that has failed is still linked to this job. */
  hasFailedChild(queue: QueueIndex, id: string): boolean {
    return (
      queue.waits.hasCallRecord(id, PARENT_RECORD) &&
      queue.waits.endedOf(id).some((wait) => this.endedLinkOf(queue, wait)?.outcome === 'failed')
    );
  }

  /** Returns the halves in other jobs that a change of this key may concern. */
  halvesNamedBy(queue: QueueIndex, { kind, rest }: QueueKey): readonly LinkedHalf[] {
    if (queue.waits.isEmpty) return NO_HALVES;
    if (kind === 'wait') {
      const key = parseWaitKey(rest);
      const child = key && queue.waits.getPending(key)?.child;
      const ended = key && queue.waits.getEnded(key);
      return child ? [{ child }] : this.endedHalvesOf(queue, ended ? [ended] : []);
    }
    if (kind !== 'parent' && kind !== 'done' && kind !== 'failed') return NO_HALVES;
    const parent = queue.waits.parentOf(rest);
    // A reload finds every orphan, so this must too, even among waits that a client has written beyond the limit.
    const children =
      kind === 'done' ? this.endedHalvesOf(queue, queue.waits.endedOf(rest, Infinity)) : NO_HALVES;
    return parent === undefined ? children : [{ parent }, ...children];
  }

  private endedHalvesOf(queue: QueueIndex, waits: readonly EndedWait[]): readonly LinkedHalf[] {
    return waits.flatMap((wait) =>
      wait.child && this.endedLinkOf(queue, wait) ? { child: wait.child } : [],
    );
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
      return queue.waits.linkOf(half.child.id) && queue;
    }
    const wait = queue.waits.getPending(half.parent);
    if (wait === undefined) return undefined;
    this.refreshWait(queue, wait);
    return queue;
  }

  private refreshChild(queue: QueueIndex, id: string): void {
    const isOrphan = queue.waits.linkOf(id) && !this.isAwaited(queue, id) && !this.isRemembered(queue, id);
    if (isOrphan) queue.waits.orphans.add(id);
    else queue.waits.orphans.delete(id);
  }

  private refreshWait(queue: QueueIndex, wait: PendingWait): void {
    if (wait.child === null) return;
    const childQueue = this.childQueueOf(queue, wait);
    queue.waits.setCanEnd(wait, childQueue === undefined || childQueue.endOf(wait.child.id) !== undefined);
  }
}
