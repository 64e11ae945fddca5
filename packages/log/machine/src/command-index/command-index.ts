/**
 * Records which commands of the log's batches apply() has received, so that entries() can read them from the log again.
 * The log alone does not say that: it also has retries, duplicates and the batches of superseded leaders.
 *
 * The records form pages. The latest are in memory, and a replay creates them again. Before each snapshot, they are written
 * to a file (index-files.ts), which covers the slots after its `previousSlot` through its own. Of most files, memory has only a
 * summary.
 *
 * Rule: the index belongs to the log, and outlasts every snapshot. It is cleared only if the log has diverged. (L17)
 * Why safe: its records follow from the chosen slots alone, and a file has only slots that the log on disk records as
 *   chosen. So any file is right, whichever state this replica has now, and so is a peer's record.
 *
 * The outcomes are the one part that does not follow from the log. A record gets them from the ledger (outcome-ledger.ts) when it
 * is read or written, and only those that are agreed (O1). One that is left out reads as unknown.
 *
 * Slots that no file or page covers are *unindexed*, as after a peer's snapshot or the loss of a file (index-repairer.ts).
 */
import type { Slot } from '@kvd/paxos';
import { partitionPoint } from '@kvd/protocol';
import { isDamage, isUnreadable } from '@kvd/storage';
import type { MachineFiles } from '../ports.js';
import {
  type Extent,
  extentOf,
  type FileSummary,
  IndexFiles,
  type Page,
  type StoredPage,
} from './index-files.js';
import { type AppliedSlot, commandsOf, PAGE_SLOTS, withOutcomesFrom } from './index-records.js';
import { type IndexRange, through } from '../outcomes/index-set.js';
import type { OutcomeLedger } from '../outcomes/outcome-ledger.js';
import { OutcomeTable, REJECTION_BYTES_MAX } from '../outcomes/outcome-runs.js';
import { nullIfDamaged } from '../files/whole-files.js';
import { WorkQueue } from '../waiting.js';

/** A page ends when it has PAGE_SLOTS slots, or its commands or its rejections have this many bytes. */
const PAGE_BYTES = 1024 * 1024;
const PAGE_REJECTION_BYTES = 256 * 1024;
/** The newest files keep their tables of contents in memory, because a short log is truncated among them. */
const FILES_WITH_CONTENTS = 4;
/** The summaries are saved when a start would have to read this many files. */
const UNSAVED_FILES_MAX = 16;

/** A slot, and the last command through it. */
type Position = Readonly<Record<'slot' | 'index', number>>;

interface OpenPage extends Page {
  commandBytes: number;
  readonly slots: AppliedSlot[];
}

interface IndexedFile {
  readonly summary: FileSummary;
  /** Null unless the table of contents is in memory. */
  pages: readonly StoredPage[] | null;
  /** Set once the file is being rewritten, which moves its pages. Resolves when another entry has taken the place of this one. */
  replacement?: Promise<unknown>;
}

/** The slots after `previousSlot` through `slot`. */
export type SlotRange = Pick<FileSummary, 'previousSlot' | 'slot'>;

/** All records of a range of slots. */
export interface IndexPart extends SlotRange {
  readonly pages: readonly Page[];
}

/** Collects the records of consecutive slots. */
export class PageList {
  pages: OpenPage[] = [];
  private isOpen = false;
  private rejectionBytes = 0;

  add(applied: AppliedSlot, commandBytes: number, rejectionBytes = 0): void {
    if (!this.isOpen) {
      this.pages.push({ slots: [], commandBytes: 0 });
      this.rejectionBytes = 0;
    }
    this.rejectionBytes += rejectionBytes;
    const page = this.pages.at(-1) as OpenPage;
    page.slots.push(applied);
    page.commandBytes += commandBytes;
    this.isOpen =
      page.slots.length < PAGE_SLOTS &&
      page.commandBytes < PAGE_BYTES &&
      this.rejectionBytes < PAGE_REJECTION_BYTES;
  }

  /** Called when a snapshot is captured, so that its file has whole pages. */
  endPage(): void {
    this.isOpen = false;
  }

