/** Sends changes through the replica. Each has a number, so that it is done at most once. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type GuardableCommand,
  type GuardedCommand,
  GUARDS_LEVEL,
  type LeaseId,
  NO_ORIGIN,
  type Origin,
  type Revision,
  type TxnOperation,
} from '@kvd/protocol';
import type { Caller } from '../ports.js';
import { status } from '../services/status.js';
import type { Guards } from './compares.js';
import { successOf, type Success } from './reads.js';

type WithOrigin = Extract<Command, { readonly origin: Origin }>;
/** A change without its number. */
export type Change = WithOrigin extends infer C ? (C extends WithOrigin ? Omit<C, 'origin'> : never) : never;

/** Does a change. @throws StatusError; when it says "request timed out", the change may have been done */
export async function change<Type extends CommandResult['type']>(
  { asker, token, timeoutMs }: Caller,
  command: Change,
  type: Type,
): Promise<Success<Type>> {
  const response = await asker.session.mutate(timeoutMs, (origin) =>
    encodeCommand({ ...command, origin } as WithOrigin),
  );
  return successOf(response, type, token);
}

/** A change that may have preconditions, without its number. */
export type GuardableChange = Extract<Change, { readonly type: GuardableCommand['type'] }>;
type Preconditions = Partial<Pick<GuardedCommand, 'historyFrom' | 'authRevision'>>;

/** Until all members can apply guarded commands, preconditions are checked only before a command is sent. */
export function hasGuards({ ports }: Caller): boolean {
  return ports.replica.status().level >= GUARDS_LEVEL;
}

/** The change that applies `command` if the preconditions hold at its place in the log. */
export function guarded(command: GuardableCommand, preconditions: Preconditions): Change {
  return { type: 'guarded', historyFrom: 0, authRevision: 0, ...preconditions, command };
}

/**
 * Does a change that makes no revision. Returns the revision at which it was applied, and the lease if it granted one.
 * Without guards, the revision is the one that this replica has reached afterwards.
 * @throws StatusError
 */
export async function changeAtRevision(
  caller: Caller,
  command: GuardableChange,
  preconditions: Preconditions = {},
): Promise<{ readonly revision: Revision; readonly lease: LeaseId }> {
  if (hasGuards(caller))
    return change(caller, guarded({ ...command, origin: NO_ORIGIN }, preconditions), 'applied');
  const result = await change(caller, command, command.type === 'lease-grant' ? 'lease' : 'done');
  return {
    revision: caller.ports.replica.status().revision,
    lease: result.type === 'lease' ? result.lease : 0,
  };
}

/** The field `ranges` needs a level that not all members may have, so it is left out where it is not needed. */
export function transact(
  caller: Caller,
  { compares, ranges = [] }: Pick<Guards, 'compares'> & Partial<Guards>,
  success: readonly TxnOperation[],
  failure: readonly TxnOperation[] = [],
  preconditions?: Preconditions,
): Promise<Success<'txn'>> {
  const txn = { type: 'txn', compares, success, failure, ...(ranges.length > 0 && { ranges }) } as const;
  const isGuarded = preconditions !== undefined && hasGuards(caller);
  return change(caller, isGuarded ? guarded({ ...txn, origin: NO_ORIGIN }, preconditions) : txn, 'txn');
}

/**
 * Reads the results of a change that was done. If that fails, for instance because the history was compacted, the
 * error must not say that nothing was done.
 */
export async function readAfterChange<Answer>(reading: Promise<Answer>): Promise<Answer> {
  try {
    return await reading;
  } catch {
    throw status('timedOut');
  }
}

/** Does a command that may be repeated without harm. @throws StatusError */
export async function repeatable<Type extends CommandResult['type']>(
  { asker, token, timeoutMs }: Caller,
  command: Extract<Command, { type: 'compact' | 'lease-keep-alive' }>,
  type: Type,
): Promise<Success<Type>> {
  const response = await asker.request({ type: 'mutate', timeoutMs, command: encodeCommand(command) });
  return successOf(response, type, token);
}
