/** Asks a replica of a cluster for trying what the processes of the others do, so that advice fits. */
import type { TlsDialler } from '@kvd/client';
import type { ReplicaHealth } from '@kvd/health';
import { httpCall, objectsIn, parseObject } from '../http.js';
import type { ReplicaReport } from '../replicas.js';

export interface Processes {
  /** The directory that `kvctl cluster` uses for this cluster. Empty: not known. */
  readonly directory: string;
  /** The states by the id of the replica. */
  readonly states: ReadonlyMap<number, NonNullable<ReplicaHealth['process']>>;
}

export const UNKNOWN_PROCESSES: Processes = { directory: '', states: new Map() };

const STATES = ['running', 'stopped', 'paused', 'cut-off'] as const;

/**
 * UNKNOWN_PROCESSES when all replicas answer, and when nobody can say: kvctl does not run this cluster, or the token
 * may not ask.
 */
export async function askProcesses(
  reports: readonly ReplicaReport[],
  timeoutMs: number,
  tls: TlsDialler | null,
): Promise<Processes> {
  const witness = reports.find(({ status }) => status['local'] === true);
  if (witness === undefined || reports.every(({ reachable }) => reachable)) return UNKNOWN_PROCESSES;
  try {
    const { body } = await httpCall('GET', witness.address, '/v1/local', timeoutMs, undefined, { tls });
    const { directory, replicas } = parseObject(body);
    const states = new Map(
      objectsIn(replicas).flatMap(({ id, state }) =>
        STATES.filter((each) => each === state).map((known) => [Number(id), known] as const),
      ),
    );
    return { directory: typeof directory === 'string' ? directory : '', states };
  } catch {
    // The output of `status` says everything else.
    return UNKNOWN_PROCESSES;
  }
}