  dropThrough(slot: Slot): void {
    this.pages = pagesIn(this.pages, { previousSlot: slot, slot: Number.POSITIVE_INFINITY });
    this.isOpen &&= this.pages.length > 0;
  }
}

/** Copies the records of these slots. A page's bytes count for the part with its first slot, so that retention errs on the safe side. */
function pagesIn(pages: readonly Page[], { previousSlot, slot }: SlotRange): OpenPage[] {
  return pages.flatMap((page) => {
    const slots = page.slots.filter((each) => each.slot > previousSlot && each.slot <= slot);
    return slots.length === 0
      ? []
      : { slots, commandBytes: slots[0] === page.slots[0] ? page.commandBytes : 0 };
  });
}

/** A read error may pass, and so gives up nothing. */
const isLost = (error: unknown): boolean => isDamage(error) && !isUnreadable(error);

export class CommandIndex {
  /** Copies of the latest batches, until the log on disk has them as chosen. They are made only while there are readers. */
  readonly recentBatches = new Map<Slot, Uint8Array>();
  /** How many iterations of entries() have begun and not ended. */
  readers = 0;
  /** The last command of the last slot that was applied completely. The files may go further. */
  lastIndex = 0;
  /** Changes whenever the slots that the files cover do, or the state is replaced. */
  generation = 0;
  /** The changes of the files run one at a time. */
  readonly changes = new WorkQueue();
  private readonly files: IndexFiles;
  /** The files that have slots of the log, the oldest first, and the total size of their commands. */
  private chain: IndexedFile[] = [];
  private chainBytes = 0;
  private unsavedFiles = 0;
  private knownUnindexed = { generation: -1, ranges: [] as readonly SlotRange[] };
  /** The records of the slots after `recentAfter`, which are in no file yet. */
  readonly recent = new PageList();
  private recentAfter: Slot = 0;
  private deletedThrough: Slot = 0;
  private chosenThrough: Slot = 0;
  /** Reads the table of contents of the file in which the log begins. */
  private loading: Promise<void> | null = null;

  constructor(
    files: MachineFiles,
    private readonly ledger: Pick<OutcomeLedger, 'agreed' | 'unfiled' | 'onFiled'>,
    /** Unless the file was repaired, both its copies are damaged, so its slots are unindexed now. */
    private readonly onDamaged?: (reason: string, isRepaired: boolean) => void,
  ) {
    this.files = new IndexFiles(files, (reason) => onDamaged?.(reason, true));
  }

  /** Finds the files, once. A crash may have left one that a later file covers, which is passed over. */
  async open(throughSlot: Slot): Promise<void> {
    const existing = (await this.files.list()).sort((a, b) => b - a);
    const summaries = existing.length > UNSAVED_FILES_MAX ? await this.files.summaries.read() : null;
    const saved = new Map(summaries?.map((each) => [each.slot, each]));
    let wanted = throughSlot;
    for (const slot of existing) {
      if (slot > wanted) continue;
      const summary = saved.get(slot);
      const file = summary
        ? { summary, pages: null }
        : await this.files.readContents(slot).catch(nullIfDamaged);
      // The file stays on disk, because a read error may pass.
      if (file === null) this.reportDamage(slot);
      if (file === null || file.summary.previousSlot >= slot) continue;
      if (summary === undefined) this.unsavedFiles += 1;
      this.chain.push({
        summary: file.summary,
        pages: this.chain.length < FILES_WITH_CONTENTS ? file.pages : null,
      });
      this.chainBytes += file.summary.commandBytes;
      wanted = file.summary.previousSlot;
    }
    this.chain.reverse();
    this.recentAfter = this.storedThrough.slot;
  }

  /** The last slot and the last command that the files cover. */
  get storedThrough(): Position {
    const index = this.chain.findLast(({ summary }) => summary.lastIndex > 0)?.summary.lastIndex ?? 0;
    return { slot: this.chain.at(-1)?.summary.slot ?? 0, index };
  }

  /** True if a file has later slots, as during the replay after a close. */
  isAhead(slot: Slot): boolean {
    return slot < this.recentAfter;
  }

  private get indexedThrough(): Slot {
    return this.recent.pages.at(-1)?.slots.at(-1)?.slot ?? this.recentAfter;
  }

