/**
 * Triggers garbage collection so that memory is released soon after use. V8 collects only when its heap grows, so it
 * would otherwise retain the buffers of large values, which are off-heap, and everything that a burst of requests left
 * behind. A check runs every second, and collects in two cases: when off-heap buffers take much memory, and when the
 * process has become idle after its memory grew.
 */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { MIB } from '../options/units.js';
import { type Clock, every, type Timer } from '../time/clock.js';

const CHECK_MS = 1_000;
/** Collect when the off-heap buffers have grown by this much since the last collection. */
const BUFFER_GROWTH_BYTES = 128 * MIB;
/**
 * While the buffers stay above BUFFER_GROWTH_BYTES, collect again even without growth, because buffers that were live
 * may be garbage now. The wait is from CHECKS_BETWEEN_MIN to CHECKS_BETWEEN_MAX checks.
 */
const CHECKS_BETWEEN_MIN = 3;
const CHECKS_BETWEEN_MAX = 600;
/** A collection pauses the process for about 1 ms per MiB of heap. For a larger heap, the decision is left to V8. */
const HEAP_BYTES_MAX = 128 * MIB;
/** A replica is idle while it uses less than this fraction of a core. */
const IDLE_CPU_FRACTION = 0.2;
/** Collect after 5 consecutive idle checks, and again after 70, when the requests of a burst have timed out. */
const COLLECT_AT_IDLE_CHECKS = [5, 70];
/** When idle, this much growth since the last collection justifies another one. */
const IDLE_GROWTH_BYTES = 32 * MIB;
/**
 * The heap limit for a collection when idle. It is higher because after a burst most of the heap is garbage, which adds
 * nothing to the pause.
 */
const IDLE_HEAP_BYTES_MAX = 4 * HEAP_BYTES_MAX;

export function scheduleGarbageCollection(clock: Clock): Timer {
  // `gc` is available in contexts that are created after the flag is set.
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  const checkIdle = collectWhenIdle(collect);
  const checkBuffers = collectWhenBuffersAreLarge(collect);
  return every(clock, CHECK_MS, () => {
    checkIdle();
    checkBuffers();
  });
}

/** Returns a function to call on each check. It collects if the off-heap buffers have grown, or stay large. */
function collectWhenBuffersAreLarge(collect: () => void): () => void {
  /** The smallest size of the off-heap buffers since the last collection. */
  let baselineBytes = 0;
  let checksSinceCollection = 0;
  /** Doubled after a collection that freed little and was not triggered by growth. */
  let checksBetweenCollections = CHECKS_BETWEEN_MIN;
  return () => {
    const { arrayBuffers, heapUsed } = process.memoryUsage();
    baselineBytes = Math.min(baselineBytes, arrayBuffers);
    checksSinceCollection += 1;
    const hasGrown = arrayBuffers - baselineBytes >= BUFFER_GROWTH_BYTES;
    const isStillLarge =
      arrayBuffers >= BUFFER_GROWTH_BYTES && checksSinceCollection >= checksBetweenCollections;
    if (heapUsed > HEAP_BYTES_MAX || !(hasGrown || isStillLarge)) return;
    collect();
    baselineBytes = process.memoryUsage().arrayBuffers;
    const wasIneffective = !hasGrown && baselineBytes > arrayBuffers / 2;
    checksBetweenCollections = wasIneffective
      ? Math.min(2 * checksBetweenCollections, CHECKS_BETWEEN_MAX)
      : CHECKS_BETWEEN_MIN;
    checksSinceCollection = 0;
  };
}

/** Returns a function to call on each check. It collects if the process is idle and its memory has grown. */
function collectWhenIdle(collect: () => void): () => void {
  /** The lowest memory usage measured since the last collection here. */
  let baseline = process.memoryUsage();
  let lastCpuUsage = process.cpuUsage();
  let idleChecks = 0;
  return () => {
    const { user, system } = process.cpuUsage(lastCpuUsage);
    lastCpuUsage = process.cpuUsage();
    const busyMs = (user + system) / 1_000;
    const isIdle = busyMs < IDLE_CPU_FRACTION * CHECK_MS;
    idleChecks = isIdle ? idleChecks + 1 : 0;
    if (!COLLECT_AT_IDLE_CHECKS.includes(idleChecks)) return;
    const usage = process.memoryUsage();
    if (usedBytesOf(usage) < usedBytesOf(baseline)) baseline = usage;
    // The pause depends on the live part of the heap, which the baseline approximates.
    const isPauseShort = baseline.heapUsed <= HEAP_BYTES_MAX && usage.heapUsed <= IDLE_HEAP_BYTES_MAX;
    if (!isPauseShort || usedBytesOf(usage) - usedBytesOf(baseline) < IDLE_GROWTH_BYTES) return;
    collect();
    // A second collection compacts what the first one left and frees the pages.
    if (process.memoryUsage().heapUsed <= HEAP_BYTES_MAX) collect();
    baseline = process.memoryUsage();
    lastCpuUsage = process.cpuUsage();
  };
}

const usedBytesOf = ({ heapTotal, arrayBuffers }: NodeJS.MemoryUsage): number => heapTotal + arrayBuffers;
