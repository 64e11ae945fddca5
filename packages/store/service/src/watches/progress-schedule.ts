/**
 * A timer wheel for progress messages: each watcher is due once per rotation, and watchers are spread out so that no
 * tick has many of them.
 */
import type { Watcher } from './watcher.js';

export class ProgressSchedule {
  private readonly buckets: Set<Watcher>[];
  private readonly bucketOf = new Map<Watcher, Set<Watcher>>();
  private currentBucket = 0;
  private nextBucket = 0;

  constructor(ticks: number) {
    this.buckets = Array.from({ length: ticks }, () => new Set<Watcher>());
  }

  add(watcher: Watcher): void {
    const bucket = this.buckets[this.nextBucket] as Set<Watcher>;
    this.nextBucket = (this.nextBucket + 1) % this.buckets.length;
    bucket.add(watcher);
    this.bucketOf.set(watcher, bucket);
  }

  remove(watcher: Watcher): void {
    this.bucketOf.get(watcher)?.delete(watcher);
    this.bucketOf.delete(watcher);
  }

  /** The watchers that are due now. */
  tick(): Iterable<Watcher> {
    this.currentBucket = (this.currentBucket + 1) % this.buckets.length;
    return this.buckets[this.currentBucket] as Set<Watcher>;
  }
}
