/**
 * Records which commands of the log's batches apply() has received, so that entries() can read them from the log again.
 * The log alone does not say that: it also has retries, duplicates and the batches of superseded leaders.
 *
 * The records form pages. Those since the last snapshot are in memory, and a replay creates them again. Each snapshot is
 * preceded by a file with its pages (index-files.ts), which is named for the snapshot's slot and names that of the
 * previous one. So the files that count form a chain back from the current snapshot, and any other is left over from a
 * crash. Of most files, memory has only a summary.
 *
 * The index is local. A replica that installs a peer's snapshot begins a new chain.
 */
import type { Slot } from '@kvd/paxos';
import { isDamage } from '@kvd/storage';
import type { MachineFiles } from '../ports.js';
import {
  type AppliedSlot,
  type Extent,
  type FileSummary,
  IndexFiles,
  PAGE_SLOTS,
  type StoredPage,
} from './index-files.js';
import type { Head } from './metadata.js';

/** A page ends when it has PAGE_SLOTS slots, or its commands have this many bytes. */
const PAGE_BYTES = 1024 * 1024;
/** The newest files keep their tables of contents in memory, because a short log is truncated among them. */
const FILES_WITH_CONTENTS = 4;
/** The summaries are saved when a start would have to read this many files. */
const UNSAVED_FILES_MAX = 16;

interface Page extends Extent {
  lastIndex: number;
  commandBytes: number;
  readonly slots: AppliedSlot[];
}

export interface IndexedFile {
  readonly summary: FileSummary;
  /** Null unless the table of contents is in memory. */
  pages: readonly StoredPage[] | null;
}

/** The pages of one snapshot. */
export interface CapturedPages {
  readonly previousSlot: Slot;
  readonly slot: Slot;
  readonly pages: readonly Page[];
}

export interface IndexListener {
  onRepaired(reason: string): void;
  /** Both copies of a file are damaged. */
  onLost(message: string): void;
}

export class CommandIndex {
  /** The batches of the latest slots, until the log on disk has them as chosen. */
  readonly recentBatches = new Map<Slot, Uint8Array>();
  /** The last command of the last slot that was applied completely. */
  lastIndex = 0;
  private readonly files: IndexFiles;
  /** The files that have slots of the log, the oldest first, and the total size of their commands. */
  private chain: IndexedFile[] = [];
  private chainBytes = 0;
  private unsavedFiles = 0;
  private pages: Page[] = [];
  private openPage: Page | null = null;
  private snapshotSlot: Slot = 0;
  private truncatedThrough: Slot = 0;
  /** Reads the table of contents of the file in which the log begins. */
  private loading: Promise<void> | null = null;

  constructor(
    files: MachineFiles,
    private readonly listener?: IndexListener,
  ) {
    this.files = new IndexFiles(files, (reason) => listener?.onRepaired(reason));
  }

  /** Finds the files up to the snapshot of this slot. */
  async readChain(snapshotSlot: Slot): Promise<readonly IndexedFile[]> {
    const existing = await this.files.list();
    const saved = new Map(
      (existing.size > UNSAVED_FILES_MAX ? await this.files.readSummaries() : []).map((each) => [
        each.slot,
        each,
      ]),
    );
    const chain: IndexedFile[] = [];
    this.unsavedFiles = 0;
    for (let slot = snapshotSlot; existing.has(slot); ) {
      const summary = saved.get(slot);
      const file =
        summary === undefined
          ? await this.unlessLost(slot, () => this.files.readContents(slot))
          : { summary, pages: null };
      if (file === null || file.summary.previousSlot >= slot) break;
      if (summary === undefined) this.unsavedFiles += 1;
      chain.push({ summary: file.summary, pages: chain.length < FILES_WITH_CONTENTS ? file.pages : null });
      slot = file.summary.previousSlot;
    }
    return chain.reverse();
  }

  /** Continues from a snapshot. */
  reset({ slot, index }: Head, chain: readonly IndexedFile[]): void {
    this.chain = [...chain];
    this.chainBytes = chain.reduce((bytes, { summary }) => bytes + summary.commandBytes, 0);
    this.pages = [];
    this.openPage = null;
    this.recentBatches.clear();
    this.snapshotSlot = slot;
    this.truncatedThrough = 0;
    this.lastIndex = index;
  }

  add(applied: AppliedSlot, commandBytes: number, batch: Uint8Array): void {
    const { slot, firstIndex, lastIndex } = applied;
    if (this.openPage === null) {
      this.openPage = { firstSlot: slot, firstIndex, lastIndex, commandBytes: 0, slots: [] };
      this.pages.push(this.openPage);
    }
    const page = this.openPage;
    page.slots.push(applied);
    page.lastIndex = lastIndex;
    page.commandBytes += commandBytes;
    if (page.slots.length >= PAGE_SLOTS || page.commandBytes >= PAGE_BYTES) this.openPage = null;
    this.recentBatches.set(slot, batch);
    this.lastIndex = lastIndex;
  }

  /** Forgets what the log no longer has, and the batches that it can supply. */
  trim(truncatedThrough: Slot, chosenThrough: Slot): void {
    for (const slot of this.recentBatches.keys()) {
      if (slot > chosenThrough) break;
      this.recentBatches.delete(slot);
    }
    if (truncatedThrough <= this.truncatedThrough) return;
    this.truncatedThrough = truncatedThrough;
    this.dropFilesThrough(truncatedThrough);
    while (this.pages[0] !== undefined && this.pages[0].firstSlot <= truncatedThrough)
      if (this.pages.shift() === this.openPage) this.openPage = null;
    void this.settle().catch(() => undefined);
  }

