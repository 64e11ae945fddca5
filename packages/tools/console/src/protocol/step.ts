/**
 * A protocol step: one event at a replica, such as a proposal, a disk write or an election, as reported by `GET
 * /v1/live` and by the simulator's trace files (LIVE.md).
 *
 * The fields are those of the JSON format. Which of them are present depends on `type`.
 */

export interface Step {
  readonly type: string;
  /** The time of the event, in ms. */
  readonly at: number;
  readonly replica?: number;
  readonly slot?: number;
  /** Written `round.replica`, such as `2.3`. */
  readonly ballot?: string;
  /** For a proposal: the kind of value. `commands` and `bytes` give its size. */
  readonly value?: 'batch' | 'configuration' | 'noop';
  readonly commands?: number;
  readonly bytes?: number;
  /** For a proposal: the names of the requests in the slot. */
  readonly requests?: readonly string[];
  /** The name that identifies a request across steps. */
  readonly request?: string;
  /** For a request: its operation, such as `put`. */
  readonly kind?: string;
  readonly key?: string | null;

  /** For a request, its origin: `client`, `self`, or a replica's id. For a message, its sender. */
  readonly from?: number | string;
  readonly to?: number;
  /** For a forwarded request: its name at the leader. */
  readonly as?: string;
  /** For a read: whether its read round (Raft: ReadIndex) has started (`asked`) or completed (`confirmed`). */
  readonly phase?: 'asked' | 'confirmed';
  readonly revision?: number | null;
  readonly error?: string | null;
  readonly leader?: number;
  /** For an election: why the replica campaigned. */
  readonly why?: string;
  /** For `role-killed` and `role-restored`: the Paxos role affected by fault injection. */
  readonly role?: string;
  /** On the leader's step: the other replicas that had voted. */
  readonly votes?: readonly number[];
  /** True if the cause of this step has not been reported: the report is late, or was lost. */
  readonly untold?: true;
  /** For a message in a simulator trace: its type. `arrives` is the time of delivery, or null if it was lost. */
  readonly message?: string;
  readonly arrives?: number | null;
  /** For the verdict that ends a trace: the violated safety rule, or null if all rules held. */
  readonly rule?: string | null;
  readonly text?: string;
}

/** The stages that a replica passes through in a slot. */
export const STAGES = ['accepted', 'durable', 'chosen', 'applied'] as const;
export type Stage = (typeof STAGES)[number];
