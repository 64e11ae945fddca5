/**
 * The context in which a command is applied, and the revision note: the metadata (author, time, reason) that the
 * history stores with each revision.
 */
import { type Command, nameOfOwner, type Origin, type Principal, type RevisionNote } from '@kvd/protocol';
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
  /** A number that identifies the slot and the command's index in its batch. */
  readonly position: number;
  /** The leader's wall-clock time when it proposed the batch. */
  readonly wallMs: number;
  /** The key ranges that were prefetched for the slot. */
  readonly ranges: PreparedRanges;
  /** Totals that all commands of the slot share. */
  readonly slotTally: SlotTally;
  /**
   * The target of a point-in-time restore, at which a command that creates several revisions must stop. Infinity on a
   * replica.
   */
  readonly lastRevision: number;
  /** Empty if the request had none. */
  readonly idempotencyKey: Uint8Array;
  /** The name of the requesting token. Empty if the request had no token. */
  readonly tokenName: string;
  readonly isAdmin: boolean;
  /** The token whose quota is charged for the keys written, or null if there is none. */
  readonly chargedPrincipal: Principal | null;
  /** The owner of the requesting token, used to decide whether it may acquire more resources. */
  readonly quotaOwner: QuotaOwner;
  /** The author to record in the history: the token's name, or else the name that the client claims. */
  readonly author: string;
  /** The reason that the client gave for the change, to record in the history. */
  readonly reason: string;
}

/** Returns the history note for a revision that a client's command creates. */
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

/** Returns the history note for a revision that no client requested. `reason` is replicated, and must never change. */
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
