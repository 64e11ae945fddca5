/**
 * Records which commands of the log's batches apply() has received, so that entries() can read them from the log again.
 * The log alone does not say that: it also has retries, duplicates and the batches of superseded leaders.
 *
 * The records form pages. Those since the last snapshot are in memory, and a replay creates them again. Each snapshot is
 * preceded by a file with its pages, which is named for the snapshot's slot and names that of the previous one. So the
 * files that count form a chain back from the current snapshot, and any other is left over from a crash.
 *
 * The index is local. A replica that installs a peer's snapshot begins a new chain.
 */
import type { Slot } from '@kvd/paxos';
import { type Decoded, decodeAs, encodeAs, list, record, uint } from '@kvd/protocol/base';
import { damaged, decodeBlock, encodeBlockFrame, StoreError } from '@kvd/storage';
import type { MachineFiles } from '../ports.js';
import type { Head } from './metadata.js';
import { numberedFiles } from './numbered-files.js';
import { readBlockAt } from './snapshot-file.js';

const PREFIX = 'commands-';
const KIND = { contents: 1, page: 2 } as const;
/** A page ends when it has this many slots, or its commands have this many bytes. */
const PAGE_SLOTS = 256;
const PAGE_BYTES = 1024 * 1024;
/** The lengths of lists and blocks are limited only by the size of their file. */
const UNLIMITED = 2 ** 32 - 1;

const slotCodec = record('slot', {
  slot: uint('slot'),
  /** The indexes of its first and last command. */
  firstIndex: uint('index'),
  lastIndex: uint('index'),
  timeMs: uint('time'),
  version: uint('version'),
  /** The commands that were not applied, by their positions among all commands of the batch, in ascending order. */
  skipped: list('skipped', UNLIMITED, uint('position')),
});
const pageCodec = list('slots', PAGE_SLOTS, slotCodec);
const summaryCodec = record('page', {
  firstSlot: uint('slot'),
  firstIndex: uint('index'),
  lastIndex: uint('index'),
  commandBytes: uint('bytes'),
  /** Where its block is, counted from the end of the table of contents. */
  offset: uint('offset'),
});
const contentsCodec = record('contents', {
  previousSlot: uint('slot'),
  pages: list('pages', UNLIMITED, summaryCodec),
});

/** A slot in which at least one command was applied. */
export type AppliedSlot = Decoded<typeof slotCodec>;

interface Page {
  readonly firstSlot: Slot;
  readonly firstIndex: number;
  lastIndex: number;
  commandBytes: number;
  /** The bytes of the commands in all earlier pages. */
  readonly bytesBefore: number;
  slots: AppliedSlot[] | { readonly fileSlot: Slot; readonly position: number };
}

export type StoredPage = Omit<Page, 'bytesBefore'>;

/** The pages of one snapshot. */
export interface CapturedPages {
  readonly previousSlot: Slot;
  readonly slot: Slot;
  readonly pages: readonly Page[];
}

export class CommandIndex {
  /** The batches of the latest slots, until the log on disk has them as chosen. */
  readonly recentBatches = new Map<Slot, Uint8Array>();
  /** The last command of the last slot that was applied completely. */
  lastIndex = 0;
  private pages: Page[] = [];
  private openPage: (Page & { slots: AppliedSlot[] }) | null = null;
  private snapshotSlot: Slot = 0;

  constructor(private readonly files: MachineFiles) {}

  /** Reads the pages up to the snapshot of this slot. */
  async readChain(snapshotSlot: Slot): Promise<readonly StoredPage[]> {
    const names = new Set(await this.files.list());
    const files: StoredPage[][] = [];
    for (let fileSlot = snapshotSlot; names.delete(PREFIX + fileSlot); ) {
      const contents = await this.readContents(fileSlot);
      if (contents === null) break;
      const { pages, start, previousSlot } = contents;
      files.push(
        pages.map(({ offset, ...page }) => ({ ...page, slots: { fileSlot, position: start + offset } })),
      );
      fileSlot = previousSlot;
    }
    return files.reverse().flat();
  }

  /** Continues from a snapshot. */
  reset({ slot, index }: Head, chain: readonly StoredPage[]): void {
    this.pages = [];
    for (const page of chain) this.pages.push({ ...page, bytesBefore: this.totalBytes });
    this.openPage = null;
    this.recentBatches.clear();
    this.snapshotSlot = slot;
    this.lastIndex = index;
  }

