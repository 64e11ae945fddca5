/**
 * Gives back memory soon after it was needed. V8 looks for garbage when its heap grows. So it keeps the bytes of large
 * values, which lie outside of that heap, and all that a flood of requests has left behind.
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
/** A replica is calm while it takes less than this share of a core. */
const CALM_SHARE = 0.2;
/** It collects after so many calm looks: soon, and when the requests of the flood have timed out. */
const CALM_LOOKS = [5, 70];
/** Then so many more bytes than after the last collection are worth another one. */
const LEFT_OVER_BYTES = 32 * MIB;
/** After a flood most of the heap is garbage, which takes no time. */
const CALM_HEAP_BYTES_MAX = 4 * HEAP_BYTES_MAX;

export function collectGarbage(clock: Clock): Timer {
  // The function is there in contexts that are made after the flag was set.
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const afterFlood = collectWhenCalm(collect);
  let leftBytes = 0;
  let looks = 0;
  /** Doubled when a collection was in vain, though nothing had grown. */
  let looksWanted = LOOKS_MIN;
  return every(clock, LOOK_MS, () => {
    afterFlood();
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

/** Returns what is to be called at each look. */
function collectWhenCalm(collect: () => void): () => void {
  let left = process.memoryUsage();
  let cpu = process.cpuUsage();
  let calmLooks = 0;
  return () => {
    const { user, system } = process.cpuUsage(cpu);
    cpu = process.cpuUsage();
    calmLooks = user + system < CALM_SHARE * LOOK_MS * 1_000 ? calmLooks + 1 : 0;
    if (!CALM_LOOKS.includes(calmLooks)) return;
    const now = process.memoryUsage();
    if (takenOf(now) < takenOf(left)) left = now;
    const isQuick = left.heapUsed <= HEAP_BYTES_MAX && now.heapUsed <= CALM_HEAP_BYTES_MAX;
    if (!isQuick || takenOf(now) - takenOf(left) < LEFT_OVER_BYTES) return;
    collect();
    // A second one moves together what the first has left, and frees the pages.
    if (process.memoryUsage().heapUsed <= HEAP_BYTES_MAX) collect();
    left = process.memoryUsage();
    cpu = process.cpuUsage();
  };
}

const takenOf = ({ heapTotal, arrayBuffers }: NodeJS.MemoryUsage): number => heapTotal + arrayBuffers;
