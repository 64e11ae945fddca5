/**
 * Triggers garbage collection so that memory is released soon after use. V8 collects only when its heap grows, so it
 * would otherwise retain the buffers of large values, which are off-heap, and everything that a burst of requests left
 * behind.
 */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { MIB } from './basics.js';
import { type Clock, every, type Timer } from './clock.js';

const LOOK_MS = 1_000;
/** This much growth since the last collection justifies another one. */
const GROWN_BYTES = 128 * MIB;
/** After this many checks another collection may help, since what was live at the last one may be garbage now. */
const LOOKS_MIN = 3;
const LOOKS_MAX = 600;
/** A collection pauses the process for about 1 ms per MiB of heap. For a larger heap, the decision is left to V8. */
const HEAP_BYTES_MAX = 128 * MIB;
/** A replica is idle while it uses less than this fraction of a core. */
const CALM_SHARE = 0.2;
/** Collect after this many consecutive idle checks: once early, and once the requests of the burst have timed out. */
const CALM_LOOKS = [5, 70];
/** When idle, this much growth since the last collection justifies another one. */
const LEFT_OVER_BYTES = 32 * MIB;
/** After a burst most of the heap is garbage, which adds nothing to the pause. */
const CALM_HEAP_BYTES_MAX = 4 * HEAP_BYTES_MAX;

export function collectGarbage(clock: Clock): Timer {
  // `gc` is available in contexts that are created after the flag is set.
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const afterFlood = collectWhenCalm(collect);
  let leftBytes = 0;
  let looks = 0;
  /** Doubled after a collection that freed little and was not triggered by growth. */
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

/** Returns the function to call on each check. */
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
    // A second collection compacts what the first one left and frees the pages.
    if (process.memoryUsage().heapUsed <= HEAP_BYTES_MAX) collect();
    left = process.memoryUsage();
    cpu = process.cpuUsage();
  };
}

const takenOf = ({ heapTotal, arrayBuffers }: NodeJS.MemoryUsage): number => heapTotal + arrayBuffers;
