/** Writers that submit numbered commands at changing replicas, and retry each with its id until it is acknowledged. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { ExampleCluster } from './example-cluster.js';

const RETRY_MS = 20;

export class ExampleLoad {
  /** The index that apply() reported for each acknowledged command. Null if a crash lost the result. */
  readonly acknowledged = new Map<string, number | null>();
  /** The commands that apply() has rejected, if that is expected. */
  readonly rejected = new Set<string>();
  readonly unexpectedErrors: string[] = [];
  readonly #writers: Promise<void>[];
  #commands = 0;
  #attempts = 0;
  #isStopped = false;

  constructor(
    private readonly cluster: ExampleCluster,
    private readonly commandOf: (name: string) => unknown,
    writers: number,
    private readonly expectsRejections = false,
  ) {
    this.#writers = Array.from({ length: writers }, async () => {
      while (!this.#isStopped && !cluster.isClosed) await this.submit(`c${this.#commands++}`);
    });
  }

  untilMore(count: number): Promise<void> {
    const target = this.acknowledged.size + count;
    return this.cluster.until(() => this.acknowledged.size >= target, `${count} more commands`);
  }

  /** Afterward, no command has an unknown outcome. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all(this.#writers);
  }

  /** Resolves when the outcome is known. */
  async submit(name: string): Promise<void> {
    while (!this.cluster.isClosed && !this.acknowledged.has(name)) {
      const { running } = this.cluster;
      const id = running[this.#attempts++ % running.length] ?? 1;
      try {
        const { index } = await this.cluster.submit<{ index: number }>(id, this.commandOf(name), name);
        this.acknowledged.set(name, index);
      } catch (error) {
        const { status, message } = error as Error & { status: number };
        if (message.includes('KVD_RESULT_LOST')) this.acknowledged.set(name, null);
        else if (this.expectsRejections && message.includes('KVD_REJECTED'))
          return void this.rejected.add(name);
        else if ([0, 503, 504].includes(status)) await sleep(RETRY_MS);
        else return void this.unexpectedErrors.push(message);
      }
    }
  }
}
