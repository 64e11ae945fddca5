/** What the reference model knows about a command besides its content, and the notes and plain results that it gives commands. */
import {
  type Command,
  type CommandResult,
  type ErrorCode,
  nameOfOwner,
  type Origin,
  type Principal,
  type RevisionNote,
} from '@kvd/store-protocol';

export const DONE: CommandResult = { type: 'done' };

export type Mutation = Extract<Command, { readonly origin: Origin }>;
export type CommandOf<Type extends Command['type']> = Extract<Command, { type: Type }>;

/** The sender of a command, and its position in the log. */
export interface ModelCommandContext {
  readonly position: number;
  readonly wallMs: number;
  /** The idempotency key, or empty for none. */
  readonly idempotencyKey: Uint8Array;
  /** The name of the requesting token. */
  readonly tokenName: string;
  /** The owner id of the requesting token's sessions, leases and keys. */
  readonly owner: string;
  /** The token that is charged for the keys that the command writes, or null for none. */
  readonly writer: Principal | null;
  /** The cluster version of the slot. */
  readonly clusterVersion: number;
  readonly isAdmin: boolean;
  /** The author and the reason to record in the note. An empty author stands for the session's owner. */
  readonly author: string;
  readonly reason: string;
  /** True if the command reads more ranges than its slot allows. */
  readonly exceedsRangeLimit: boolean;
}

export function noteOf(
  context: ModelCommandContext,
  origin: Origin | null,
  sessionOwner: string,
): RevisionNote {
  return {
    wallMs: context.wallMs,
    session: origin?.session ?? 0,
    sequence: origin?.sequence ?? 0,
    idempotencyKey: context.idempotencyKey,
    principal: context.author === '' ? nameOfOwner(sessionOwner) : context.author,
    reason: context.reason,
  };
}

/** The note of a revision that kvd makes on its own. It has no author and no session. */
export function systemNoteOf(context: ModelCommandContext, reason: string): RevisionNote {
  return noteOf({ ...context, author: '', reason }, null, '');
}

export function error(code: ErrorCode): CommandResult {
  return { type: 'error', code, message: '' };
}