  add(applied: AppliedSlot, commandBytes: number, batch: Uint8Array): void {
    const { slot, firstIndex, lastIndex } = applied;
    if (this.openPage === null) {
      const bytesBefore = this.totalBytes;
      this.openPage = { firstSlot: slot, firstIndex, lastIndex, commandBytes: 0, bytesBefore, slots: [] };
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
    while (this.pages[0] !== undefined && this.pages[0].firstSlot <= truncatedThrough)
      if (this.pages.shift() === this.openPage) this.openPage = null;
  }

  /** The oldest command that can be read. If there is none, the next one. */
  get firstIndex(): number {
    return this.pages[0]?.firstIndex ?? this.lastIndex + 1;
  }

  /** The slot from which the log has the newest commands with this many bytes, or all that it has. */
  slotOfLast(bytes: number): Slot {
    const { totalBytes } = this;
    const position = this.countPages(({ bytesBefore }) => totalBytes - bytesBefore >= bytes) - 1;
    return this.pages[Math.max(0, position)]?.firstSlot ?? Number.POSITIVE_INFINITY;
  }

  /** The slot with this command, which must be from firstIndex through lastIndex, and a few later ones. @throws StoreError */
  async slotsFrom(index: number): Promise<readonly AppliedSlot[]> {
    const { slots } = this.pages[this.countPages(({ lastIndex }) => lastIndex < index)] as Page;
    const all = Array.isArray(slots) ? slots : await this.readPage(slots.fileSlot, slots.position);
    return all.filter(({ lastIndex }) => lastIndex >= index);
  }

  // Files

  /** Called when a snapshot is captured. */
  capture(slot: Slot): CapturedPages {
    this.openPage = null;
    const pages = this.pages.slice(this.countPages(({ slots }) => !Array.isArray(slots)));
    return { previousSlot: this.snapshotSlot, slot, pages };
  }

  /** Writes the file. Returns the function to call once the snapshot is on disk too. */
  async write({ previousSlot, slot, pages }: CapturedPages): Promise<() => void> {
    // A snapshot of the same slot has replaced a damaged one.
    if (slot === previousSlot) return () => undefined;
    const blocks: Buffer[] = [];
    let length = 0;
    const summaries = pages.map((page) => {
      const offset = length;
      const block = encodeBlockFrame(KIND.page, encodeAs(pageCodec, page.slots as AppliedSlot[]));
      blocks.push(block);
      length += block.length;
      return { ...page, offset };
    });
    const contents = encodeBlockFrame(
      KIND.contents,
      encodeAs(contentsCodec, { previousSlot, pages: summaries }),
    );
    const draft = await this.files.createDraft();
    try {
      await draft.append(Buffer.concat([contents, ...blocks]));
      await draft.commit(PREFIX + slot);
    } finally {
      await draft.discard();
    }
    return () => {
      this.snapshotSlot = slot;
      for (const [at, page] of pages.entries())
        page.slots = { fileSlot: slot, position: contents.length + (summaries[at]?.offset ?? 0) };
    };
  }

  /** Removes the files that are before the first page, or after the current snapshot. */
  async removeUnusedFiles(): Promise<void> {
    for (const { name, number } of await numberedFiles(this.files, PREFIX)) {
      const firstSlot = this.pages[0]?.firstSlot ?? Number.POSITIVE_INFINITY;
      if (number < firstSlot || number > this.snapshotSlot) await this.files.remove(name);
    }
  }

  /** Returns null if the file is damaged. The older commands cannot be read then, but the state is intact. */
  private async readContents(
    slot: Slot,
  ): Promise<(Decoded<typeof contentsCodec> & { start: number }) | null> {
    try {
      const { body, bytes } = await this.readBlock(slot, 0);
      return { ...decodeAs(contentsCodec, body, 'contents'), start: bytes.length };
    } catch (error) {
      if (error instanceof StoreError && error.kind === 'damaged') return null;
      throw error;
    }
  }

  private async readPage(fileSlot: Slot, position: number): Promise<readonly AppliedSlot[]> {
    return decodeAs(pageCodec, (await this.readBlock(fileSlot, position)).body, 'page');
  }

  private async readBlock(fileSlot: Slot, position: number): Promise<ReturnType<typeof decodeBlock>> {
    const file = await this.files.open(PREFIX + fileSlot);
    try {
      return decodeBlock(await readBlockAt(file, position, file.size), { damagedError: damaged });
    } finally {
      await file.close();
    }
  }

  private get totalBytes(): number {
    const last = this.pages.at(-1);
    return last === undefined ? 0 : last.bytesBefore + last.commandBytes;
  }

  /** The number of leading pages that meet a condition which no later page meets. */
  private countPages(isBefore: (page: Page) => boolean): number {
    let low = 0;
    let high = this.pages.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (isBefore(this.pages[middle] as Page)) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