  /** Continues from a state that was loaded. */
  continueFrom({ slot, index }: Position): void {
    const lastIndexed = this.recent.pages.at(-1)?.slots.at(-1)?.lastIndex ?? this.storedThrough.index;
    if (slot > this.indexedThrough && index !== lastIndexed) this.dropRecentThrough(slot);
    this.generation += 1;
    this.recentBatches.clear();
    this.lastIndex = index;
  }

  /** A replay adds slots that the index has already. */
  add(applied: AppliedSlot, commandBytes: number, rejectionBytes: number, batch: Uint8Array): void {
    if (applied.slot > this.indexedThrough) this.recent.add(applied, commandBytes, rejectionBytes);
    if (this.readers > 0 && applied.slot > this.chosenThrough)
      this.recentBatches.set(applied.slot, Buffer.from(batch));
    this.lastIndex = applied.lastIndex;
  }

  /** Forgets what the log no longer has, and the batches that it can supply. */
  trim(deletedThrough: Slot, chosenThrough: Slot): void {
    this.chosenThrough = chosenThrough;
    for (const slot of this.recentBatches.keys()) {
      if (slot > chosenThrough) break;
      this.recentBatches.delete(slot);
    }
    if (deletedThrough <= this.deletedThrough) return;
    this.deletedThrough = deletedThrough;
    this.dropFiles(({ slot }) => slot <= deletedThrough);
    if (deletedThrough > this.recentAfter) this.dropRecentThrough(deletedThrough);
    void this.settle().catch(() => undefined);
  }

  /** The oldest command that can be read. If there is none, the next one. It may be too low until settle() has resolved. */
  get firstIndex(): number {
    const next = this.lastIndex + 1;
    for (const { summary, pages } of this.chain) {
      const first = pages === null ? summary : pages.find(({ firstSlot }) => firstSlot > this.deletedThrough);
      if (first !== undefined && first.firstIndex > 0) return Math.min(first.firstIndex, next);
    }
    return Math.min(this.recent.pages[0]?.slots[0]?.firstIndex ?? next, next);
  }

  /** No earlier slot has an indexed command. */
  get firstIndexedSlot(): Slot {
    return (
      (this.chain.find(({ summary }) => summary.firstIndex > 0)?.summary.previousSlot ?? this.recentAfter) + 1
    );
  }

  /** Finds out where in its oldest file the log begins. @throws if the disk fails */
  async settle(): Promise<void> {
    for (
      let [first] = this.chain;
      first?.pages === null && first.summary.firstSlot <= this.deletedThrough;
      [first] = this.chain
    ) {
      const file = first;
      this.loading ??= this.contentsOf(file)
        .then((pages) => void (file.pages = pages))
        .finally(() => (this.loading = null));
      await this.loading;
    }
  }

  /** The slot from which the log has the newest commands with this many bytes. It keeps whole files, and unindexed slots count as empty. */
  slotOfLast(bytes: number): Slot {
    let laterBytes = this.recent.pages.reduce((sum, { commandBytes }) => sum + commandBytes, this.chainBytes);
    if (laterBytes < bytes) return 1;
    for (const { summary } of this.chain) {
      laterBytes -= summary.commandBytes;
      if (laterBytes < bytes) return summary.firstSlot;
    }
    return this.recent.pages[0]?.slots[0]?.slot ?? Number.POSITIVE_INFINITY;
  }

  /**
   * The slot with this command, which must not precede firstIndex, and a few later ones through lastIndex. If that slot is
   * unindexed, they begin with the next one that is not. @throws if the disk fails
   */
  async slotsFrom(index: number): Promise<readonly AppliedSlot[]> {
    const slots = await this.pageFrom(index);
    return slots.filter(({ lastIndex }) => lastIndex <= this.lastIndex).map(this.withOutcomes);
  }

  /** The agreed outcomes of a first part of the range, which ends before `end`. @throws if the disk fails */
  async outcomesIn(wanted: IndexRange): Promise<{ readonly outcomes: OutcomeTable; readonly end: number }> {
    const { agreed } = this.ledger;
    const range = agreed.limit(wanted, REJECTION_BYTES_MAX);
    const [absent] = agreed.known.absentIn(range);
    const slots =
      absent === undefined || absent.first > this.storedThrough.index
        ? []
        : await this.pageFrom(absent.first);
    const outcomes = new OutcomeTable(slots.flatMap((applied) => applied.outcomes));
    const end = Math.min(range.end, (slots.at(-1)?.lastIndex ?? range.end) + 1);
    outcomes.fillFrom(agreed, { first: range.first, end });
    return { outcomes, end };
  }

