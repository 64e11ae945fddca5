/**
 * Tracks how much space the history takes and when it was written. The leader uses this to decide what to compact
 * (leader-maintenance.ts). There is one meter for the system keyspace and one for all other keys (system-keyspace.ts in
 * protocol).
 *
 * A meter keeps a small number of samples, called marks. Each holds a revision, its cluster time (a clock in the log
 * that only the leader advances), and the cumulative number of revisions and bytes. When there are too many, the meter
 * drops a mark where the marks are densest, so that each mark covers about the same share of the retained history.
 */
import type { ClusterMs, Revision } from '@kvd/store-protocol';
import type { HistoryMark } from '@kvd/store-service';

export const MARKS_MAX = 64;
/** The last mark is overwritten by the next while it is within both of these distances of its predecessor. */
const MARK_SPACING_MIN_MS = 1_000;
const MARK_SPACING_MIN_BYTES = 256 * 1024;

export class HistoryMeter {
  /** In ascending order. The last mark is that of the latest change. */
  readonly marks: HistoryMark[];
  // The latest revision added, and the running totals of revisions and bytes.
  private revision: Revision;
  private revisions: number;
  private bytes: number;

  constructor(marks: readonly HistoryMark[]) {
    this.marks = [...marks];
    const last = marks.at(-1);
    this.revision = last?.revision ?? 0;
    this.revisions = last?.revisions ?? 0;
    this.bytes = last?.bytes ?? 0;
  }

  /** Adds the disk space that a change leaves in the history. */
  add(revision: Revision, bytes: number): void {
    if (revision > this.revision) this.revisions += 1;
    this.revision = revision;
    this.bytes += bytes;
  }

  /** Takes a sample, if anything has changed. Called after each log slot is applied. */
  mark(clusterMs: ClusterMs): void {
    const { revision, revisions, bytes, marks } = this;
    const last = marks.at(-1);
    if (revision === (last?.revision ?? 0)) return;
    const before = marks.at(-2);
    const isNear =
      before !== undefined &&
      last !== undefined &&
      last.clusterMs - before.clusterMs < MARK_SPACING_MIN_MS &&
      last.bytes - before.bytes < MARK_SPACING_MIN_BYTES;
    if (isNear) marks.pop();
    marks.push({ revision, clusterMs, revisions, bytes });
    if (marks.length > MARKS_MAX) this.dropDensestMark();
  }

  /** Drops the marks for history that is compacted up to this revision. The last mark stays: it holds the totals. */
  dropMarksBefore(revision: Revision): void {
    const firstRetained = this.marks.findIndex((mark) => mark.revision >= revision);
    this.marks.splice(0, firstRetained < 0 ? this.marks.length - 1 : firstRetained);
  }

  /**
   * Drops the inner mark whose removal leaves the smallest gap. A gap is measured as a fraction of the whole history,
   * in time, revisions or bytes, whichever fraction is largest.
   */
  private dropDensestMark(): void {
    const { marks } = this;
    const [first, last] = [marks[0], marks.at(-1)] as [HistoryMark, HistoryMark];
    const totalMs = Math.max(1, last.clusterMs - first.clusterMs);
    const totalRevisions = Math.max(1, last.revisions - first.revisions);
    const totalBytes = Math.max(1, last.bytes - first.bytes);
    let [closest, least] = [1, Number.POSITIVE_INFINITY];
    for (let i = 1; i < marks.length - 1; i += 1) {
      const before = marks[i - 1] as HistoryMark;
      const after = marks[i + 1] as HistoryMark;
      const gap = Math.max(
        (after.clusterMs - before.clusterMs) / totalMs,
        (after.revisions - before.revisions) / totalRevisions,
        (after.bytes - before.bytes) / totalBytes,
      );
      if (gap < least) [closest, least] = [i, gap];
    }
    marks.splice(closest, 1);
  }
}
