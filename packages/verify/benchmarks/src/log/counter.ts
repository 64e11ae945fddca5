/** The machine of the benchmarks of `kvd/log`, which counts its commands. */
import { text } from 'node:stream/consumers';
import type { Machine } from '@kvd/log-library';

export class Counter implements Machine<Uint8Array, number> {
  total = 0;

  apply(): number {
    return (this.total += 1);
  }

  snapshot(): Uint8Array[] {
    return [Buffer.from(`${this.total}`)];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.total = Number(await text(chunks));
  }
}
