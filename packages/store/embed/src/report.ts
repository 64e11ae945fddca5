/**
 * The result of `replica.status()`. It is the response of `GET /v1/status` (docs/reference/HTTP.md), with the most useful fields
 * typed.
 */
export interface ReplicaReport {
  /** The replica's id in its cluster. */
  readonly id: number;
  /**
   * `founding`: waiting for the other replicas in `peers`. `learner`: waiting to be added as a member, or to catch up.
   */
  readonly role: 'leader' | 'follower' | 'candidate' | 'learner' | 'witness' | 'founding' | 'stopped';
  /** Why it is not an ordinary member; empty if it is. */
  readonly reason: string;
  /** Whether it can serve linearizable requests, by itself or through the leader. */
  readonly ready: boolean;
  /** Why no other replica should be stopped yet, although this one is responding. Absent if it is caught up. */
  readonly catchingUp?: string;
  /** The id of the leader as known to this replica, or 0 if there is none. */
  readonly leader: number;
  /** Identifies the cluster. All its replicas report the same id. */
  readonly clusterId: string;
  /** Identifies the data directory. A directory that was lost and recreated has a different incarnation. */
  readonly incarnation: string;
  /** The last revision that it has applied. */
  readonly revision: number;
  /** The members of the cluster, and whether this replica is connected to each. */
  readonly members: readonly {
    readonly id: number;
    readonly address: string;
    readonly role: 'voter' | 'learner' | 'witness';
    readonly connected: boolean;
  }[];
  readonly [field: string]: unknown;
}
