/**
 * Queries a replica of a local cluster for the process states of the other replicas, so that `kvctl status` can tell a
 * stopped replica from a paused or partitioned one, and suggest the right command.
 */
import type { TlsDialler } from '@kvd/client';
import type { ReplicaHealth } from '@kvd/diagnostics';
import { httpCall, objectsIn, parseObject } from '../http.js';
import type { ReplicaReport } from '../replicas.js';

export interface ProcessStates {
  /** The directory that `kvctl cluster` uses for this cluster. Empty if unknown. */
  readonly directory: string;
  /** Process states by replica id. */
  readonly states: ReadonlyMap<number, NonNullable<ReplicaHealth['process']>>;
}

export const UNKNOWN_PROCESSES: ProcessStates = { directory: '', states: new Map() };

const STATES = ['running', 'stopped', 'paused', 'cut-off'] as const;

/**
 * Returns UNKNOWN_PROCESSES if all replicas respond, or if the states are not available because kvctl does not manage
 * this cluster or the token lacks permission.
 */
export async function fetchProcessStates(
  reports: readonly ReplicaReport[],
  timeoutMs: number,
  tls: TlsDialler | null,
): Promise<ProcessStates> {
  const localReplica = reports.find(({ status }) => status['local'] === true);
  if (localReplica === undefined || reports.every(({ reachable }) => reachable)) return UNKNOWN_PROCESSES;
  try {
    const { body } = await httpCall('GET', localReplica.address, '/v1/local', timeoutMs, undefined, { tls });
    const { directory, replicas } = parseObject(body);
    const states = new Map(
      objectsIn(replicas).flatMap(({ id, state }) =>
        STATES.filter((each) => each === state).map((known) => [Number(id), known] as const),
      ),
    );
    return { directory: typeof directory === 'string' ? directory : '', states };
  } catch {
    // The rest of the `status` output is still available.
    return UNKNOWN_PROCESSES;
  }
}
