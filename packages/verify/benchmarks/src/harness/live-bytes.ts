/** Measures the memory that this process still uses. Resident memory is too coarse for that: it includes garbage and caches. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/** Collects all garbage, and returns the bytes that are in use on the heap and in buffers. */
export function liveBytes(): number {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  // Buffers that one collection finds unreachable are only certain to have been freed after the next.
  collect();
  collect();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}
