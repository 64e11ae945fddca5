/**
 * The context in which a command is applied, and the revision note: the metadata (author, time, reason) that the
 * history stores with each revision.
 */
import {
  type Command,
  nameOfOwner,
  type Origin,
  type Principal,
  type RevisionNote,
} from '@kvd/store-protocol';
import type { QuotaOwner } from '../auth/quota-owner.js';
import type { PreparedRanges, SlotTally } from '../kv/delete-ranges.js';
import type { Session } from '../session/session-table.js';
import type { StateModel } from './state-model.js';

export type CommandOf<Type> = Extract<Command, { readonly type: Type }>;

/** A slot holds fewer commands than this, so slot * COMMANDS_PER_SLOT + index identifies a command uniquely. */
export const COMMANDS_PER_SLOT = 2 ** 16;

export const NO_IDEMPOTENCY_KEY = new Uint8Array(0);

/** The context in which a command runs. */
export interface CommandContext {
  /** Identifies the command in the log: slot * COMMANDS_PER_SLOT + its index in the slot's batch. */
  readonly position: number;
  /** The leader's wall-clock time when it proposed the batch. */
  readonly wallMs: number;
  /** The on-disk keys of the ranges that the slot deletes or compares, read before apply began. */
  readonly ranges: PreparedRanges;
  /** Counts the keys that the slot's range deletions have deleted so far. All commands of the slot share it. */
  readonly slotTally: SlotTally;
  /**
   * During a point-in-time restore, the revision to restore: a command that creates several revisions must stop there.
   * Infinity on a running replica.
   */
  readonly lastRevision: number;
  /** Empty if the request had none. */
  readonly idempotencyKey: Uint8Array;
  /** The name of the requesting token. Empty if the request had no token. */
  readonly tokenName: string;
  readonly isAdmin: boolean;
  /** The token whose quota is charged for the keys written, or null if there is none. */
  readonly chargedPrincipal: Principal | null;
  /** Who will own the sessions, leases and journals that the command creates, for the limits on those. */
  readonly quotaOwner: QuotaOwner;
  /** The author to record in the history: the token's name, or else the name that the client claims. */
  readonly author: string;
  /** The reason that the client gave for the change, to record in the history. */
  readonly reason: string;
}

/**
 * Returns the history note for a revision that a client's command creates. `origin` is the command's session and
 * sequence number. If the command names no author, the name with which the session was opened is used.
 */
export function clientNote(
  model: StateModel,
  origin: Origin,
  context: CommandContext,
  session: Session | null,
): RevisionNote {
  return {
    wallMs: context.wallMs,
    session: origin.session,
    sequence: origin.sequence,
    idempotencyKey: context.idempotencyKey,
    principal: context.author === '' && session !== null ? nameOfOwner(session.principal) : context.author,
    reason: context.reason,
    clusterMs: model.historyClusterMs,
  };
}

/**
 * Returns the history note for a revision that no client requested, such as a lease expiry. `reason` becomes part of
 * the replicated state, so all releases must pass the same text.
 */
export function systemNote(model: StateModel, { wallMs }: CommandContext, reason: string): RevisionNote {
  return {
    wallMs,
    session: 0,
    sequence: 0,
    idempotencyKey: NO_IDEMPOTENCY_KEY,
    principal: '',
    reason,
    clusterMs: model.historyClusterMs,
  };
}
