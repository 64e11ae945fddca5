/** The files of a journal, which keeps blocks until a snapshot makes them unnecessary. They are not synced, so any may be lost. */
import { type Block, type BlockContent, BlockReader, damaged, encodeBlocks } from '@kvd/storage';
import type { MachineFiles, UnsyncedFile } from '../ports.js';
import { chunksIn, numberedFiles } from './whole-files.js';

const FORMAT = {
  magic: Buffer.alloc(0),
  wrongFormatError: () => damaged('not a file of a journal'),
  damagedError: damaged,
};

export class JournalFiles {
  /** Each process and each snapshot begins a new file. */
  private fileNumber = 1;
  private current: UnsyncedFile | null = null;

  constructor(
    private readonly files: MachineFiles,
    private readonly prefix: string,
  ) {}

  /** Reads what earlier processes have written, the oldest first. */
  async recover(onBlock: (block: Block) => void): Promise<void> {
    for (const { name, number } of await numberedFiles(this.files, this.prefix)) {
      this.fileNumber = number + 1;
      const reader = new BlockReader(FORMAT);
      try {
        for await (const chunk of chunksIn(this.files, name))
          for (const block of reader.push(chunk)) onBlock(block);
      } catch {
        // A power failure may have left anything at the end of a file.
      }
    }
  }

  /** Takes one system call. */
  appendAll(blocks: readonly BlockContent[]): void {
    this.current ??= this.files.openUnsynced(this.prefix + this.fileNumber);
    this.current.append(encodeBlocks(blocks));
  }

  sync(): void {
    this.current?.sync();
  }

  /** Ends the current file. Returns the argument for removeBefore(). */
  rotate(): number {
    this.current?.close();
    this.current = null;
    this.fileNumber += 1;
    return this.fileNumber;
  }

  async removeBefore(fileNumber: number): Promise<void> {
    for (const { name, number } of await numberedFiles(this.files, this.prefix))
      if (number < fileNumber) await this.files.remove(name);
  }
}
