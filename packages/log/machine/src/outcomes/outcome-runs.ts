/**
 * Records which commands apply() has rejected. A *run* is a range of consecutive commands whose outcomes are known, so a
 * command in no run has an unknown outcome, and never counts as accepted.
 */
import { bin, type Decoded, list, partitionPoint, record, uint } from '@kvd/protocol';
import { OUTCOME_BYTES_MAX } from '@kvd/protocol/machine';
import { at, type IndexRange, IndexSet } from './index-set.js';

/** The lengths of lists and blocks are limited only by the size of their file. */
export const UNLIMITED = 2 ** 32 - 1;
/** The most that the offset of a rejected command and the header of its Rejection take when they are encoded. */
export const OVERHEAD_BYTES = 16;
/** The most bytes of rejections in one list of a message, and in one step of work. */
export const REJECTION_BYTES_MAX = 512 * 1024;

const runCodec = record('run', {
  firstIndex: uint('index'),
  count: uint('count'),
  /** The rejected commands, by their offsets from `firstIndex`. */
  rejected: list('rejected', UNLIMITED, uint('offset')),
  /** The encoded outcomes of those with an id. A replay that leaves such a command out needs that to answer a retry. */
  rejections: list(
    'rejections',
    UNLIMITED,
    record('rejection', { offset: uint('offset'), outcome: bin('outcome', OUTCOME_BYTES_MAX) }),
  ),
});
export const runsCodec = list('runs', UNLIMITED, runCodec);

export type OutcomeRun = Decoded<typeof runCodec>;

export type RecordedOutcome =
  { readonly isRejected: false } | { readonly isRejected: true; readonly rejection: Uint8Array | null };

const ACCEPTED: RecordedOutcome = { isRejected: false };

export const rangeOf = ({ firstIndex, count }: OutcomeRun): IndexRange => ({
  first: firstIndex,
  end: firstIndex + count,
});

export function rejectionBytesOf(runs: readonly OutcomeRun[]): number {
  let bytes = 0;
  for (const { rejected, rejections } of runs) {
    bytes += OVERHEAD_BYTES * rejected.length;
    for (const { outcome } of rejections) bytes += outcome.length;
  }
  return bytes;
}

/** The rejected commands among PAGE_COMMANDS consecutive ones, as a bitmap. */
interface Page {
  readonly first: number;
  readonly bits: Uint8Array;
  /** The encoded Rejections, by index. */
  readonly rejections: Map<number, Uint8Array>;
  count: number;
}

const PAGE_COMMANDS = 4096;
/** What a page, and a Rejection besides its bytes, take in memory. */
const PAGE_MEMORY_BYTES = 1024;
const REJECTION_MEMORY_BYTES = 128;

/** Finds outcomes by index. Accepted commands take no memory, and the cost of a method does not grow with the rest of the table. */
export class OutcomeTable {
  /** The commands that have an outcome here. Only this class changes it. */
  readonly known = new IndexSet();
  /** About how many bytes its runs have when they are encoded. */
  rejectionBytes = 0;
  private memoryBytes = 0;
  /** Ascending. Each has a rejected command. */
  private readonly pages: Page[] = [];

  /** Where runs overlap, the later one counts. */
  constructor(runs: readonly OutcomeRun[] = []) {
    this.add(runs);
  }

  /** Undefined if the outcome is unknown. */
  get(index: number): RecordedOutcome | undefined {
    if (!this.known.has(index)) return undefined;
    const page = this.pages[this.positionOf(index)];
    if (page === undefined || rejectedIn(page, at(index)).length === 0) return ACCEPTED;
    return { isRejected: true, rejection: page.rejections.get(index) ?? null };
  }

  add(runs: readonly OutcomeRun[]): void {
    for (const { firstIndex, count, rejected, rejections } of runs) {
      const range = { first: firstIndex, end: firstIndex + count };
      if (firstIndex < this.known.end) this.delete(range);
      this.known.add(range);
      let page: Page | undefined;
      for (const offset of rejected) {
        const index = firstIndex + offset;
        if (page === undefined || index >= page.first + PAGE_COMMANDS) page = this.pageOf(index);
        const bit = index - page.first;
        page.bits[bit >> 3] = (page.bits[bit >> 3] as number) | (1 << (bit & 7));
        page.count += 1;
      }
      this.rejectionBytes += OVERHEAD_BYTES * rejected.length;
      for (const { offset, outcome } of rejections) {
        // A view would keep all of its buffer in memory.
        this.pageOf(firstIndex + offset).rejections.set(firstIndex + offset, new Uint8Array(outcome));
        this.rejectionBytes += outcome.length;
        this.memoryBytes += REJECTION_MEMORY_BYTES + outcome.length;
      }
    }
  }

  /** Takes from the other table those outcomes of the range that this one lacks, and returns them. */
  fillFrom(other: OutcomeTable, range: IndexRange): readonly OutcomeRun[] {
    const runs = this.known.absentIn(range).flatMap((absent) => other.runsIn(absent));
    this.add(runs);
    return runs;
  }

