/**
 * Remembers the last result of hash() on which a majority has agreed, and compares a replay with it.
 *
 * Rule: a machine that applies the same commands again must arrive at that hash, or the replica stops.
 * Why: if all replicas restart with changed rules, they agree with each other on a past that never was.
 * Persists: the file `agreed-hash`, after each comparison that has covered new commands. That is about once a second.
 */
import type { StateDigest } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import { type Decoded, decodeAs, encodeAs, record, str, uint } from '@kvd/protocol';
import { damaged, decodeBlock, encodeBlockFrame, isDamage } from '@kvd/storage';
import { Contradiction } from '../outcomes/outcome-ledger.js';
import { withFile, writeFile } from '../files/whole-files.js';
import type { MachineFiles } from '../ports.js';

const FILE = 'agreed-hash';
const BLOCK_KIND = 1;
const agreementCodec = record('agreement', {
  slot: uint('slot'),
  index: uint('index'),
  chain: str('hash chain', 16),
  contents: str('hash', 16),
});

export class AgreedHash {
  last: Decoded<typeof agreementCodec> = { slot: 0, index: 0, chain: '', contents: '' };
  /** Resolves when nothing is being written. */
  idle = Promise.resolve();

  constructor(private readonly files: MachineFiles) {}

  /** Without an intact file, no replay is compared. */
  async recover(): Promise<void> {
    try {
      const bytes = await withFile(this.files, FILE, (file) => file.read(0, file.size));
      this.last = decodeAs(agreementCodec, decodeBlock(bytes, { damagedError: damaged }).body, 'agreement');
    } catch (error) {
      if (!isDamage(error)) throw error;
    }
  }

  /** If the disk fails, the file keeps an earlier agreement. */
  onAgreed(slot: Slot, index: number, { chain, contents }: StateDigest): void {
    if (contents === null || index === this.last.index) return;
    const agreement = { slot, index, chain, contents };
    this.last = agreement;
    const write = async (): Promise<void> => {
      if (agreement === this.last)
        await writeFile(this.files, FILE, [
          encodeBlockFrame(BLOCK_KIND, encodeAs(agreementCodec, agreement)),
        ]);
    };
    this.idle = this.idle.then(write).catch(() => undefined);
  }

  /** Returns the error for a digest after `last.slot` that contradicts the agreement. Another hash chain means other commands. */
  contradictionOf({ chain, contents }: StateDigest): Contradiction | null {
    const { index } = this.last;
    if (chain !== this.last.chain || contents === null || contents === this.last.contents) return null;
    return new Contradiction(
      `the commands through index ${index} have led to another hash() than the one on which the replicas agreed then. Either the rules of apply() have changed, or it is not deterministic. Keep the old rules for the commands of the current version, and give the new rules a new version. If only hash() has changed, or you accept the new state, delete the file kvd-log/snapshots/${FILE} at every replica`,
      { index },
    );
  }
}
