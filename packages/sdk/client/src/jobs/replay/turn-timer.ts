/** A timer by which an execution limits how long it waits for something. A new purpose replaces the old one. */
import { clearTimeout, setTimeout } from '@kvd/socket';

export class TurnTimer {
  private current:
    | { readonly purpose: string; readonly handle: NodeJS.Timeout; hasFired: boolean }
    | undefined;

  constructor(private readonly onFired: () => void) {}

  get purpose(): string | undefined {
    return this.current?.purpose;
  }

  isRunningFor(purpose: string): boolean {
    return this.current?.purpose === purpose && !this.current.hasFired;
  }

  /** Starts the timer with the first call, and returns true once it has fired. */
  hasElapsed(purpose: string, ms: number): boolean {
    if (this.current?.purpose === purpose) return this.current.hasFired;
    this.clear();
    const fire = (): void => {
      timer.hasFired = true;
      this.onFired();
    };
    const timer = { purpose, hasFired: false, handle: setTimeout(fire, ms) };
    this.current = timer;
    return false;
  }

  clear(): void {
    clearTimeout(this.current?.handle);
    this.current = undefined;
  }
}
