/**
 * Detects a data directory that was rolled back to an older copy (safety rule S5 in PROTOCOL.md). Every message carries
 * its sender's marker, the number of its last durable write. If the marker is lower than one seen before from the same
 * incarnation (the random id of a data directory, which a copy shares), either the disk has lost promises or the
 * message was delayed.
 */
import type { Message } from './messages.js';
import type { Incarnation, MarkerNumber } from './types.js';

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

/** Markers are remembered for this many incarnations, the most recently seen ones. */
const INCARNATIONS_MAX = 64;

export class RollbackDetector {
  private readonly highestMarkers = new Map<Incarnation, MarkerNumber>();

  /**
   * Records a marker. If the message must be ignored, returns the higher marker that was seen before; otherwise null.
   *
   * If a marker is returned, the caller must notify the sender. A sender whose message was only delayed has a higher
   * marker by now, and ignores the notification.
   *
   * `message` is null for a periodic progress report. A report is checked although it is not a vote, because some
   * replicas, such as a witness (a voter without data), receive nothing else from a voter. Waiting for a vote could be
   * too late: a rolled-back voter soon catches up, its marker is then as high as before, and the rollback can no longer
   * be detected.
   */
  higherThan(incarnation: Incarnation, marker: MarkerNumber, message: Message | null): MarkerNumber | null {
    const highestSeen = this.highestMarkers.get(incarnation) ?? 0;
    if (marker < highestSeen) return message === null || ASSERTIONS.has(message.type) ? highestSeen : null;
    // Reinserting keeps the map ordered from least to most recently seen.
    this.highestMarkers.delete(incarnation);
    this.highestMarkers.set(incarnation, marker);
    if (this.highestMarkers.size > INCARNATIONS_MAX) this.forgetOldest();
    return null;
  }

  private forgetOldest(): void {
    for (const oldest of this.highestMarkers.keys()) {
      this.highestMarkers.delete(oldest);
      return;
    }
  }
}
