/**
 * A timer wheel for progress messages: each watcher is due once per rotation, and watchers are spread out so that no
 * tick has many of them.
 */
import type { Watcher } from './watcher.js';

export class ProgressSchedule {
  private readonly places: Set<Watcher>[];
  private readonly placeOf = new Map<Watcher, Set<Watcher>>();
  private now = 0;
  private nextBucket = 0;

  constructor(ticks: number) {
    this.places = Array.from({ length: ticks }, () => new Set<Watcher>());
  }

  add(watcher: Watcher): void {
    const bucket = this.places[this.nextBucket] as Set<Watcher>;
    this.nextBucket = (this.nextBucket + 1) % this.places.length;
    bucket.add(watcher);
    this.placeOf.set(watcher, bucket);
  }

  remove(watcher: Watcher): void {
    this.placeOf.get(watcher)?.delete(watcher);
    this.placeOf.delete(watcher);
  }

  /** The watchers that are due now. */
  tick(): Iterable<Watcher> {
    this.now = (this.now + 1) % this.places.length;
    return this.places[this.now] as Set<Watcher>;
  }
}