  private readonly withOutcomes = (applied: AppliedSlot): AppliedSlot =>
    withOutcomesFrom(applied, this.ledger.agreed);

  private withOutcomesIn(pages: readonly Page[]): readonly Page[] {
    return pages.map(({ slots, commandBytes }) => ({ commandBytes, slots: slots.map(this.withOutcomes) }));
  }

  private async pageFrom(index: number): Promise<readonly AppliedSlot[]> {
    const hasCommand = ({ lastIndex }: Pick<Extent, 'lastIndex'>): boolean => lastIndex >= index;
    for (;;) {
      const file = hasCommand({ lastIndex: this.storedThrough.index })
        ? this.chain.find(({ summary }) => hasCommand(summary))
        : undefined;
      if (file === undefined)
        return this.recent.pages.find((page) => hasCommand(extentOf(page)))?.slots.filter(hasCommand) ?? [];
      const page = (await this.contentsOf(file))?.find(hasCommand);
      const slots = page && (await this.readPages(file, [page]))?.[0]?.slots;
      if (slots) return slots.filter(hasCommand);
      if (this.chain.includes(file)) return [];
    }
  }

  /** The records that the index has of these slots, which must be applied. @throws if the disk fails */
  async recordsIn({ previousSlot, slot }: SlotRange): Promise<readonly AppliedSlot[]> {
    const records: AppliedSlot[] = [];
    for (let through = previousSlot; through < slot;) {
      const { generation } = this;
      const part = await this.partOf({ previousSlot: through, slot }, slot, 1);
      if (part === null && generation === this.generation) break;
      records.push(...(part?.pages ?? []).flatMap(({ slots }) => slots));
      through = part?.slot ?? through;
    }
    return records;
  }

  // Outcomes

  /** Rewrites the file, unless it has all outcomes that are agreed by now. */
  private async amend(file: IndexedFile): Promise<void> {
    const old = (await this.readPages(file, (await this.contentsOf(file)) ?? [])) ?? [];
    const pages = this.withOutcomesIn(old);
    if (pages.every(({ slots }, at) => slots.every((applied, i) => applied === old[at]?.slots[i]))) return;
    const next: IndexedFile = { summary: file.summary, pages: null };
    const replacement = this.files
      .rewrite(file.summary, pages)
      .then((contents) => (next.pages = file.pages && contents.pages))
      .finally(() => {
        this.chain = this.chain.map((each) => (each === file ? next : each));
        this.generation += 1;
      });
    file.replacement = replacement.catch(() => undefined);
    await replacement;
  }

  // Unindexed slots

  /** In ascending order. */
  get unindexed(): readonly SlotRange[] {
    if (this.knownUnindexed.generation === this.generation) return this.knownUnindexed.ranges;
    const ranges: SlotRange[] = [];
    this.knownUnindexed = { generation: this.generation, ranges };
    let previousSlot = this.deletedThrough;
    const recent = { previousSlot: this.recentAfter, slot: this.recentAfter };
    for (const covered of [...this.chain.map(({ summary }) => summary), recent]) {
      if (covered.previousSlot > previousSlot) ranges.push({ previousSlot, slot: covered.previousSlot });
      previousSlot = Math.max(previousSlot, covered.slot);
    }
    return ranges;
  }

