/** The result of replica.status(): the response of GET /v1/status (docs/HTTP.md), with the most useful fields typed. */
export interface ReplicaReport {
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
  readonly clusterId: string;
  /** Identifies the data directory. A directory that was lost and recreated has a different incarnation. */
  readonly incarnation: string;
  /** The last revision that it has applied. */
  readonly revision: number;
  readonly members: readonly {
    readonly id: number;
    readonly address: string;
    readonly role: 'voter' | 'learner' | 'witness';
    readonly connected: boolean;
  }[];
  readonly [field: string]: unknown;
}
