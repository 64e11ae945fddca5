/**
 * The time that this replica writes into its batches, which becomes the `timeMs` of their commands (CLOCKS.md). It is the
 * agreed time, so one wrong clock of three moves nothing.
 *
 * Rule: while the agreed time is behind the log's time, or is unchecked, the log's time goes on at nine tenths of the
 *   rate of the steady clock.
 * Why: `timeMs` never decreases. After a correction it must not stand still, yet the agreed time must catch up with it.
 */
import { AgreedClock, CLOCK_POLL_MS, ClockPoller, type LogHandle, type ReplicatedLog } from '@kvd/log-core';
import type { ReplicaId } from '@kvd/paxos';
import type { MachinePorts } from './ports.js';

const SLEW_RATE = 0.9;
/** How long commands wait for the first samples of the peers' clocks. */
const SAMPLE_WAIT_MS = 2_000;

export class LogClock {
  private readonly log: LogHandle;
  private readonly poller: ClockPoller;
  private readonly agreed: AgreedClock;
  /** The log's time at a moment of the steady clock. */
  private base = { timeMs: 0, steadyMs: 0 };
  private promisedMs = 0;
  private ticksSincePoll = 0;
  /** The ticks for which the agreed clock has been waiting for samples. */
  private waitingTicks = 0;

  /** @param appliedTimeMs returns the time of the last batch that was applied */
  constructor(
    log: Pick<ReplicatedLog, 'handle' | 'sendToHost'>,
    private readonly ports: Pick<MachinePorts, 'steadyMs' | 'wallMs'>,
    private readonly appliedTimeMs: () => number,
  ) {
    this.log = log.handle;
    const clocks = { wallMs: ports.wallMs, monotonicMs: ports.steadyMs };
    const { cluster, identity, peers } = log.handle;
    const isPeerUp = (id: ReplicaId): boolean => id !== identity.replicaId && peers.versionOf(id) !== null;
    this.poller = new ClockPoller({
      clocks,
      peers: () => cluster.members.map(({ replicaId }) => replicaId).filter(isPeerUp),
      sendToHost: (to, topic, body) => log.sendToHost(to, topic, body),
    });
    this.agreed = new AgreedClock(this.poller, clocks);
  }

  /** False for a moment after a start, until the peers have checked this machine's clock. */
  get isReady(): boolean {
    return !this.awaitsSamples || this.waitingTicks >= this.log.toTicks(SAMPLE_WAIT_MS);
  }

  /** The time for the next batch. */
  nowMs(): number {
    const steadyMs = this.ports.steadyMs();
    // Reading the clock can reveal a step, so that comes first.
    const peekedMs = this.agreed.peekMs();
    const earliestMs = Math.max(this.appliedTimeMs(), this.promisedMs);
    const agreedMs = earliestMs > 0 && this.isUnchecked ? 0 : peekedMs;
    const continuedMs = Math.floor(this.base.timeMs + SLEW_RATE * (steadyMs - this.base.steadyMs));
    if (this.base.timeMs > 0 && continuedMs >= earliestMs && continuedMs > agreedMs) return continuedMs;
    this.base = { timeMs: earliestMs, steadyMs };
    return Math.max(earliestMs, agreedMs);
  }

  /** How far the log's time is ahead of the agreed time, as after clocks that were fast have been set back. */
  get aheadMs(): number {
    return Math.max(0, this.nowMs() - this.agreed.peekMs());
  }

  /** No later batch of this replica has an earlier time. */
  promise(timeMs: number): void {
    this.promisedMs = Math.max(this.promisedMs, timeMs);
  }

  tick(): void {
    this.ticksSincePoll = (this.ticksSincePoll + 1) % this.log.toTicks(CLOCK_POLL_MS);
    if (this.ticksSincePoll === 0) this.poller.poll();
    this.agreed.nowMs();
    // A member that connects later must count too, before one of the others is found to be wrong.
    if (this.poller.lacksSamples) this.poller.refresh(Number.MIN_SAFE_INTEGER);
    this.waitingTicks = this.awaitsSamples ? this.waitingTicks + 1 : 0;
    this.nowMs();
  }

  onHostMessage(from: ReplicaId, topic: string, body: Uint8Array): void {
    this.poller.onHostMessage(from, topic, body);
    this.agreed.nowMs();
  }

  private get awaitsSamples(): boolean {
    if (this.appliedTimeMs() === 0) {
      // The first batch has no earlier time to continue from. Reading the clock can reveal a step.
      this.agreed.peekMs();
      if (this.isUnchecked) return true;
    }
    return this.agreed.trust !== 'confirmed' && this.poller.lacksSamples;
  }

  /** A sole voter has to do without other clocks. */
  private get isUnchecked(): boolean {
    if (this.agreed.trust !== 'unchecked') return false;
    const { members } = this.log.cluster;
    return members.filter(({ role }) => role !== 'learner').length > 1;
  }
}
