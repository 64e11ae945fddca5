/** Runs asynchronous steps one after the other, in the order in which they were added. */

export class SerialQueue {
  private readonly waiting: ((release: () => void) => void)[] = [];
  private busy = false;

  /** Runs `step` once all earlier steps have called `release`; immediately if there are none. */
  run(step: (release: () => void) => void): void {
    this.waiting.push(step);
    this.next();
  }

  private next(): void {
    if (this.busy) return;
    const step = this.waiting.shift();
    if (step === undefined) return;
    this.busy = true;
    step(() => {
      this.busy = false;
      this.next();
    });
  }
}