  /** The oldest command that can be read. If there is none, the next one. It may be too low until settle() has resolved. */
  get firstIndex(): number {
    for (const { summary, pages } of this.chain) {
      const first =
        pages === null ? summary : pages.find(({ firstSlot }) => firstSlot > this.truncatedThrough);
      if (first !== undefined && first.firstIndex > 0) return first.firstIndex;
    }
    return this.pages[0]?.firstIndex ?? this.lastIndex + 1;
  }

  /** Finds out where in its oldest file the log begins. @throws if the disk fails */
  async settle(): Promise<void> {
    for (
      let [first] = this.chain;
      first?.pages === null && first.summary.firstSlot <= this.truncatedThrough;
      [first] = this.chain
    ) {
      const file = first;
      this.loading ??= this.contentsOf(file)
        .then((pages) => void (file.pages = pages))
        .finally(() => (this.loading = null));
      await this.loading;
    }
  }

  /** The slot from which the log has the newest commands with this many bytes, or all that it has. It keeps whole files. */
  slotOfLast(bytes: number): Slot {
    let laterBytes = this.pages.reduce((sum, { commandBytes }) => sum + commandBytes, this.chainBytes);
    if (laterBytes < bytes && this.firstIndex === 1 && this.lastIndex > 0) return 1;
    for (const { summary } of this.chain) {
      laterBytes -= summary.commandBytes;
      if (laterBytes < bytes) return summary.firstSlot;
    }
    return this.pages[0]?.firstSlot ?? Number.POSITIVE_INFINITY;
  }

  /**
   * The slot with this command, which must be from firstIndex through lastIndex, and a few later ones. None if their file
   * turns out to be lost. @throws if the disk fails
   */
  async slotsFrom(index: number): Promise<readonly AppliedSlot[]> {
    const hasCommand = ({ lastIndex }: Pick<Extent, 'lastIndex'>): boolean => lastIndex >= index;
    const recent =
      this.pages[0] !== undefined && this.pages[0].firstIndex <= index
        ? this.pages.find(hasCommand)
        : undefined;
    if (recent !== undefined) return recent.slots.filter(hasCommand);
    const file = this.chain.find(({ summary }) => hasCommand(summary));
    const page = file && (await this.contentsOf(file))?.find(hasCommand);
    if (!page) return [];
    const { slot } = file.summary;
    return (await this.unlessLost(slot, () => this.files.readPage(slot, page)))?.filter(hasCommand) ?? [];
  }

  // Files

  /** Called when a snapshot is captured. */
  capture(slot: Slot): CapturedPages {
    this.openPage = null;
    return { previousSlot: this.snapshotSlot, slot, pages: [...this.pages] };
  }

  /** Writes the file. Returns the function to call once the snapshot is on disk too. */
  async write({ previousSlot, slot, pages }: CapturedPages): Promise<() => void> {
    // A snapshot of the same slot has replaced a damaged one.
    if (slot === previousSlot) return () => undefined;
    const file = await this.files.write(slot, previousSlot, pages);
    return () => {
      this.snapshotSlot = slot;
      this.pages = this.pages.filter(({ firstSlot }) => firstSlot > slot);
      this.chain.push({ ...file });
      this.chainBytes += file.summary.commandBytes;
      this.unsavedFiles += 1;
      const older = this.chain.at(-1 - FILES_WITH_CONTENTS);
      if (older !== undefined && older.summary.firstSlot > this.truncatedThrough) older.pages = null;
    };
  }

  /** Removes the files that are not in the chain, and saves the summaries of the others if that is due. */
  async tidy(): Promise<void> {
    await this.files.removeExcept(
      (slot) =>
        slot >= (this.chain[0]?.summary.slot ?? Number.POSITIVE_INFINITY) && slot <= this.snapshotSlot,
    );
    if (Math.min(this.unsavedFiles, this.chain.length) < UNSAVED_FILES_MAX) return;
    await this.files.writeSummaries(this.chain.map(({ summary }) => summary));
    this.unsavedFiles = 0;
  }

  /** Verifies and repairs the first file after this slot, and returns its slot. Null if there is none. */
  async scrubAfter(afterSlot: Slot): Promise<Slot | null> {
    const slot = this.chain.find(({ summary }) => summary.slot > afterSlot)?.summary.slot;
    if (slot === undefined) return null;
    await this.unlessLost(slot, () => this.files.scrub(slot));
    return slot;
  }

  private async contentsOf({ summary: { slot }, pages }: IndexedFile): Promise<readonly StoredPage[] | null> {
    return pages ?? (await this.unlessLost(slot, () => this.files.readContents(slot)))?.pages ?? null;
  }

  /** Null if both copies of the file are damaged. The commands through its slot cannot be read then, but the state is intact. */
  private async unlessLost<T>(slot: Slot, read: () => Promise<T>): Promise<T | null> {
    try {
      return await read();
    } catch (error) {
      if (!isDamage(error)) throw error;
      // A file that was truncated meanwhile is rightly gone.
      const isKnown = this.chain.some(({ summary }) => summary.slot === slot);
      if (isKnown || slot > this.truncatedThrough)
        this.listener?.onLost(
          `both copies of the index of the commands through slot ${slot} are damaged; the log now begins after them, and the state is intact`,
        );
      if (isKnown) this.dropFilesThrough(slot);
      return null;
    }
  }

  private dropFilesThrough(slot: Slot): void {
    const count = this.chain.findIndex(({ summary }) => summary.slot > slot);
    for (const { summary } of this.chain.splice(0, count < 0 ? this.chain.length : count))
      this.chainBytes -= summary.commandBytes;
  }
}
