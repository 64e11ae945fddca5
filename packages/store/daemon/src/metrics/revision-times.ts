/**
 * Estimates when revisions were created, for the age of the oldest waiting job. The history has the exact time, also
 * after a restart, but a job may wait for longer than the history is retained. So each scrape also leaves a mark, which
 * says that its revision existed at its time. An estimate is never too early, so an age is never too high.
 */
import type { Revision } from '@kvd/store-protocol';

interface Mark {
  readonly revision: Revision;
  readonly atMs: number;
}

const MARKS_MAX = 4_096;

export class RevisionTimes {
  /** In ascending order. */
  #marks: Mark[] = [];
  /** The answers of the history. Null: it has nothing from that revision on. */
  readonly #lookedUp = new Map<Revision, number | null>();
  #lookups: Promise<void> | null = null;

  /** @param readTime reads the time of a revision, or of the next retained one, from the history */
  constructor(private readonly readTime: (revision: Revision) => Promise<number | null>) {}

  /** Leaves a mark, and forgets what is not needed for the revisions `inUse` or for future ones. */
  mark(revision: Revision, atMs: number, inUse: ReadonlySet<Revision>): void {
    let oldest = revision;
    for (const each of inUse) oldest = Math.min(oldest, each);
    for (const each of this.#lookedUp.keys()) if (!inUse.has(each)) this.#lookedUp.delete(each);
    this.#marks = this.#marks.filter((mark) => mark.revision >= oldest);
    if (this.#marks.length >= MARKS_MAX) this.#marks = this.#marks.filter((_, index) => index % 2 === 0);
    if (revision > (this.#marks.at(-1)?.revision ?? -1)) this.#marks.push({ revision, atMs });
  }

  /** Looks up the revisions, one at a time. While an earlier call is still reading, only waits for that. */
  lookUp(revisions: readonly Revision[]): Promise<void> {
    this.#lookups ??= this.#readAll(revisions).finally(() => {
      this.#lookups = null;
    });
    return this.#lookups;
  }

  /** The earliest time at which the revision is known to have existed, or Infinity. */
  estimate(revision: Revision): number {
    const mark = this.#marks.find((each) => each.revision >= revision);
    return Math.min(
      this.#lookedUp.get(revision) ?? Number.POSITIVE_INFINITY,
      mark?.atMs ?? Number.POSITIVE_INFINITY,
    );
  }

  async #readAll(revisions: readonly Revision[]): Promise<void> {
    try {
      for (const revision of revisions)
        if (!this.#lookedUp.has(revision)) this.#lookedUp.set(revision, await this.readTime(revision));
    } catch {
      // The metrics must be served while the state is unreadable or being replaced. The next scrape tries again.
    }
  }
}
