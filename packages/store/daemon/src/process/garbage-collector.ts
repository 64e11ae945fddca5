/**
 * Full garbage collections on request. They throw on a runtime that lacks them.
 *
 * In an idle process, a collection discards the optimized code of the request path: that code refers weakly to the hidden
 * classes of requests, and no request keeps them alive. So gc-scheduler.ts asks for one only if much memory is at stake.
 */
import { setImmediate } from 'node:timers/promises';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { MIB } from '../options/units.js';

/** A collection pauses the process for about 1 ms per MiB of live heap. A larger live heap is left to V8. */
export const HEAP_BYTES_MAX = 128 * MIB;

/** The heap pages that an ordinary collection frees stay resident in a pool. */
const RELEASE_POOL = { type: 'major', execution: 'sync', flavor: 'last-resort' } as const;

type Gc = (options?: typeof RELEASE_POOL) => void;

export interface GarbageCollector {
  /** Frees garbage in one pause. */
  collectNow(): void;
  /**
   * Works in two pauses, and lets the event loop run between them. The first frees garbage. The second compacts the heap, and
   * returns its free pages to the operating system.
   */
  collectIncrementally(): Promise<void>;
}

export function createGarbageCollector(): GarbageCollector {
  const gc = findGc();
  return {
    collectNow: () => gc(),
    async collectIncrementally() {
      gc();
      await setImmediate();
      if (getHeapStatistics().used_heap_size > HEAP_BYTES_MAX) return;
      gc(RELEASE_POOL);
    },
  };
}

function findGc(): Gc {
  if (globalThis.gc !== undefined) return globalThis.gc as Gc;
  // This flag does not affect collections. V8 reads it when it creates a context.
  setFlagsFromString('--expose-gc');
  return runInNewContext('gc') as Gc;
}
