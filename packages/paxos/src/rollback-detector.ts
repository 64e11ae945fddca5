/**
 * Detects a data directory that was rolled back to an older copy (S5). Every message carries its sender's marker, the
 * number of its last durable write. If the marker is lower than one seen before from the same incarnation, either the
 * disk has lost promises or the message was delayed.
 */
import type { Message } from './messages.js';
import type { Incarnation, MarkerNumber } from './types.js';

/** Messages that assert something about their sender's disk. They are meaningless if its directory was rolled back. */
const ASSERTIONS: ReadonlySet<Message['type']> = new Set([
  // If its ballot was used before, the prepare would break S2.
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
   * The sender must be notified. If its message was only delayed, its marker is higher by now, and it ignores the
   * notification.
   *
   * `message` is null for a periodic progress report. A report is not a vote, but some replicas, such as a witness,
   * receive nothing else from a voter. The others will soon bring a rolled-back voter up to date; then its marker is as
   * high as before, and the rollback can no longer be detected.
   */
  higherThan(incarnation: Incarnation, marker: MarkerNumber, message: Message | null): MarkerNumber | null {
    const highestSeen = this.highestMarkers.get(incarnation) ?? 0;
    if (marker < highestSeen) return message === null || ASSERTIONS.has(message.type) ? highestSeen : null;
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
