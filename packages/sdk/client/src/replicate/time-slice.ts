/** Limits how long a replicated object applies commands before the event loop gets a turn. */
import { performance, setImmediate } from '@kvd/socket';

const SLICE_MS = 10;

export class TimeSlice {
  /** Null until the slice of this turn of the event loop has begun. */
  private endMs: number | null = null;
  private isUsedUp = false;

  constructor(private readonly resume: () => void) {}

  /** Whether more work may start now. If not, `resume` is called in the next turn. */
  hasTime(): boolean {
    if (this.endMs === null) {
      this.endMs = performance.now() + SLICE_MS;
      setImmediate(() => this.onNextTurn());
    } else this.isUsedUp = performance.now() >= this.endMs;
    return !this.isUsedUp;
  }

  private onNextTurn(): void {
    const { isUsedUp } = this;
    this.endMs = null;
    this.isUsedUp = false;
    if (isUsedUp) this.resume();
  }
}
