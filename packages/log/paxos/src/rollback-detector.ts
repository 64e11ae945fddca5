/**
 * Detects a data directory that was rolled back to an older copy (safety rule S5 in PROTOCOL.md). Every message carries
 * its sender's write number, the number of its last durable write. If the write number is lower than one seen before
 * from the same incarnation (the random id of a data directory, which a copy shares), either the disk has lost promises
 * or the message was delayed.
 */
import type { Message } from './messages.js';
import type { Incarnation, WriteNumber } from './types.js';

/** Messages that assert something about their sender's disk. They are meaningless if its directory was rolled back. */
const ASSERTIONS: ReadonlySet<Message['type']> = new Set([
  // If its ballot was used before, the prepare would break S2: no ballot may be used twice.
  'prepare',
  'probe-answer',
  'promise',
  'accepted',
  'heartbeat-answer',
  'eager-answer',
]);

/** Write numbers are remembered for this many incarnations, the most recently seen ones. */
const INCARNATIONS_MAX = 64;

export class RollbackDetector {
  private readonly highestWriteNumbers = new Map<Incarnation, WriteNumber>();

  /**
   * Records a write number. If the message must be ignored, returns the higher write number that was seen before;
   * otherwise null.
   *
   * If a write number is returned, the caller must notify the sender. A sender whose message was only delayed has a
   * higher write number by now, and ignores the notification.
   *
   * `message` is null for a periodic progress report. A report is checked although it is not a vote, because some
   * replicas, such as a witness (a voter without data), receive nothing else from a voter. Waiting for a vote could be
   * too late: a rolled-back voter soon catches up, its write number is then as high as before, and the rollback can no
   * longer be detected.
   */
  higherThan(
    incarnation: Incarnation,
    writeNumber: WriteNumber,
    message: Message | null,
  ): WriteNumber | null {
    const highestSeen = this.highestWriteNumbers.get(incarnation) ?? 0;
    if (writeNumber < highestSeen)
      return message === null || ASSERTIONS.has(message.type) ? highestSeen : null;
    // Reinserting keeps the map ordered from least to most recently seen.
    this.highestWriteNumbers.delete(incarnation);
    this.highestWriteNumbers.set(incarnation, writeNumber);
    if (this.highestWriteNumbers.size > INCARNATIONS_MAX) this.forgetOldest();
    return null;
  }

  private forgetOldest(): void {
    for (const oldest of this.highestWriteNumbers.keys()) {
      this.highestWriteNumbers.delete(oldest);
      return;
    }
  }
}
