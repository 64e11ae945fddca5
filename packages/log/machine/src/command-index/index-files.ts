/**
 * The files of the command index (command-index.ts), which are made of checksummed blocks:
 *
 *     commands-SLOT           contents | page | page | …     the pages after the previous file, through that slot
 *     mirror-commands-SLOT    the same bytes. A replica may have no peer with these pages, so each is stored twice, in different folders
 *     command-files           a summary of each file, so that a start need not read them all. It may be missing or behind
 */
import type { Slot } from '@kvd/paxos';
import { type Decoded, decodeAs, encodeAs, list, record, uint } from '@kvd/protocol';
import { type Block, damaged, decodeBlock, encodeBlockFrame, isDamage, isUnreadable } from '@kvd/storage';
import type { MachineFiles } from '../ports.js';
import { type AppliedSlot, pageCodec } from './index-records.js';
import { UNLIMITED } from '../outcomes/outcome-runs.js';
import {
  damageOf,
  nullIfDamaged,
  numberedFiles,
  readBlockAt,
  readBlockIn,
  ValueFile,
  writeFile,
} from '../files/whole-files.js';

const PREFIX = 'commands-';
const MIRROR_PREFIX = 'mirror-commands-';
const SUMMARIES = 'command-files';
const KIND = { contents: 1, page: 2, summaries: 3 } as const;

const extent = {
  firstSlot: uint('slot'),
  firstIndex: uint('index'),
  lastIndex: uint('index'),
  commandBytes: uint('bytes'),
};
const contentsCodec = record('contents', {
  previousSlot: uint('slot'),
  /** `offset` is where a page's block is, counted from the end of the table of contents. */
  pages: list('pages', UNLIMITED, record('page', { ...extent, offset: uint('offset') })),
});
const summaryCodec = record('file', { slot: uint('slot'), previousSlot: uint('slot'), ...extent });
const summariesCodec = list('files', UNLIMITED, summaryCodec);

/** The commands of a page or a file. */
export type Extent = Decoded<typeof extent>;
/** `firstIndex` is 0 if the file has no commands. */
export type FileSummary = Decoded<typeof summaryCodec>;

/** A page without slots is never stored. */
export interface Page {
  readonly slots: readonly AppliedSlot[];
  readonly commandBytes: number;
}

export function extentOf({ slots, commandBytes }: Page): Extent {
  const { slot: firstSlot, firstIndex } = slots[0] as AppliedSlot;
  return { firstSlot, firstIndex, lastIndex: (slots.at(-1) as AppliedSlot).lastIndex, commandBytes };
}

export interface StoredPage extends Extent {
  readonly position: number;
}

export interface FileContents {
  readonly summary: FileSummary;
  readonly pages: readonly StoredPage[];
}

export class IndexFiles {
  readonly summaries: ValueFile<readonly FileSummary[]>;

  /** `onRepaired` is called when one copy of a file has been restored from the other. */
  constructor(
    private readonly files: MachineFiles,
    private readonly onRepaired: (reason: string) => void = () => undefined,
  ) {
    this.summaries = new ValueFile(files, { name: SUMMARIES, kind: KIND.summaries, codec: summariesCodec });
  }

  /** The slots that have a file. */
  async list(): Promise<Slot[]> {
    return [...new Set((await this.listCopies()).map(({ number }) => number))];
  }

  async write(slot: Slot, previousSlot: Slot, pages: readonly Page[]): Promise<FileContents> {
    const blocks = pages.map(({ slots }) => encodeBlockFrame(KIND.page, encodeAs(pageCodec, slots)));
    let length = 0;
    const offsets = pages.map((page, at) => {
      const offset = length;
      length += (blocks[at] as Buffer).length;
      return { ...extentOf(page), offset };
    });
    const contents = encodeBlockFrame(
      KIND.contents,
      encodeAs(contentsCodec, { previousSlot, pages: offsets }),
    );
    const bytes = Buffer.concat([contents, ...blocks]);
    for (const name of namesOf(slot)) await writeFile(this.files, name, [bytes]);
    return contentsIn(slot, decodeBlock(contents, { damagedError: damaged }));
  }

  /** Replaces a file by one with the same slots. The mirror goes first, so that no crash leaves two different copies. */
  async rewrite({ slot, previousSlot }: FileSummary, pages: readonly Page[]): Promise<FileContents> {
    await this.files.remove(MIRROR_PREFIX + slot);
    return this.write(slot, previousSlot, pages);
  }