  delete(range: IndexRange): void {
    this.known.delete(range);
    const pages = this.pagesIn(range);
    for (const page of pages) {
      const rejected = rejectedIn(page, range);
      for (const index of rejected) {
        const bit = index - page.first;
        page.bits[bit >> 3] = (page.bits[bit >> 3] as number) & ~(1 << (bit & 7));
        if (page.rejections.size > 0) this.deleteRejection(page, index);
      }
      page.count -= rejected.length;
      this.rejectionBytes -= OVERHEAD_BYTES * rejected.length;
    }
    const kept = pages.filter(({ count }) => count > 0);
    if (kept.length === pages.length) return;
    this.pages.splice(this.positionOf(range.first), pages.length, ...kept);
    this.memoryBytes -= PAGE_MEMORY_BYTES * (pages.length - kept.length);
  }

  /**
   * Frees a quarter of the memory once the table takes more than this. It gives up the oldest Rejections, and only then the
   * oldest outcomes. Returns the range whose outcomes it has deleted.
   */
  shrink(memoryBytesMax: number): IndexRange {
    const deleted = { first: 0, end: 0 };
    if (this.memoryBytes <= memoryBytesMax) return deleted;
    const excessBytes = (): number => this.memoryBytes - 0.75 * memoryBytesMax;
    for (const page of this.pages)
      if (excessBytes() > 0) for (const index of page.rejections.keys()) this.deleteRejection(page, index);
    const last = this.pages[Math.ceil(excessBytes() / PAGE_MEMORY_BYTES) - 1];
    if (last !== undefined) deleted.end = last.first + PAGE_COMMANDS;
    this.delete(deleted);
    return deleted;
  }

  runsIn(range: IndexRange): readonly OutcomeRun[] {
    return this.known.rangesIn(range).map((known) => {
      const rejected: number[] = [];
      const rejections: OutcomeRun['rejections'][number][] = [];
      for (const page of this.pagesIn(known))
        for (const index of rejectedIn(page, known)) {
          const outcome = page.rejections.get(index);
          rejected.push(index - known.first);
          if (outcome !== undefined) rejections.push({ offset: index - known.first, outcome });
        }
      return { firstIndex: known.first, count: known.end - known.first, rejected, rejections };
    });
  }

  /** The commands of the range that one table has as accepted and the other as rejected, in ascending order. */
  differencesFrom(other: OutcomeTable, range: IndexRange): readonly number[] {
    const differences: number[] = [];
    for (const common of this.known.rangesIn(range).flatMap((each) => other.known.rangesIn(each))) {
      const [ours, theirs] = [this.rejectedIn(common), other.rejectedIn(common)];
      for (let [i, j] = [0, 0]; i < ours.length || j < theirs.length;) {
        const a = ours[i] ?? Number.POSITIVE_INFINITY;
        const b = theirs[j] ?? Number.POSITIVE_INFINITY;
        if (a !== b) differences.push(Math.min(a, b));
        if (a <= b) i += 1;
        if (b <= a) j += 1;
      }
    }
    return differences;
  }

  /** Shortens the range, so that it ends with the rejection that reaches this many bytes. */
  limit(range: IndexRange, bytesMax: number): IndexRange {
    if (this.rejectionBytes < bytesMax) return range;
    let bytes = 0;
    for (const page of this.pagesIn(range))
      for (const index of rejectedIn(page, range)) {
        bytes += OVERHEAD_BYTES + (page.rejections.get(index)?.length ?? 0);
        if (bytes >= bytesMax) return { first: range.first, end: index + 1 };
      }
    return range;
  }

  private deleteRejection({ rejections }: Page, index: number): void {
    const length = rejections.get(index)?.length;
    if (length === undefined) return;
    rejections.delete(index);
    this.rejectionBytes -= length;
    this.memoryBytes -= REJECTION_MEMORY_BYTES + length;
  }

  private rejectedIn(range: IndexRange): readonly number[] {
    const indexes: number[] = [];
    for (const page of this.pagesIn(range)) indexes.push(...rejectedIn(page, range));
    return indexes;
  }

  /** Creates the page if necessary. */
  private pageOf(index: number): Page {
    const position = this.positionOf(index);
    const first = index - (index % PAGE_COMMANDS);
    if (this.pages[position]?.first !== first) {
      const page = { first, bits: new Uint8Array(PAGE_COMMANDS / 8), rejections: new Map(), count: 0 };
      this.pages.splice(position, 0, page);
      this.memoryBytes += PAGE_MEMORY_BYTES;
    }
    return this.pages[position] as Page;
  }

  private pagesIn({ first, end }: IndexRange): readonly Page[] {
    const { pages } = this;
    if (pages.length === 0) return pages;
    return pages.slice(
      this.positionOf(first),
      partitionPoint(pages, (page) => page.first < end),
    );
  }

  /** Of the page with this command, or else of the next one. */
  private positionOf(index: number): number {
    return partitionPoint(this.pages, ({ first }) => first + PAGE_COMMANDS <= index);
  }
}

function rejectedIn({ first, bits }: Page, range: IndexRange): readonly number[] {
  const indexes: number[] = [];
  const end = Math.min(PAGE_COMMANDS, range.end - first);
  for (let bit = Math.max(0, range.first - first); bit < end; bit += 1)
    if (((bits[bit >> 3] as number) >> (bit & 7)) & 1) indexes.push(first + bit);
  return indexes;
}
