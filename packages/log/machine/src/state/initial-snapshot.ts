/**
 * The snapshot of index 0, which lets every start begin with a restore, also before the first regular snapshot. A program
 * that opens its log again may still have the state of the last time in its variables, and a replay on top of that would
 * apply every command twice.
 *
 * The file has the format of a snapshot, and only the version of its head is used. It is local: no peer gets it, and the log
 * is not truncated for it. A machine with storage of its own needs none, because it knows its index.
 */
import { messageOf, PAGE_BYTES_MAX } from '@kvd/protocol';
import { isDamage } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import { writeFile } from '../recovery/new-cluster.js';
import { iterateUntilAborted } from '../until-aborted.js';
import { inBlocks } from './machine-driver.js';
import { EMPTY_HEAD, Metadata } from './metadata.js';
import { captureMetadata, encodeSnapshot, readMetadata } from './snapshot-file.js';
import type { SnapshotLoader } from './snapshot-loader.js';
import { release } from './snapshot-writer.js';
import type { StateParts } from './state-parts.js';

const NAME = 'initial-snapshot';

export class InitialSnapshot {
  /** True until the machine's chunks have been read. Its next snapshot may reuse their source, such as a file. */
  isWriting = false;
  private isWanted = false;

  constructor(
    private readonly parts: StateParts,
    private readonly loader: Pick<SnapshotLoader, 'restore'>,
    /** Ends the wait for the machine's chunks. */
    private readonly abandoned: AbortSignal,
  ) {}

  /**
   * Called at a start without a regular snapshot. Restores the file, or else takes the machine to be in its initial state.
   * @throws MachineError, KvdError KVD_BAD_REQUEST
   */
  async restore(): Promise<void> {
    const { ports, driver } = this.parts;
    if ((await ports.files.list()).includes(NAME) && (await this.restoreFile())) return;
    driver.requireUnused();
    this.isWanted = true;
  }

  private async restoreFile(): Promise<boolean> {
    const { ports, driver, guard } = this.parts;
    const file = await ports.files.open(NAME);
    try {
      const { metadata, end } = await readMetadata(file);
      const { head } = metadata;
      driver.requireVersion(head.version);
      // The program may no longer read that format, and will not replay the commands of that version (replay-guard.ts).
      if (guard.base === 'damaged-snapshot' && head.version < driver.version) return false;
      await this.loader.restore(file, end, head);
      return true;
    } catch (error) {
      if (!isDamage(error)) throw error;
      ports.trace.event('warn', 'file-damaged', { reason: `the file ${NAME} is damaged: ${error.message}` });
      return false;
    } finally {
      await file.close();
    }
  }

  /** Called where a version has taken effect. The first one precedes all commands. A failure stops nothing. */
  capture(version: number): void {
    const { ports, driver, queue } = this.parts;
    const isDue = this.isWanted && driver.index === 0;
    this.isWanted = false;
    if (!isDue) return;
    const onFailure = (error: unknown): void =>
      ports.trace.event('error', 'snapshot-write-failed', { error: messageOf(error) });
    try {
      const chunks = driver.snapshot({ index: 0, version });
      const machineBlocks = iterateUntilAborted(
        inBlocks(chunks, PAGE_BYTES_MAX, this.chunkCheckOf(chunks)),
        this.abandoned,
      );
      this.isWriting = true;
      void queue.run(async () => {
        try {
          await this.write(version, machineBlocks);
        } catch (error) {
          onFailure(error);
          await release({ machineBlocks });
        }
        this.isWriting = false;
      });
    } catch (error) {
      onFailure(error);
    }
  }

  /**
   * A close is when this snapshot is needed, so unlike a regular one it is completed if that does not mean waiting for the
   * machine. A close ends only asynchronous chunks that were already being read.
   */
  private chunkCheckOf(chunks: SnapshotChunks): () => void {
    const { queue } = this.parts;
    let endsAtClose = false;
    return () => {
      this.abandoned.throwIfAborted();
      endsAtClose ||= Symbol.asyncIterator in chunks && !queue.isClosed;
      if (endsAtClose) queue.checkWanted();
    };
  }

  private async write(version: number, machineBlocks: AsyncIterable<Uint8Array>): Promise<void> {
    const metadata = captureMetadata(new Metadata({ ...EMPTY_HEAD, version }));
    await writeFile(this.parts.ports.files, NAME, encodeSnapshot(metadata, machineBlocks));
  }
}
