/**
 * The invariant checker for rollback detection, when a data directory is restored from an older copy (S5). If a running
 * process has seen a later write than the copy contains, the replica must not continue under its old identity.
 */
import type { Identity, Incarnation, MarkerNumber } from '@kvd/paxos';
import { decodePeerFrame } from '@kvd/replica';
import { safety } from './violation.js';

/** A machine, and the process that runs on it. */
export interface ReceivingProcess {
  readonly number: number;
  readonly life: number;
}

interface RolledBack {
  readonly identity: Identity;
  /** The last write in the copy, and the last write that a peer had seen. */
  readonly marker: MarkerNumber;
  readonly heard: MarkerNumber;
}

export class RollbackChecker {
  /** The highest marker of each incarnation that has reached each process. */
  private readonly heard = new Map<string, MarkerNumber>();
  private readonly restored = new Set<Incarnation>();
  private readonly noticeable: RolledBack[] = [];

  /** If `wanted` is false, nothing is recorded, because the run restores no directory. */
  constructor(private readonly wanted: boolean) {}

  onFrame(listener: ReceivingProcess, sender: Identity, bytes: Uint8Array): void {
    if (!this.wanted) return;
    const name = nameOf(listener, sender);
    decodePeerFrame(bytes, ({ marker }) => this.heard.set(name, Math.max(marker, this.heard.get(name) ?? 0)));
  }

  onPutBack({ incarnation }: Identity): void {
    this.restored.add(incarnation);
  }

  /** Called when a process has started. `running` lists all running processes. */
  onOpened(identity: Identity, marker: MarkerNumber, running: readonly ReceivingProcess[]): void {
    if (!this.restored.delete(identity.incarnation)) return;
    const heard = Math.max(0, ...running.map((listener) => this.heard.get(nameOf(listener, identity)) ?? 0));
    if (heard > marker) this.noticeable.push({ identity, marker, heard });
  }

  /** True if a running process had seen a write that a restored copy lacks. */
  get wasNoticeable(): boolean {
    return this.noticeable.length > 0;
  }

  /**
   * Performs the check at the end of the run.
   * @throws Violation
   */
  judge(identities: readonly (Identity | null)[]): void {
    for (const { identity, marker, heard } of this.noticeable) {
      if (!identities.some((other) => other?.incarnation === identity.incarnation)) continue;
      throw safety(
        'S5',
        `replica ${identity.replicaId} started with its directory as of write ${marker} and keeps its identity, but a peer had seen write ${heard}`,
      );
    }
  }
}

function nameOf({ number, life }: ReceivingProcess, { incarnation }: Identity): string {
  return `${number} ${life} ${incarnation}`;
}
