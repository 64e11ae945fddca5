/**
 * The options with which a simulated kvd process opens its state. Some vary from one restart to the next, so
 * that a run exercises several storage layouts on the same data.
 */
import { DEFAULT_STATE_OPTIONS, type KvStateOptions } from '@kvd/state';
import type { Random } from '../run/random.js';

/**
 * Values of this size are stored out of line, separately from their records. It is small because the workload's values
 * are about five characters long.
 */
const OUT_OF_LINE_BYTES = 4;
/** The number of revisions in a span, the unit by which old versions of keys are grouped on disk. */
const SPAN_REVISIONS = 32;
const FIRST_PROCESS = 1;

interface ProcessSettings {
  /** A counter that grows with each restart of the machine. The first process has number 1. */
  readonly processNumber: number;
  /** The highest cluster version that the simulated release supports. */
  readonly supportedVersion: number;
}

export function stateOptions(
  random: Random,
  { processNumber, supportedVersion }: ProcessSettings,
): KvStateOptions {
  return {
    cacheBytes: random.chance(0.5) ? 4 * 1024 : 1024 * 1024,
    // Every second process on a machine stores large values separately.
    outOfLineBytes: processNumber % 2 === 0 ? OUT_OF_LINE_BYTES : DEFAULT_STATE_OPTIONS.outOfLineBytes,
    spanRevisions: SPAN_REVISIONS,
    // Some processes delete the keys of a range in bulk, others one by one. The resulting state is the same.
    bulkDeleteKeysMin: processNumber % 2 === 0 ? 2 : 1_000,
    // The first process writes old versions of keys in the layout `one-order`, which has no spans.
    versionLayout: processNumber === FIRST_PROCESS ? 'one-order' : 'spans',
    supportedVersion,
  };
}
