/**
 * Erasures: deletions of keys together with all their past values (docs/internals/ERASURE.md). This file defines what
 * can be erased, the permanent record of an erasure, and the report on how far the replicas have purged their files.
 */
import type { ReplicaId } from '@kvd/protocol';
import type { Revision } from '../commands/base-types.js';

/** Erasures are numbered from 1, in the order of the log. 0 means none. */
export type ErasureId = number & { readonly _flavour?: 'ErasureId' };

/** What an erasure covers, as it is recorded. */
export type ErasureTarget =
  | { readonly type: 'key'; readonly key: Uint8Array }
  /** All keys that begin with the prefix, which is not empty. Keys below `kvd/` match only if it begins with that. */
  | {
      readonly type: 'prefix';
      readonly prefix: Uint8Array;
      /** Set only in a replica's own records of erasures that an older cluster version has applied. */
      readonly includesSystemKeys?: true;
    }
  /** A job in any state, or one that has ended: its data, steps, progress, result and error. */
  | { readonly type: 'job'; readonly queue: string; readonly id: string }
  | { readonly type: 'journal-entry'; readonly journal: string; readonly index: number };

/** The permanent record of an erasure. */
export interface Erasure {
  /** The id of the erasure. */
  readonly id: ErasureId;
  /** The revision that the erasure created. It has erased all earlier versions of the keys. */
  readonly revision: Revision;
  /** What was erased. */
  readonly target: ErasureTarget;
  /** The number of keys that existed and were deleted. */
  readonly erased: number;
  /** Who erased, as in the history. Empty if that was not given. */
  readonly principal: string;
  /** Why, as in the history. Empty if that was not given. */
  readonly reason: string;
  /** When the erasure was applied, in ms since 1970. */
  readonly wallMs: number;
  /** When all members had purged their files, in ms since 1970. Null until then. */
  readonly completedMs: number | null;
}

/** How far a member has purged its files, as the leader knows it. */
export interface PurgeProgress {
  /** The id of the member. */
  readonly id: ReplicaId;
  /** The member's files contain nothing that this erasure or an earlier one has erased. Null if it has not reported. */
  readonly purgedThrough: ErasureId | null;
  /** What its next purge is waiting for, in words. Empty if it has nothing to do. */
  readonly waitingFor: string;
  /** The quarantined directories in its data directory. kvd never changes them, so they may contain erased values. */
  readonly quarantined: readonly string[];
}

/** The response to the request `erasures`. */
export interface ErasuresPage {
  /** In ascending order. */
  readonly erasures: readonly Erasure[];
  /** The `after` of the request for the next page, or null if this is the last one. */
  readonly next: ErasureId | null;
  readonly members: readonly PurgeProgress[];
}
