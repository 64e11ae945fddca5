/**
 * The cluster's time, by which the archiver records how far its archive is complete. It is the median of the replicas' wall
 * clocks, and advances with the monotonic clock between two polls. The archiver's own wall clock plays no part.
 *
 * Rule: where the estimate is uncertain, it is early. A response counts as made when it arrived, and of two middle clocks, the earlier counts.
 * Why: an archive that claims too late a time passes off an older state as the state of that time.
 */
export class ClusterClock {
  /** The cluster's time minus the monotonic time. Null until a replica has responded. */
  #offsetMs: number | null = null;

  /** Called with the wall clocks that the replicas have just reported. */
  observe(wallsMs: readonly number[]): void {
    const medianMs = wallsMs.toSorted((a, b) => a - b)[Math.floor((wallsMs.length - 1) / 2)];
    if (medianMs !== undefined) this.#offsetMs = medianMs - performance.now();
  }

  /** In ms since 1970, or 0 if it is unknown. */
  nowMs(): number {
    return this.#offsetMs === null ? 0 : Math.floor(this.#offsetMs + performance.now());
  }
}
