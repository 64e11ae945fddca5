/**
 * The simulator's invariant checker for the bounds of stale reads (safety rule S13 of PROTOCOL.md). It observes calls
 * at the clients, and trusts neither the bounds in a request nor any replica's clock:
 *
 * - A client never reads an older revision than it has written or read, whichever replica responds.
 * - A read with `maxStalenessMs` sees every write that was acknowledged more than that long before the read began.
 */
import type { Response, Revision } from '@kvd/store-protocol';
import { safety } from './violation.js';

/** A client learned that a write was applied. */
export interface Acknowledgment {
  readonly client: number;
  readonly revision: Revision;
  /** When the client made the call, and when it received the response. */
  readonly beganMs: number;
  readonly atMs: number;
}

export interface CompletedStaleRead {
  readonly client: number;
  readonly maxStalenessMs: number | null;
  readonly beganMs: number;
  readonly endedMs: number;
  /** False if the read failed or timed out. */
  readonly isServed: boolean;
}

export class StaleReadChecker {
  /** Both lists are in the order of completion. Scenarios use them to check availability. */
  readonly acknowledgments: Acknowledgment[] = [];
  readonly reads: CompletedStaleRead[] = [];
  /** The highest revision that each client has written or read. */
  private readonly seenByClient = new Map<number, Revision>();

  constructor(
    private readonly nowMs: () => number,
    /** The rate of the slowest replica's clock, where 1 is accurate. A slow clock stretches a bound in proportion. */
    private readonly slowestClockRate: number,
  ) {}

  /** Called when any call of a client succeeds. */
  onResponse(client: number, beganMs: number, response: Response): void {
    const body = response.type === 'result' ? response.result : response;
    if (!('revision' in body)) return;
    const { revision } = body;
    this.seenByClient.set(client, Math.max(this.seenBy(client), revision));
    if (response.type === 'result')
      this.acknowledgments.push({ client, revision, beganMs, atMs: this.nowMs() });
  }

  private seenBy(client: number): Revision {
    return this.seenByClient.get(client) ?? 0;
  }

  /** Called when a stale read of the current revision begins. Returns a function that checks its response, if any. */
  begin(client: number, maxStalenessMs: number | null): (response: Response | null) => void {
    const beganMs = this.nowMs();
    const seen = this.seenBy(client);
    return (response) => {
      const revision = response !== null && 'revision' in response ? response.revision : null;
      this.reads.push({
        client,
        maxStalenessMs,
        beganMs,
        endedMs: this.nowMs(),
        isServed: revision !== null,
      });
      if (revision === null) return;
      if (revision < seen)
        throw safety('S13', `client ${client} read revision ${revision} after it had seen revision ${seen}`);
      if (maxStalenessMs === null) return;
      const dueMs = beganMs - maxStalenessMs / this.slowestClockRate;
      const missed = this.acknowledgments.find((write) => write.atMs < dueMs && write.revision > revision);
      if (missed !== undefined)
        throw safety(
          'S13',
          `client ${client} read revision ${revision} with a bound of ${maxStalenessMs} ms, but revision ` +
            `${missed.revision} was acknowledged ${(beganMs - missed.atMs).toFixed(0)} ms before the read began`,
        );
    };
  }
}
