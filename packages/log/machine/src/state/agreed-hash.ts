/**
 * Remembers the last result of hash() on which a majority has agreed, and compares a replay with it.
 *
 * Rule: a machine that applies the same commands again must arrive at that hash, or the replica stops.
 * Why: if all replicas restart with changed rules, they agree with each other on a past that never was.
 * Persists: the file `agreed-hash`, after each comparison that has covered new commands. That is about once a second.
 */
import type { StateDigest } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import { type Decoded, record, str, uint } from '@kvd/protocol';
import { Contradiction } from '../outcomes/outcome-ledger.js';
import { ValueFile } from '../files/whole-files.js';
import type { MachineFiles } from '../ports.js';
import { WorkQueue } from '../waiting.js';

const FILE = 'agreed-hash';
const agreementCodec = record('agreement', {
  slot: uint('slot'),
  index: uint('index'),
  chain: str('hash chain', 16),
  contents: str('hash', 16),
});

export class AgreedHash {
  last: Decoded<typeof agreementCodec> = { slot: 0, index: 0, chain: '', contents: '' };
  readonly writes = new WorkQueue();
  private readonly file: ValueFile<AgreedHash['last']>;

  constructor(files: MachineFiles) {
    this.file = new ValueFile(files, { name: FILE, kind: 1, codec: agreementCodec });
  }

  /** Without an intact file, no replay is compared. */
  async recover(): Promise<void> {
    this.last = (await this.file.read()) ?? this.last;
  }

  /** If the disk fails, the file keeps an earlier agreement. */
  onAgreed(slot: Slot, index: number, { chain, contents }: StateDigest): void {
    if (contents === null || index === this.last.index) return;
    const agreement = { slot, index, chain, contents };
    this.last = agreement;
    void this.writes.run(async () => (agreement === this.last ? this.file.write(agreement) : undefined));
  }

  /** Returns the error for a digest after `last.slot` that contradicts the agreement. Another hash chain means other commands. */
  contradictionOf({ chain, contents }: StateDigest): Contradiction | null {
    const { index } = this.last;
    if (chain !== this.last.chain || contents === null || contents === this.last.contents) return null;
    return new Contradiction(
      `the commands through index ${index} have led to another hash() than the one on which the replicas agreed then. Either apply() or a migration has changed, or is not deterministic. Keep the old rules for the commands of the current version, and give the new rules a new version. If only hash() has changed, or you accept the new state, delete the file kvd-log/snapshots/${FILE} at every replica`,
      { index },
    );
  }
}
