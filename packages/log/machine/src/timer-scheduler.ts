/**
 * Runs the timers of a machine with nextTimer(). The leader submits the command of the earliest one when it is due, and
 * waits until that is applied before it asks for the next. Timers are part of the state, so nothing else is stored.
 *
 * Rule: a timer's command is applied with a `timeMs` of at least its `atMs`.
 * Why safe: the command is never forwarded or resent, so only a batch of this replica can contain it. The log's clock
 *   promises that time for all its later batches.
 */
import type { LogHandle } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import type { LogClock } from './log-clock.js';
import { proposeHere } from './requests.js';
import type { EncodedTimer } from './driver/machine-driver.js';
import type { MachineState } from './state/machine-state.js';
import { newSessionId } from './deduplication/sessions.js';

/** A timer that its command has not changed is repeated after this long, and then half as often each time. */
const REPEAT_MS_MIN = 100;
const REPEAT_MS_MAX = 5_000;

export class TimerScheduler {
  /** What nextTimer() has returned, and for which state. */
  private next: {
    readonly leadership: number;
    readonly slot: Slot;
    readonly timer: EncodedTimer | null;
  } | null = null;
  private lastFired: {
    readonly timer: EncodedTimer;
    readonly delayMs: number;
    readonly repeatAtMs: number;
  } | null = null;
  private isProposing = false;
  private hasTicked = false;
  private readonly session: string;
  private sequence = 0;

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'appliedThrough' | 'isAtSlotBoundary' | 'nextTimer' | 'ports'>,
    private readonly clock: LogClock,
    private readonly service: { readonly leaderTerm: number },
  ) {
    this.session = newSessionId(state.ports.random);
  }

  /** Only a tick and a change of the state make a timer due, so that no other input has to. */
  tick(): void {
    this.hasTicked = true;
  }

  pump(): void {
    const { state, clock } = this;
    const leadership = this.service.leaderTerm;
    if (leadership === 0 || this.isProposing || !state.isAtSlotBoundary) return;
    const slot = state.appliedThrough;
    if (this.next?.slot !== slot || this.next.leadership !== leadership)
      this.next = { leadership, slot, timer: state.nextTimer() };
    else if (!this.hasTicked) return;
    this.hasTicked = false;
    const { timer } = this.next;
    if (this.lastFired !== null && !isSameTimer(timer, this.lastFired.timer)) this.lastFired = null;
    if (timer === null || !clock.isReady || clock.nowMs() < timer.atMs) return;
    if (this.lastFired === null || state.ports.steadyMs() >= this.lastFired.repeatAtMs) this.fire(timer);
  }

  private fire(timer: EncodedTimer): void {
    const { log, clock } = this;
    const { ports } = this.state;
    const delayMs = Math.min(REPEAT_MS_MAX, 2 * (this.lastFired?.delayMs ?? REPEAT_MS_MIN / 2));
    if (delayMs === REPEAT_MS_MAX)
      ports.trace.event('warn', 'timer-not-cleared', { replica: log.identity.replicaId, atMs: timer.atMs });
    clock.promise(timer.atMs);
    this.isProposing = true;
    this.sequence += 1;
    const { session, sequence } = this;
    const commands = [{ id: '', bytes: timer.bytes }];
    proposeHere(log, { type: 'group', session, sequence, after: 0, commands }, () => {
      this.isProposing = false;
      this.lastFired = { timer, delayMs, repeatAtMs: ports.steadyMs() + delayMs };
    });
  }
}

function isSameTimer(a: EncodedTimer | null, b: EncodedTimer): boolean {
  return a?.atMs === b.atMs && Buffer.compare(a.bytes, b.bytes) === 0;
}
