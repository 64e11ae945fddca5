/** Sends changes through the replica. Each has a number, so that it is done at most once. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type Origin,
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

/** The field `ranges` needs a level that not all members may have, so it is left out where it is not needed. */
export function transact(
  caller: Caller,
  { compares, ranges = [] }: Pick<Guards, 'compares'> & Partial<Guards>,
  success: readonly TxnOperation[],
  failure: readonly TxnOperation[] = [],
): Promise<Success<'txn'>> {
  return change(
    caller,
    { type: 'txn', compares, success, failure, ...(ranges.length > 0 && { ranges }) },
    'txn',
  );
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