  /**
   * For a peer: the first part of the range that is indexed, in at most this many pages. Null if there is none. The pages in
   * memory cover the slots through `appliedThrough`. @throws if the disk fails
   */
  async partOf(wanted: SlotRange, appliedThrough: Slot, pagesMax: number): Promise<IndexPart | null> {
    const file = this.chain.find(({ summary }) => summary.slot > wanted.previousSlot);
    const covered = file?.summary ?? { previousSlot: this.recentAfter, slot: appliedThrough };
    const previousSlot = Math.max(wanted.previousSlot, covered.previousSlot);
    const stored = file === undefined ? [] : await this.contentsOf(file);
    if (stored === null) return null;
    const extents: readonly Extent[] = file === undefined ? this.recent.pages.map(extentOf) : stored;
    const first = Math.max(
      0,
      extents.findLastIndex(({ firstSlot }) => firstSlot <= previousSlot + 1),
    );
    const nextPageSlot = extents[first + pagesMax]?.firstSlot ?? Number.POSITIVE_INFINITY;
    const range = { previousSlot, slot: Math.min(wanted.slot, covered.slot, nextPageSlot - 1) };
    if (range.slot <= previousSlot) return null;
    const pages = file
      ? await this.readPages(file, stored.slice(first, first + pagesMax))
      : this.recent.pages;
    return pages && { ...range, pages: this.withOutcomesIn(pagesIn(pages, range)) };
  }

  /**
   * The first part of an unindexed range that intact pages of a damaged file still cover, or null.
   * @param isLastResort if set, a page that cannot be read now is an error, because the range would be given up
   * @throws if the disk fails
   */
  async salvage(wanted: SlotRange, isLastResort: boolean): Promise<IndexPart | null> {
    const nullIfLost = (error: unknown): null => {
      if (isLastResort ? isLost(error) : isDamage(error)) return null;
      throw error;
    };
    for (const slot of await this.files.list()) {
      if (slot <= wanted.previousSlot || slot > wanted.slot) continue;
      const file = await this.files.readContents(slot).catch(nullIfLost);
      if (file === null) continue;
      const range = { previousSlot: Math.max(wanted.previousSlot, file.summary.previousSlot), slot };
      const pages: Page[] = [];
      for (const [at, page] of file.pages.entries()) {
        const lastSlot = (file.pages[at + 1]?.firstSlot ?? slot + 1) - 1;
        if (lastSlot <= range.previousSlot) continue;
        const records = await this.files.readPage(slot, page).catch(nullIfLost);
        if (records !== null) pages.push({ slots: records, commandBytes: page.commandBytes });
        else if (pages.length === 0) range.previousSlot = lastSlot;
        else {
          range.slot = page.firstSlot - 1;
          break;
        }
      }
      if (range.slot > range.previousSlot) return { ...range, pages: pagesIn(pages, range) };
    }
    return null;
  }

  /** Stores the records of slots that the log on disk has as chosen, unless some are indexed by now. */
  insert(part: IndexPart): Promise<void> {
    return this.changes.run(async () => {
      const isUnindexed = this.unindexed.some(
        ({ previousSlot, slot }) => previousSlot <= part.previousSlot && part.slot <= slot,
      );
      if (!isUnindexed) return;
      // A damaged file may have had the same name, and other contents.
      await this.files.removeSummaries();
      await this.files.removeExcept((slot) => slot !== part.slot);
      const { summary } = await this.files.write(part.slot, part.previousSlot, part.pages);
      this.unsavedFiles = this.chain.length;
      this.addFile({ summary, pages: null });
    });
  }

  // Files

  /**
   * Writes the records through this slot, which is applied and which the log on disk has as chosen. Earlier files get the
   * outcomes that were agreed after they were written.
   */
  flush(slot: Slot): Promise<void> {
    return this.changes.run(async () => {
      const { agreed, unfiled } = this.ledger;
      const outcomes = new OutcomeTable(
        unfiled.rangesIn(through(this.lastIndex)).flatMap((range) => agreed.runsIn(range)),
      );
      const previousSlot = this.recentAfter;
      const pages = this.withOutcomesIn(pagesIn(this.recent.pages, { previousSlot, slot }));
      const earlier = this.chain.filter(
        ({ summary }) => outcomes.known.rangesIn(commandsOf(summary)).length > 0,
      );
      if (slot > previousSlot) {
        const file = await this.files.write(slot, previousSlot, pages);
        this.dropRecentThrough(slot);
        this.addFile({ ...file });
        const older = this.chain.at(-1 - FILES_WITH_CONTENTS);
        if (older !== undefined && older.summary.firstSlot > this.deletedThrough) older.pages = null;
      }
      const filed = through(this.storedThrough.index);
      // An old file that cannot be read must not prevent snapshots. The next one tries again.
      for (const file of earlier)
        await this.amend(file).catch(() => outcomes.delete(commandsOf(file.summary)));
      for (const range of outcomes.known.rangesIn(filed)) this.ledger.onFiled(range);
    });
  }

