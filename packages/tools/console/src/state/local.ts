/**
 * Lets the web console inject faults, such as killing or pausing a replica. This works only on a local test cluster,
 * started by `kvctl cluster`, which serves `/v1/local`.
 */
import { signal } from '@preact/signals';
import { call, callJson } from '../api/call.js';

/** `cut-off` means running, but partitioned from all other replicas. */
export type ProcessState = 'running' | 'stopped' | 'paused' | 'cut-off';

export interface LocalClusterInfo {
  /** Where `kvctl cluster` keeps the cluster. */
  readonly directory?: string;
  readonly replicas: readonly {
    readonly id: number;
    readonly address: string;
    readonly state: ProcessState;
  }[];
  /** The fault-injection tests that this cluster offers. */
  readonly drills: readonly { readonly name: string; readonly title: string }[];
  /** Network links that are temporarily cut. */
  readonly cuts?: readonly { readonly between: readonly [number, number]; readonly endsInMs: number }[];
}

export type Fault = 'kill' | 'restart' | 'pause' | 'resume' | 'cut-off' | 'reconnect' | 'wipe';

/** Null if this is not a local test cluster. */
export const localCluster = signal<LocalClusterInfo | null>(null);

/** The state of a replica's process, or undefined if it is not known. */
export function processStateOf(id: number): ProcessState | undefined {
  return localCluster.value?.replicas.find((replica) => replica.id === id)?.state;
}

export async function refreshLocalCluster(): Promise<void> {
  try {
    localCluster.value = await callJson<LocalClusterInfo>('/v1/local');
  } catch {
    // Keep the previous value: the cluster is still local while its replica restarts.
  }
}

/** @throws ApiError */
export async function injectFault(request: object): Promise<void> {
  await call('/v1/local', { method: 'POST', body: request });
  await refreshLocalCluster();
}
