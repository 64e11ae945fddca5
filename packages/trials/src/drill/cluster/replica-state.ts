/** Reads the state of a replica over HTTP, as far as drills need it. */
import { request } from '../http.js';

/** From GET /v1/status. */
export interface ReplicaState {
  readonly id: number;
  readonly role: string;
  /** Missing before the cluster is founded. */
  readonly clusterId?: string | null;
  readonly leader: number | null;
  /** The ballot that it has promised last, as in `3.1`. */
  readonly ballot: string;
  readonly chosenThrough: number;
  readonly appliedThrough: number;
  readonly stateHash: string;
  readonly incarnation: string;
  readonly ready: boolean;
  /** The roles that chaos keeps down. */
  readonly down?: readonly string[];
}

const ASK_MS = 1_000;

/** Returns null when there is no answer within a second. */
export async function askState(address: string): Promise<ReplicaState | null> {
  try {
    const { status, body } = await request(address, { method: 'GET', path: '/v1/status' }, ASK_MS);
    return status === 200 ? (JSON.parse(body) as ReplicaState) : null;
  } catch {
    return null;
  }
}
