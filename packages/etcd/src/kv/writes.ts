/** Sends mutations through the replica. Each gets a session sequence number, so that it is applied at most once. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type GuardableCommand,
  type GuardedCommand,
  GUARDS_VERSION,
  type LeaseId,
  NO_ORIGIN,
  type Origin,
  type Revision,
  type TxnOperation,
} from '@kvd/protocol';
import type { Caller } from '../ports.js';
import { status } from '../services/status.js';
import type { TxnConditions } from './compares.js';
import { successOf, type SuccessOf } from './reads.js';

type WithOrigin = Extract<Command, { readonly origin: Origin }>;
/** A mutation without its origin (session and sequence number). */
export type EtcdMutation = WithOrigin extends infer C
  ? C extends WithOrigin
    ? Omit<C, 'origin'>
    : never
  : never;

/**
 * Applies a mutation.
 * @throws StatusError; if its message is "request timed out", the mutation may have been applied
 */
export async function mutate<Type extends CommandResult['type']>(
  { replicaClient, token, timeoutMs }: Caller,
  command: EtcdMutation,
  type: Type,
): Promise<SuccessOf<Type>> {
  const response = await replicaClient.session.mutate(timeoutMs, (origin) =>
    encodeCommand({ ...command, origin } as WithOrigin),
  );
  return successOf(response, type, token);
}

/** A mutation that may have preconditions, without its origin. */
export type GuardableMutation = Extract<EtcdMutation, { readonly type: GuardableCommand['type'] }>;
type Preconditions = Partial<Pick<GuardedCommand, 'historyFrom' | 'authRevision'>>;

/**
 * Whether the cluster version (`level`) supports guarded commands, whose preconditions are checked when they are
 * applied. Until it does, preconditions are checked only before a command is sent.
 */
export function supportsGuardedCommands({ ports }: Caller): boolean {
  return ports.replica.status().level >= GUARDS_VERSION;
}

/** Wraps `command` so that it is applied only if the preconditions hold at its position in the log. */
export function guarded(command: GuardableCommand, preconditions: Preconditions): EtcdMutation {
  return { type: 'guarded', historyFrom: 0, authRevision: 0, ...preconditions, command };
}

/**
 * Applies a mutation that creates no revision. Returns the revision at which it was applied, and the lease if it
 * granted one. Without guards, the revision is the one that this replica has reached afterward.
 * @throws StatusError
 */
export async function mutateAtRevision(
  caller: Caller,
  command: GuardableMutation,
  preconditions: Preconditions = {},
): Promise<{ readonly revision: Revision; readonly lease: LeaseId }> {
  if (supportsGuardedCommands(caller))
    return mutate(caller, guarded({ ...command, origin: NO_ORIGIN }, preconditions), 'applied');
  const result = await mutate(caller, command, command.type === 'lease-grant' ? 'lease' : 'done');
  return {
    revision: caller.ports.replica.status().revision,
    lease: result.type === 'lease' ? result.lease : 0,
  };
}

/**
 * Sends a transaction. The field `ranges` requires a cluster version that not all members may support, so it is omitted
 * unless needed.
 */
export function transact(
  caller: Caller,
  { compares, ranges = [] }: Pick<TxnConditions, 'compares'> & Partial<TxnConditions>,
  success: readonly TxnOperation[],
  failure: readonly TxnOperation[] = [],
  preconditions?: Preconditions,
): Promise<SuccessOf<'txn'>> {
  const txn = { type: 'txn', compares, success, failure, ...(ranges.length > 0 && { ranges }) } as const;
  const isGuarded = preconditions !== undefined && supportsGuardedCommands(caller);
  return mutate(caller, isGuarded ? guarded({ ...txn, origin: NO_ORIGIN }, preconditions) : txn, 'txn');
}

/**
 * Reads the results of a mutation that has been applied. If that fails, for example because the history was compacted,
 * the error must not imply that nothing was applied.
 */
export async function readAfterChange<Result>(reading: Promise<Result>): Promise<Result> {
  try {
    return await reading;
  } catch {
    throw status('timedOut');
  }
}

/**
 * Sends an idempotent command, which is safe to repeat.
 * @throws StatusError
 */
export async function sendIdempotent<Type extends CommandResult['type']>(
  { replicaClient, token, timeoutMs }: Caller,
  command: Extract<Command, { type: 'compact' | 'lease-keep-alive' }>,
  type: Type,
): Promise<SuccessOf<Type>> {
  const response = await replicaClient.request({
    type: 'mutate',
    timeoutMs,
    command: encodeCommand(command),
  });
  return successOf(response, type, token);
}
