/** The options with which a simulated process opens its data directory. Some vary from one restart to the next. */
import { DEFAULT_STATE_OPTIONS } from '@kvd/state';
import type { openMemoryDirectory } from '@kvd/directory';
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
  readonly replicaId: number;
  /** The list of founding members, or an empty string for a replica that joins. */
  readonly founding: string;
  readonly witness: boolean;
  readonly processNumber: number;
  readonly supportedVersion: number;
}

export function directoryOptions(
  random: Random,
  { replicaId, founding, witness, processNumber, supportedVersion }: ProcessSettings,
): Parameters<typeof openMemoryDirectory>[1] {
  return {
    replicaId,
    founding,
    witness,
    newIncarnation: () => random.identifier(),
    state: {
      cacheBytes: random.chance(0.5) ? 4 * 1024 : 1024 * 1024,
      // Every second process on a machine stores large values separately.
      outOfLineBytes: processNumber % 2 === 0 ? OUT_OF_LINE_BYTES : DEFAULT_STATE_OPTIONS.outOfLineBytes,
      spanRevisions: SPAN_REVISIONS,
      // Some processes delete the keys of a range in bulk, others one by one. The resulting state is the same.
      bulkDeleteKeysMin: processNumber % 2 === 0 ? 2 : 1_000,
      // The first process writes versions in the layout of a release without spans.
      versionLayout: processNumber === FIRST_PROCESS ? 'one-order' : 'spans',
      supportedVersion,
    },
  };
}
