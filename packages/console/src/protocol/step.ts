/**
 * A protocol step of a replica, as reported by `GET /v1/live` and by the simulator's trace files (LIVE.md).
 */

export interface Step {
  readonly type: string;
  readonly at: number;
  readonly replica?: number;
  readonly slot?: number;
  readonly ballot?: string;
  readonly value?: 'batch' | 'configuration' | 'noop';
  readonly commands?: number;
  readonly bytes?: number;
  readonly requests?: readonly string[];
  readonly request?: string;
  readonly kind?: string;
  readonly key?: string | null;

  /** For a request, its origin: `client`, `self`, or a replica's id. For a message, its sender. */
  readonly from?: number | string;
  readonly to?: number;
  readonly as?: string;
  readonly phase?: 'asked' | 'confirmed';
  readonly revision?: number | null;
  readonly error?: string | null;
  readonly leader?: number;
  readonly why?: string;
  readonly role?: string;
  /** On the leader's step: the other replicas that had voted. */
  readonly votes?: readonly number[];
  /** True if the cause of this step has not been reported: the report is late, or was lost. */
  readonly untold?: true;
  /** For messages in a trace. `arrives` is null when the message was lost. */
  readonly message?: string;
  readonly arrives?: number | null;
  /** For the verdict at the end of a trace. `rule` is null when all rules held. */
  readonly rule?: string | null;
  readonly text?: string;
}

/** The stages that a replica passes through in a slot. */
export const STAGES = ['accepted', 'durable', 'chosen', 'applied'] as const;
export type Stage = (typeof STAGES)[number];