  /** Writes the records that no snapshot has caused to be written, because no replay may be able to create them again. */
  async flushAll(appliedThrough: Slot): Promise<void> {
    if (this.recent.pages.length > 0) await this.flush(Math.min(appliedThrough, this.chosenThrough));
  }

  /** Removes all records, because the log has diverged. */
  clear(): Promise<void> {
    return this.changes.run(async () => {
      this.dropFiles(() => true);
      this.dropRecentThrough(this.indexedThrough);
      await this.files.removeSummaries();
      await this.files.removeExcept(() => false);
      this.recentAfter = 0;
      this.generation += 1;
    });
  }

  /** Removes the files of deleted slots and those that others cover, and saves the summaries of the rest if that is due. */
  tidy(): Promise<void> {
    return this.changes.run(async () => {
      const used = new Set(this.chain.map(({ summary }) => summary.slot));
      const { unindexed } = this;
      await this.files.removeExcept(
        (slot) =>
          used.has(slot) || unindexed.some((range) => range.previousSlot < slot && slot <= range.slot),
      );
      if (Math.min(this.unsavedFiles, this.chain.length) < UNSAVED_FILES_MAX) return;
      await this.files.summaries.write(this.chain.map(({ summary }) => summary));
      this.unsavedFiles = 0;
    });
  }

  /** Verifies and repairs the first file after this slot, and returns its slot. Null if there is none. */
  scrubAfter(afterSlot: Slot): Promise<Slot | null> {
    return this.changes.run(async () => {
      const file = this.chain.find(({ summary }) => summary.slot > afterSlot);
      if (file === undefined) return null;
      await this.unlessLost(file, () => this.files.scrub(file.summary.slot));
      return file.summary.slot;
    });
  }

  private async contentsOf(file: IndexedFile): Promise<readonly StoredPage[] | null> {
    if (file.pages !== null) return file.pages;
    return (await this.unlessLost(file, () => this.files.readContents(file.summary.slot)))?.pages ?? null;
  }

  /** Null if the file is lost. */
  private async readPages(file: IndexedFile, stored: readonly StoredPage[]): Promise<readonly Page[] | null> {
    const pages: Page[] = [];
    for (const page of stored) {
      const slots = await this.unlessLost(file, () => this.files.readPage(file.summary.slot, page));
      if (slots === null) return null;
      pages.push({ slots, commandBytes: page.commandBytes });
    }
    return pages;
  }

  /** Null if both copies of the file are missing or wrong, or if it was rewritten meanwhile. */
  private async unlessLost<T>(file: IndexedFile, read: () => Promise<T>): Promise<T | null> {
    try {
      return await read();
    } catch (error) {
      if (file.replacement !== undefined) return file.replacement.then(() => null);
      if (!isLost(error)) throw error;
      // A file that was truncated meanwhile is rightly gone.
      if (this.chain.includes(file)) this.reportDamage(file.summary.slot);
      this.dropFiles((summary) => summary === file.summary);
      return null;
    }
  }

  private reportDamage(slot: Slot): void {
    this.onDamaged?.(`both copies of the file commands-${slot} are damaged`, false);
  }

  private addFile(file: IndexedFile): void {
    if (file.summary.slot <= this.deletedThrough) return;
    const at = partitionPoint(this.chain, ({ summary }) => summary.slot < file.summary.slot);
    this.chain.splice(at, 0, file);
    this.chainBytes += file.summary.commandBytes;
    this.unsavedFiles += 1;
    this.generation += 1;
  }

  private dropFiles(isDropped: (summary: FileSummary) => boolean): void {
    this.generation += 1;
    this.chain = this.chain.filter(({ summary }) => !isDropped(summary));
    this.chainBytes = this.chain.reduce((bytes, { summary }) => bytes + summary.commandBytes, 0);
  }

  private dropRecentThrough(slot: Slot): void {
    this.recentAfter = Math.max(this.recentAfter, slot);
    this.recent.dropThrough(slot);
    this.generation += 1;
  }
}
