/**
 * Gives back the memory of large values soon after they were handled.
 *
 * Their bytes lie outside of V8's heap, and V8 looks for garbage when that heap grows. So a replica that had little else
 * to do kept a gigabyte of them for minutes.
 */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { MIB } from './basics.js';
import { type Clock, every, type Timer } from './clock.js';

const LOOK_MS = 1_000;
/** So many more bytes than after the last collection are worth another one. */
const GROWN_BYTES = 128 * MIB;
/** After so many looks another one may help, since what was in use then may be garbage now. */
const LOOKS_MIN = 3;
const LOOKS_MAX = 600;
/** The process stands still for about a millisecond for each MiB of the heap. With a larger one, V8 has to decide. */
const HEAP_BYTES_MAX = 128 * MIB;

export function collectGarbage(clock: Clock): Timer {
  // The function is there in contexts that are made after the flag was set.
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  let leftBytes = 0;
  let looks = 0;
  /** Doubled when a collection was in vain, though nothing had grown. */
  let looksWanted = LOOKS_MIN;
  return every(clock, LOOK_MS, () => {
    const { arrayBuffers, heapUsed } = process.memoryUsage();
    leftBytes = Math.min(leftBytes, arrayBuffers);
    looks += 1;
    const hasGrown = arrayBuffers - leftBytes >= GROWN_BYTES;
    const isDue = arrayBuffers >= GROWN_BYTES && looks >= looksWanted;
    if (heapUsed > HEAP_BYTES_MAX || !(hasGrown || isDue)) return;
    collect();
    leftBytes = process.memoryUsage().arrayBuffers;
    const isInVain = !hasGrown && leftBytes > arrayBuffers / 2;
    looksWanted = isInVain ? Math.min(2 * looksWanted, LOOKS_MAX) : LOOKS_MIN;
    looks = 0;
  });
}
