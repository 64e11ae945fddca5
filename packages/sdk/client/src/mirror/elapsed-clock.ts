/** A monotonic clock that also counts the time for which the machine was asleep, which performance.now() does not. */
import { uptime } from 'node:os';
import { performance } from '@kvd/socket';

/** A smaller difference between the wall clock and the monotonic clock is drift. */
const JUMP_MS_MIN = 100;
/** Some systems report their uptime in whole seconds. */
const UPTIME_RESOLUTION_MS = 1_000;

export interface MachineClocks {
  readonly monotonicMs: () => number;
  readonly wallMs: () => number;
  /** Includes sleep, but is coarse and slow to read. */
  readonly uptimeMs: () => number;
}

const MACHINE_CLOCKS: MachineClocks = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  uptimeMs: () => {
    try {
      return uptime() * 1_000;
    } catch {
      // A sandbox may deny it.
      return 0;
    }
  },
};

export class ElapsedClock {
  private sleptMs = 0;
  /** How far the other two clocks were ahead of the monotonic clock after the last jump. */
  private offsets: { readonly wallMs: number; readonly uptimeMs: number } | null = null;

  /** @param onJump called when the machine has slept, or its wall clock was set */
  constructor(
    private readonly onJump: () => void,
    private readonly clocks = MACHINE_CLOCKS,
  ) {}

  nowMs(): number {
    const { clocks, offsets: before } = this;
    const monotonicMs = clocks.monotonicMs();
    const wallMs = clocks.wallMs() - monotonicMs;
    if (before !== null && Math.abs(wallMs - before.wallMs) < JUMP_MS_MIN) return monotonicMs + this.sleptMs;
    const uptimeMs = clocks.uptimeMs() - monotonicMs;
    this.offsets = { wallMs, uptimeMs };
    if (before !== null) {
      this.sleptMs += sleepMsOf(wallMs - before.wallMs, uptimeMs - before.uptimeMs);
      this.onJump();
    }
    return monotonicMs + this.sleptMs;
  }
}

/** The wall clock measures a sleep exactly, but only the uptime tells a sleep from a clock that was set. */
function sleepMsOf(wallJumpMs: number, uptimeJumpMs: number): number {
  if (uptimeJumpMs < JUMP_MS_MIN) return 0;
  const isConfirmed = Math.abs(wallJumpMs - uptimeJumpMs) <= UPTIME_RESOLUTION_MS;
  return Math.max(0, isConfirmed ? wallJumpMs : uptimeJumpMs - UPTIME_RESOLUTION_MS);
}
