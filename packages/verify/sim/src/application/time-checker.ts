/** Checks what the log promises about `timeMs` and timers, and moves the clocks on, so that distant timers become due. */
import { isDeepStrictEqual } from 'node:util';
import { safety } from '../checkers/violation.js';
import { wallClockMsAt } from '../run/clock.js';
import { Random } from '../run/random.js';
import type { ApplicationContext, ApplicationHost } from './application-host.js';
import type { ExpectedTimer } from './reference.js';

/** How often the clocks jump to the next timer while faults are injected. */
const JUMPS = 3;
/** By this much, clocks may differ without being wrong. */
const TOLERANCE_MS = 5_000;
/** The log's time must advance by this fraction of the real time, with the slowest steady clock. */
const RATE_MIN = 0.3;
const RATE_WINDOW_MS = 600;

export class TimeChecker {
  /** The furthest that each machine's wall clock has been ahead. */
  private readonly highestOffsetsMs = new Map<ApplicationHost, number>();
  private hadSoleVoter = false;
  private checkedIndex = 0;
  /** What was due when the cluster had recovered. It is undefined until then. */
  private dueTimer: ExpectedTimer | null | undefined;
  private firstReading: { readonly atMs: number; readonly index: number } | null = null;
  private hasAdvanced = false;

  constructor(private readonly world: ApplicationContext & { readonly hosts: readonly ApplicationHost[] }) {}

  start(): void {
    const { clock, plan } = this.world;
    const random = new Random(plan.seed, 'timers');
    for (let i = 0; i < JUMPS; i++)
      clock.at(random.between(1000, plan.faultsEndMs), () => this.jumpToTimer());
  }

  /** Called after every event. One clock that is ahead must not move the log's time, unless it has to do without others. */
  check(): void {
    const { hosts, checks, protocol, clock } = this.world;
    for (const host of hosts)
      this.highestOffsetsMs.set(host, Math.max(host.wallOffsetMs, this.highestOffsetsMs.get(host) ?? 0));
    this.hadSoleVoter ||= protocol.chain.members.filter(({ role }) => role !== 'learner').length === 1;
    const { commands } = checks.reference;
    if (commands.length === this.checkedIndex || this.hadSoleVoter) return;
    this.checkedIndex = commands.length;
    const { index, timeMs } = checks.reference.at(commands.length).context;
    const [, secondMs = 0] = [...this.highestOffsetsMs.values()].sort((a, b) => b - a);
    const aheadMs = timeMs - wallClockMsAt(clock.nowMs, secondMs);
    // A steady clock may run half as fast again.
    if (aheadMs > TOLERANCE_MS + clock.nowMs / 2)
      throw safety('time', `the time of index ${index} is ${aheadMs} ms ahead of all clocks but one`);
  }

  /**
   * Called repeatedly once the cluster has recovered. Says what is still to be seen, or returns ''. `probe` submits a
   * command, and calls back once it is acknowledged.
   */
  whyNotDone(probe: (done: () => void) => void): string {
    const { reference } = this.world.checks;
    if (this.dueTimer === undefined) {
      this.dueTimer = reference.timer;
      this.jumpToTimer();
    }
    if (this.dueTimer !== null && !isDeepStrictEqual(reference.timer, this.dueTimer)) this.dueTimer = null;
    const hasAdvanced = this.checkRate(probe);
    if (this.dueTimer !== null) return `the timer for ${this.dueTimer.atMs} has not fired`;
    return hasAdvanced ? '' : 'the time of the log stands still';
  }

  /** Compares the times of two commands, of which the second is submitted well after the first was acknowledged. */
  private checkRate(probe: (done: () => void) => void): boolean {
    const { clock, checks, commands, hosts } = this.world;
    if (this.hasAdvanced || hosts.every(({ wallOffsetMs }) => wallOffsetMs === 0)) return true;
    const first = this.firstReading;
    const atMs = clock.nowMs;
    if (first !== null && atMs - first.atMs < RATE_WINDOW_MS) return false;
    probe(() => {
      const timeAt = (index: number): number => checks.reference.at(index).context.timeMs;
      const index = commands.observedIndex;
      this.hasAdvanced ||=
        first !== null && timeAt(index) - timeAt(first.index) >= RATE_MIN * (atMs - first.atMs);
      this.firstReading = { atMs: clock.nowMs, index };
    });
    return false;
  }

  /** Sets the clocks that are behind the earliest timer to its time. */
  private jumpToTimer(): void {
    const { checks, clock, hosts } = this.world;
    const { timer } = checks.reference;
    if (timer === null) return;
    const offsetMs = timer.atMs - wallClockMsAt(clock.nowMs);
    for (const host of hosts) host.wallOffsetMs = Math.max(host.wallOffsetMs, offsetMs);
  }
}