  /** @throws StoreError damaged, if both copies are */
  async readContents(slot: Slot): Promise<FileContents> {
    return contentsIn(slot, await this.readEither(slot, 0));
  }

  /** @throws StoreError damaged, if both copies are */
  async readPage(slot: Slot, { position, firstSlot }: StoredPage): Promise<readonly AppliedSlot[]> {
    const slots = decodeAs(pageCodec, (await this.readEither(slot, position)).body, 'page');
    if (slots[0]?.slot !== firstSlot) throw damaged('a page is misplaced');
    return slots;
  }

  /** Makes both copies of a file intact. @throws StoreError damaged, if a block is damaged in both */
  async scrub(slot: Slot): Promise<void> {
    const copies = await Promise.all(namesOf(slot).map((name) => this.readFile(name).catch(nullIfDamaged)));
    const first = copies[0] ?? Buffer.of();
    const file = {
      size: first.length,
      read: async (at: number, length: number) => first.subarray(at, at + length),
    };
    // A file with one unreadable sector still has its other blocks.
    const blocks = await blocksOf(slot, (at) => readBlockAt(file, at).catch(() => this.readEither(slot, at)));
    const intact = Buffer.concat(blocks.map(({ bytes }) => bytes));
    for (const [at, name] of namesOf(slot).entries()) {
      if (copies[at]?.equals(intact) === true) continue;
      await writeFile(this.files, name, [intact]);
      // Release 0.8.0 writes no mirror.
      if (at === 0 || copies[at] !== null)
        this.onRepaired(`the file ${name} was damaged; it was restored from its other copy`);
    }
  }

  /** Reads every block of every copy, and describes the copies that are damaged. */
  async verify(): Promise<readonly string[]> {
    const damage: (string | null)[] = [];
    for (const { name, number: slot } of await this.listCopies()) {
      const reading = blocksOf(slot, (at) => readBlockIn(this.files, name, at));
      damage.push(await damageOf(name, reading));
    }
    return damage.filter((each) => each !== null);
  }

  removeSummaries(): Promise<void> {
    return this.files.remove(SUMMARIES);
  }

  async removeExcept(isNeeded: (slot: Slot) => boolean): Promise<void> {
    for (const { name, number } of await this.listCopies())
      if (!isNeeded(number)) await this.files.remove(name);
  }

  private async listCopies(): Promise<readonly { readonly name: string; readonly number: Slot }[]> {
    return [
      ...(await numberedFiles(this.files, PREFIX)),
      ...(await numberedFiles(this.files, MIRROR_PREFIX)),
    ];
  }

  private async readEither(slot: Slot, position: number): Promise<Block> {
    try {
      return await readBlockIn(this.files, PREFIX + slot, position);
    } catch (error) {
      if (!isDamage(error)) throw error;
      // A copy that cannot be read now may be intact, which is worth more than the damage of the other.
      return readBlockIn(this.files, MIRROR_PREFIX + slot, position).catch((later: unknown) => {
        throw isUnreadable(error) ? error : later;
      });
    }
  }

  /** Reads past the page cache. */
  private async readFile(name: string): Promise<Buffer> {
    await using file = await this.files.open(name, 'disk');
    return await file.read(0, file.size);
  }
}

export const isMirrorFile = (name: string): boolean => name.startsWith(MIRROR_PREFIX);

const namesOf = (slot: Slot): readonly string[] => [PREFIX + slot, MIRROR_PREFIX + slot];

async function blocksOf(slot: Slot, blockAt: (position: number) => Promise<Block>): Promise<Block[]> {
  const contents = await blockAt(0);
  const blocks = [contents];
  for (const { position } of contentsIn(slot, contents).pages) blocks.push(await blockAt(position));
  return blocks;
}

function contentsIn(slot: Slot, { body, bytes }: Block): FileContents {
  const { previousSlot, pages } = decodeAs(contentsCodec, body, 'contents');
  const summary = {
    slot,
    previousSlot,
    firstSlot: pages[0]?.firstSlot ?? slot,
    firstIndex: pages[0]?.firstIndex ?? 0,
    lastIndex: pages.at(-1)?.lastIndex ?? 0,
    commandBytes: pages.reduce((sum, { commandBytes }) => sum + commandBytes, 0),
  };
  return {
    summary,
    pages: pages.map(({ offset, ...page }) => ({ ...page, position: bytes.length + offset })),
  };
}
