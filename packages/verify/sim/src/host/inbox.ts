/**
 * Delivers events to a process. While the process is paused they are buffered, as in a socket that is not being read.
 */

/** The maximum number of events buffered for a paused process, about as many as a socket would hold. */
const BACKLOG_MAX = 50_000;

export class Inbox {
  isPaused = false;
  private backlog: (() => void)[] = [];

  constructor(private readonly run: (event: () => void) => void) {}

  deliver(event: () => void): void {
    if (!this.isPaused) this.run(event);
    else if (this.backlog.length < BACKLOG_MAX) this.backlog.push(event);
  }

  /** Delivers the buffered events. `isAlive` returns false once one of them has killed the process. */
  resume(isAlive: () => boolean): void {
    const { backlog } = this;
    this.isPaused = false;
    this.backlog = [];
    for (const event of backlog) {
      if (!isAlive()) return;
      this.run(event);
    }
  }

  /** Called when the process has ended. */
  clear(): void {
    this.isPaused = false;
    this.backlog = [];
  }
}
