/** Keeps the latest snapshot in a file, and streams it to and from peers. Each chunk of a transfer is one block. */
import { type Done, type SnapshotInstaller, type SnapshotReader, SnapshotRefusedError } from '@kvd/log-core';
import { asBuffer, damaged } from '@kvd/storage';
import type { DraftFile, MachineFiles, ReadableFile } from '../ports.js';
import type { Head } from './metadata.js';
import { numberedFiles } from './numbered-files.js';
import { headIn, readBlocks, SnapshotVerifier } from './snapshot-file.js';

export const PREFIX = 'snapshot-';

/** Passes the result of asynchronous work to the log. */
export type Complete = <T>(work: Promise<T>, done: Done<T>) => void;

export class SnapshotStore {
  /** The highest number that a file was given. A failed commit may have used it too. */
  private lastNumber = 0;

  constructor(
    private readonly files: MachineFiles,
    private readonly complete: Complete,
  ) {}

  /** The name of the latest snapshot, or null if none was ever stored. */
  async findLatest(): Promise<string | null> {
    const latest = (await numberedFiles(this.files, PREFIX)).at(-1);
    this.lastNumber = Math.max(this.lastNumber, latest?.number ?? 0);
    return latest?.name ?? null;
  }

  /** `checkWanted` throws if a later snapshot may have been committed meanwhile. */
  async write(
    blocks: AsyncIterable<Uint8Array>,
    checkWanted: () => void,
  ): Promise<{ readonly name: string; readonly bytes: number }> {
    const draft = await this.files.createDraft();
    let bytes = 0;
    try {
      for await (const block of blocks) {
        await draft.append(block);
        bytes += block.length;
      }
      checkWanted();
      return { name: await this.commit(draft), bytes };
    } finally {
      await draft.discard();
    }
  }

  /** Makes the draft the latest snapshot, and returns its name. */
  async commit(draft: DraftFile): Promise<string> {
    this.lastNumber += 1;
    const name = PREFIX + this.lastNumber;
    await draft.commit(name);
    return name;
  }

  async removeOlder(): Promise<void> {
    for (const { name } of (await numberedFiles(this.files, PREFIX)).slice(0, -1))
      await this.files.remove(name);
  }

  /** `onFailure` throws what the log is told of a failed read. */
  createReader(
    file: ReadableFile,
    { slot, configurations }: Head,
    onFailure: (error: unknown) => never,
  ): SnapshotReader {
    const blocks = readBlocks(file);
    return {
      slot,
      configurations,
      next: (_bytesMax, done) =>
        this.complete(
          blocks.next().then((next) => (next.done === true ? null : next.value.bytes), onFailure),
          done,
        ),
      // This waits for a read that is in progress.
      close: () => void blocks.return(undefined).then(() => file.close()),
    };
  }

  /** `install` receives a complete, verified draft. */
  createInstaller(
    mayInstall: (head: Head) => boolean,
    install: (draft: DraftFile, onStored: () => void) => Promise<void>,
  ): SnapshotInstaller {
    const verifier = new SnapshotVerifier();
    let draft: DraftFile | undefined;
    let lastStep = Promise.resolve();
    const write = async (block: Uint8Array): Promise<void> => {
      const head = headIn(verifier.verify(asBuffer(block)));
      if (head !== null && !mayInstall(head))
        throw new SnapshotRefusedError(`the snapshot may be followed by commands of version ${head.version}`);
      draft ??= await this.files.createDraft();
      await draft.append(block);
    };
    const finish = async (onStored: () => void): Promise<void> => {
      if (draft === undefined || !verifier.isComplete) throw damaged('the snapshot is incomplete');
      await install(draft, onStored);
    };
    const run = (step: Promise<void>, done: Done<void>): void => {
      lastStep = step.catch(() => undefined);
      this.complete(step, done);
    };
    return {
      write: (block, done) => run(write(block), done),
      finish: (_slot, done, onStored = () => undefined) => run(finish(onStored), done),
      abort: () => void lastStep.then(() => draft?.discard()),
    };
  }
}
