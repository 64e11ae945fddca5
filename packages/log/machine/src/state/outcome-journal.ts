/**
 * Keeps the outcomes of commands with an id until a snapshot has them, for a machine with storage of its own. After a
 * restart, such a machine does not apply its commands again, so their outcomes cannot be recomputed.
 *
 * The files are not synced. That a command is applied once never depends on them, because that follows from the log. An
 * outcome that is missing here is requested from the peers (outcome-finder.ts).
 */
import { bin, decodeAs, encodeAs, record, uint } from '@kvd/protocol';
import { BlockReader, damaged, encodeBlockFrame } from '@kvd/storage';
import { OUTCOME_BYTES_MAX } from '../outcome.js';
import type { MachineFiles } from '../ports.js';
import { numberedFiles } from './numbered-files.js';

const PREFIX = 'outcomes-';
const READ_BYTES = 1024 * 1024;
const FORMAT = {
  magic: Buffer.alloc(0),
  wrongFormatError: () => damaged('not a file of outcomes'),
  damagedError: damaged,
};
const recordCodec = record('outcome', { index: uint('index'), outcome: bin('outcome', OUTCOME_BYTES_MAX) });

export class OutcomeJournal {
  /** What earlier processes have written, by index. */
  readonly recovered = new Map<number, Uint8Array>();
  /** Each process and each snapshot begins a new file. */
  private fileNumber = 1;

  constructor(private readonly files: MachineFiles) {}

  async recover(): Promise<void> {
    for (const { name, number } of await numberedFiles(this.files, PREFIX)) {
      this.fileNumber = number + 1;
      // A power failure may have left anything at the end of a file.
      await this.read(name).catch(() => undefined);
    }
  }

  append(index: number, outcome: Uint8Array): void {
    this.files.appendUnsynced(
      PREFIX + this.fileNumber,
      encodeBlockFrame(1, encodeAs(recordCodec, { index, outcome })),
    );
  }

  /** Called when a snapshot is captured. Returns the argument for removeBefore(), for when it is on disk. */
  rotate(): number {
    this.fileNumber += 1;
    return this.fileNumber;
  }

  async removeBefore(fileNumber: number): Promise<void> {
    for (const { name, number } of await numberedFiles(this.files, PREFIX))
      if (number < fileNumber) await this.files.remove(name);
  }

  /** Discards the outcomes of a state that has diverged. */
  clear(): Promise<void> {
    this.recovered.clear();
    return this.removeBefore(this.rotate());
  }

  private async read(name: string): Promise<void> {
    const file = await this.files.open(name);
    const reader = new BlockReader(FORMAT);
    try {
      for (let position = 0; position < file.size; position += READ_BYTES)
        for (const { body } of reader.push(
          await file.read(position, Math.min(READ_BYTES, file.size - position)),
        )) {
          const { index, outcome } = decodeAs(recordCodec, body, 'outcome');
          this.recovered.set(index, outcome);
        }
    } finally {
      await file.close();
    }
  }
}
