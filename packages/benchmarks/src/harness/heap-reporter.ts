/**
 * Preloaded into a replica with `node --import`. On SIGUSR2, it collects all garbage and prints the bytes that are still
 * in use, on the heap and in buffers. Resident memory is too coarse for that: it includes garbage and LevelDB's caches.
 */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

process.on('SIGUSR2', () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  // Buffers that one collection finds unreachable are only certain to have been freed after the next.
  collect();
  collect();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  console.log(`live bytes of ${process.pid}: ${heapUsed + arrayBuffers}`);
});
