/**
 * The simulator's check that kvd detects a data directory that was restored from an older copy. Such a replica has
 * forgotten promises and votes, so it must give up its incarnation, the identity under which it voted (safety rule S5
 * of PROTOCOL.md).
 *
 * A replica numbers its log writes. Every frame carries its sender's latest write number, so peers can notice when it
 * decreases. Detection is required only if a process that is still running has seen a later write than the copy
 * contains.
 */
import type { Identity, Incarnation, WriteNumber } from '@kvd/paxos';
import type { PeerCodec } from '@kvd/log-core';
import { safety } from './violation.js';

/** A machine, and the process that runs on it. */
export interface ReceivingProcess {
  /** The machine's number. */
  readonly number: number;
  readonly processNumber: number;
}

interface RolledBack {
  readonly identity: Identity;
  /** The last write in the copy, and the last write that a peer had seen. */
  readonly writeNumber: WriteNumber;
  readonly seenWriteNumber: WriteNumber;
}

export class RollbackChecker {
  /** The highest write number of each incarnation that has reached each process. */
  private readonly seenWriteNumbers = new Map<string, WriteNumber>();
  private readonly restored = new Set<Incarnation>();
  private readonly detectable: RolledBack[] = [];

  /** If `isEnabled` is false, nothing is recorded, because the run restores no directory. */
  constructor(
    private readonly isEnabled: boolean,
    private readonly codec: PeerCodec,
  ) {}

  onFrame(receiver: ReceivingProcess, sender: Identity, bytes: Uint8Array): void {
    if (!this.isEnabled) return;
    const name = seenWriteNumberKey(receiver, sender);
    this.codec.decodeFrame(bytes, ({ writeNumber }) =>
      this.seenWriteNumbers.set(name, Math.max(writeNumber, this.seenWriteNumbers.get(name) ?? 0)),
    );
  }

  onRestored({ incarnation }: Identity): void {
    this.restored.add(incarnation);
  }

  /** Called when a process has started. `running` lists all running processes. */
  onOpened(identity: Identity, writeNumber: WriteNumber, running: readonly ReceivingProcess[]): void {
    if (!this.restored.delete(identity.incarnation)) return;
    const seenWriteNumber = Math.max(
      0,
      ...running.map((receiver) => this.seenWriteNumbers.get(seenWriteNumberKey(receiver, identity)) ?? 0),
    );
    if (seenWriteNumber > writeNumber) this.detectable.push({ identity, writeNumber, seenWriteNumber });
  }

  /** True if a running process had seen a write that a restored copy lacks. */
  get wasDetectable(): boolean {
    return this.detectable.length > 0;
  }

  /**
   * Checks that no replica whose rollback was detectable still has its old incarnation.
   * @param identities the identity of each machine at the end of the run
   * @throws Violation
   */
  checkAtEnd(identities: readonly (Identity | null)[]): void {
    for (const { identity, writeNumber, seenWriteNumber } of this.detectable) {
      if (!identities.some((other) => other?.incarnation === identity.incarnation)) continue;
      throw safety(
        'S5',
        `replica ${identity.replicaId} started with its directory as of write ${writeNumber} and keeps its identity, but a peer had seen write ${seenWriteNumber}`,
      );
    }
  }
}

function seenWriteNumberKey({ number, processNumber }: ReceivingProcess, { incarnation }: Identity): string {
  return `${number} ${processNumber} ${incarnation}`;
}
