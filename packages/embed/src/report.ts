/** What replica.status() tells: the answer of GET /v1/status (docs/HTTP.md), of which the most useful fields are typed. */
export interface ReplicaReport {
  readonly id: number;
  /** `founding`: it waits for the others in `peers`. `learner`: it waits to be made a member, or to catch up. */
  readonly role: 'leader' | 'follower' | 'candidate' | 'learner' | 'witness' | 'founding' | 'stopped';
  /** Why it is not an ordinary member; empty if it is. */
  readonly reason: string;
  /** Can it answer linearizable requests, itself or through the leader? */
  readonly ready: boolean;
  /** Why no other replica should be stopped yet, although this one answers. Absent: it keeps up. */
  readonly catchingUp?: string;
  /** The number of the leader that it knows; 0: none. */
  readonly leader: number;
  readonly clusterId: string;
  /** Identifies the data directory: one that was lost and made again has another value. */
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
