/**
 * Decides whether a stale read may be served from this replica's state, given its bounds (safety rule S13 of
 * PROTOCOL.md).
 *
 * Rule: a read is served locally only if the state has reached its `minRevision`, and is known to be fresher than its
 *   `maxStalenessMs`. Otherwise it becomes a linearizable read, which satisfies every bound.
 *
 * A client that has just written through the leader is often slightly ahead of its nearest replica. So a read waits for
 * its revision here for up to an election timeout, which is cheaper than a request to another site.
 */
import type { ReadBounds, Revision } from '@kvd/store-protocol';
import type { LogState } from '@kvd/log-core';
import type { KvRequest } from '../requests/kv-request.js';

/** The replica asks to be notified of chosen slots for this many election timeouts after a read with a `minRevision`. */
const NOTICE_ELECTIONS = 25;

interface WaitingRead {
  readonly pending: KvRequest;
  readonly bounds: ReadBounds;
  readonly untilTick: number;
}

export interface StaleReadGateDependencies {
  readonly revision: () => Revision;
  readonly freshness: Pick<LogState, 'isFreshWithin'>;
  readonly electionTicks: number;
  readonly readLocally: (pending: KvRequest) => void;
  readonly readLinearizably: (pending: KvRequest) => void;
}

export class StaleReadGate {
  private waiting: WaitingRead[] = [];
  private ticks = 0;
  private noticesUntilTick = 0;

  constructor(private readonly deps: StaleReadGateDependencies) {}

  /** True if the leader should announce chosen slots at once, so that reads do not wait for its next heartbeat. */
  get wantsChosenNotice(): boolean {
    return this.ticks < this.noticesUntilTick;
  }

  admit(pending: KvRequest, bounds: ReadBounds): void {
    const { electionTicks } = this.deps;
    if (bounds.minRevision > 0) this.noticesUntilTick = this.ticks + NOTICE_ELECTIONS * electionTicks;
    this.decide({ pending, bounds, untilTick: this.ticks + electionTicks });
  }

  tick(): void {
    this.ticks += 1;
  }

  /** Called whenever the service resumes its work, since slots may have been applied or time may have passed. */
  pump(): void {
    if (this.waiting.length === 0) return;
    const { waiting } = this;
    this.waiting = [];
    for (const read of waiting) if (!read.pending.answered) this.decide(read);
  }

  hasRevision({ minRevision }: ReadBounds): boolean {
    return this.deps.revision() >= minRevision;
  }

  isFreshEnough({ maxStalenessMs }: ReadBounds): boolean {
    return maxStalenessMs === null || this.deps.freshness.isFreshWithin(maxStalenessMs);
  }

  private decide(read: WaitingRead): void {
    const { pending, bounds, untilTick } = read;
    if (!this.isFreshEnough(bounds)) this.deps.readLinearizably(pending);
    else if (this.hasRevision(bounds)) this.deps.readLocally(pending);
    else if (this.ticks < untilTick) this.waiting.push(read);
    else this.deps.readLinearizably(pending);
  }
}
