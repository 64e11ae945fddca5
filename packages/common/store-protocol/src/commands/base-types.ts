/**
 * The basic types that commands, operations and results are built from.
 *
 * `_flavour` is a compile-time tag that keeps the different kinds of numbers from being mixed up.
 */

/**
 * Number of mutations that have changed something in the cluster. Each such mutation creates a new revision.
 */
export type Revision = number & { readonly _flavour?: 'Revision' };

/**
 * A session numbers a client's writes, so that a retry is applied only once. Its id is the position of the command that
 * opened it (log slot * 2^16 + index in that slot's batch of commands), so an id is never reused. 0: no session.
 */
export type SessionId = number & { readonly _flavour?: 'SessionId' };

/**
 * Identifies a mutation for deduplication: if the same (session, sequence) arrives again, it gets the stored result
 * (safety rule S8 in PROTOCOL.md).
 */
export interface Origin {
  readonly session: SessionId;
  /** The mutation's sequence number in its session, starting at 1. 0 without a session. */
  readonly sequence: number;
  /** The lowest sequence that the client is still waiting for. Results below it may be discarded. */
  readonly lowestUnanswered: number;
}

/**
 * The id of a lease, or 0 for no lease. It is the log position at which the lease was granted, or a number derived from
 * the id that the client chose.
 */
export type LeaseId = number & { readonly _flavour?: 'LeaseId' };

/** An entry of the key-value state. */
export interface Entry {
  readonly key: Uint8Array;
  /** Empty when only keys were requested. */
  readonly value: Uint8Array;
  readonly createRevision: Revision;
  readonly modRevision: Revision;
  /** 1 for a newly created key; incremented by every put. */
  readonly version: number;
  /** 0: no lease. */
  readonly lease: LeaseId;
  /** The lease's id if it is above 2^53 - 1 (lease-id.ts). It is not sent to kvd's own clients. */
  readonly leaseId?: bigint;
  /** When the key expires, in milliseconds since 1970. Absent if it was stored without a time to live (TTL). */
  readonly expiresMs?: number;
}
