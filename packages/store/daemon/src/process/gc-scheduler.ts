/**
 * Triggers garbage collection so that memory is released soon after use. V8 collects only when its heap grows, so it
 * would otherwise retain the buffers of large values, which are off-heap, and everything that a burst of requests left
 * behind. A check runs every second, and collects in two cases: when off-heap buffers take much memory, and when the
 * process has become idle after its memory grew.
 */
import { getHeapStatistics } from 'node:v8';
import { type Clock, every, type Timer } from '@kvd/host';
import { MIB } from '../options/units.js';
import { createGarbageCollector, type GarbageCollector, HEAP_BYTES_MAX } from './garbage-collector.js';

const CHECK_MS = 1_000;
/** Collect when the off-heap buffers have grown by this much since the last collection. */
const BUFFER_GROWTH_BYTES = 128 * MIB;
/**
 * While the buffers stay above BUFFER_GROWTH_BYTES, collect again even without growth, because buffers that were live
 * may be garbage now. The wait is from CHECKS_BETWEEN_MIN to CHECKS_BETWEEN_MAX checks.
 */
const CHECKS_BETWEEN_MIN = 3;
const CHECKS_BETWEEN_MAX = 600;
/** Most of an idle heap is garbage, which adds little to the pause. Above this size, too much of it may be live. */
const IDLE_HEAP_BYTES_MAX = 4 * HEAP_BYTES_MAX;
/** A replica is idle while it uses less than this fraction of a core. */
const IDLE_CPU_FRACTION = 0.2;
/** Collect after 5 consecutive idle checks, and again every 70: by then the requests of a burst have timed out. */
const FIRST_IDLE_CHECKS = 5;
const REPEAT_IDLE_CHECKS = 70;
/**
 * When idle, this much growth since the last collection is worth the loss of optimized code. Steady load leaves less: mostly
 * the young generation, which the next requests need again.
 */
const IDLE_GROWTH_BYTES = 96 * MIB;

/** The checks only save memory. So if the runtime lacks something that they need, they end, and the replica goes on. */
export function scheduleGarbageCollection(clock: Clock): Timer {
  try {
    const collector = createGarbageCollector();
    const checkIdle = collectWhenIdle(collector);
    const checkBuffers = collectWhenBuffersAreLarge(collector);
    const timer: Timer = every(clock, CHECK_MS, () =>
      checkIdle()
        .then(checkBuffers)
        .catch(() => timer.cancel()),
    );
    return timer;
  } catch {
    return { cancel() {} };
  }
}

/** Returns a function to call on each check. It collects if the off-heap buffers have grown, or stay large. */
function collectWhenBuffersAreLarge(collector: GarbageCollector): () => void {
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
    collector.collectNow();
    baselineBytes = process.memoryUsage().arrayBuffers;
    const wasIneffective = !hasGrown && baselineBytes > arrayBuffers / 2;
    checksBetweenCollections = wasIneffective
      ? Math.min(2 * checksBetweenCollections, CHECKS_BETWEEN_MAX)
      : CHECKS_BETWEEN_MIN;
    checksSinceCollection = 0;
  };
}

/** Returns a function to call on each check. It collects if the process is idle and its memory has grown. */
function collectWhenIdle(collector: GarbageCollector): () => Promise<void> {
  /** The lowest memory usage measured since the last collection here. */
  let baseline = process.memoryUsage();
  let lastCpuUsage = process.cpuUsage();
  let idleChecks = 0;
  /** The largest size of the heap since its pages were last released. */
  let peakHeapBytes = 0;
  return async () => {
    const { user, system } = process.cpuUsage(lastCpuUsage);
    lastCpuUsage = process.cpuUsage();
    const busyMs = (user + system) / 1_000;
    const isIdle = busyMs < IDLE_CPU_FRACTION * CHECK_MS;
    idleChecks = isIdle ? idleChecks + 1 : 0;
    if (!isIdle) {
      peakHeapBytes = Math.max(peakHeapBytes, getHeapStatistics().total_heap_size);
      return;
    }
    if (idleChecks !== FIRST_IDLE_CHECKS && idleChecks % REPEAT_IDLE_CHECKS !== 0) return;
    const usage = process.memoryUsage();
    peakHeapBytes = Math.max(peakHeapBytes, usage.heapTotal);
    if (usedBytesOf(usage) < usedBytesOf(baseline)) baseline = usage;
    // The pages of a heap that V8 has shrunk by itself may still be resident, so its peak counts.
    const growthBytes = peakHeapBytes + usage.arrayBuffers - usedBytesOf(baseline);
    const isPauseShort = baseline.heapUsed <= HEAP_BYTES_MAX && usage.heapUsed <= IDLE_HEAP_BYTES_MAX;
    if (growthBytes < IDLE_GROWTH_BYTES || !isPauseShort) return;
    await collector.collectIncrementally();
    baseline = process.memoryUsage();
    peakHeapBytes = 0;
    lastCpuUsage = process.cpuUsage();
  };
}

const usedBytesOf = ({ heapTotal, arrayBuffers }: NodeJS.MemoryUsage): number => heapTotal + arrayBuffers;
