/** Holds back the keys of queues that a load must store last and in order (queue-copy.ts in @kvd/store-protocol). */
import { type MutationOptions, op } from '@kvd/client';
import { packParts, QueueCopy } from '@kvd/store-protocol';
import type { ErasedKeys } from './erased-keys.js';

interface Put {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/** The size of an operation, without key and value. */
const OVERHEAD_BYTES = 48;

export class QueuePuts {
  /** The number of keys that were stored. */
  stored = 0;
  private readonly copy = new QueueCopy<Put>();

  /** Returns false if the caller can store the key at once. */
  defer({ key, value }: Put): boolean {
    return this.copy.defer({ type: 'put', key, value }, { key, value });
  }

  /** Call this once all other keys are stored. */
  async store(target: ErasedKeys, options: MutationOptions): Promise<void> {
    const bytesOf = ({ key, value }: Put): number => key.length + value.length + OVERHEAD_BYTES;
    for await (const part of packParts(this.copy.units(), bytesOf)) {
      const puts = part.map(({ key, value }) => op.put(key, value));
      await target.putAll(puts, options);
      this.stored += part.length;
    }
  }
}
