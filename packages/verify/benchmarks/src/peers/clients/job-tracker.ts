/** Lets the producer of a job wait until a worker in the same process has completed it. */

export interface JobData {
  readonly number: number;
  readonly text: string;
}

export class JobTracker {
  private readonly pending = new Map<number, () => void>();
  private lastNumber = 0;

  async addAndWait(text: string, add: (data: JobData) => Promise<unknown>): Promise<void> {
    const number = ++this.lastNumber;
    const completed = new Promise<void>((resolve) => this.pending.set(number, resolve));
    await add({ number, text });
    await completed;
  }

  onCompleted({ number }: JobData): void {
    this.pending.get(number)?.();
    this.pending.delete(number);
  }
}
