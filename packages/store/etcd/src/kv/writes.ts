/**
 * Sends the writes of etcd clients to the local replica, as kvd commands (mutations) for the replicated log.
 *
 * Each command gets an `origin`: a session id and a sequence number, which ensure that a retried command is applied at
 * most once. A command can also be wrapped in a "guarded" command, which adds preconditions. The wrapper then carries
 * the origin, and the inner command has NO_ORIGIN.
 */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type GuardableCommand,
  type GuardedCommand,
  type LeaseId,
  NO_ORIGIN,
  type Origin,
  type Revision,
  type TxnOperation,
} from '@kvd/store-protocol';
import type { Caller } from '../ports.js';
import { status } from '../services/status.js';
import type { TxnConditions } from './compares.js';
import { successOf, type SuccessOf } from './reads.js';

type WithOrigin = Extract<Command, { readonly origin: Origin }>;
/** A mutation without its origin. The conditional type applies `Omit` to each member of the union separately. */
export type EtcdMutation = WithOrigin extends infer C
  ? C extends WithOrigin
    ? Omit<C, 'origin'>
    : never
  : never;

/**
 * Applies a mutation, and returns its result, which must have the given `type`.
 * @throws StatusError; if its message is "request timed out", the mutation may have been applied
 */
export async function mutate<Type extends CommandResult['type']>(
  { replicaClient, userId, timeoutMs }: Caller,
  command: EtcdMutation,
  type: Type,
): Promise<SuccessOf<Type>> {
  const response = await replicaClient.session.mutate(timeoutMs, (origin) =>
    encodeCommand({ ...command, origin } as WithOrigin),
  );
  return successOf(response, type, userId);
}

/** A mutation that may have preconditions, without its origin. */
export type GuardableMutation = Extract<EtcdMutation, { readonly type: GuardableCommand['type'] }>;
/**
 * `historyFrom`: the compact revision must be below this revision. `authRevision`: the counter of changes to users and
 * roles must have this value. For both, 0 means no precondition.
 */
type Preconditions = Partial<Pick<GuardedCommand, 'historyFrom' | 'authRevision'>>;

/** Wraps `command` so that it is applied only if the preconditions hold at its position in the log. */
export function guarded(command: GuardableCommand, preconditions: Preconditions): EtcdMutation {
  return { type: 'guarded', historyFrom: 0, authRevision: 0, ...preconditions, command };
}

/**
 * Applies a mutation that changes no key and so creates no revision, such as a lease grant. Returns the revision that
 * was current when it was applied, for the response header, and the lease that it granted, or 0.
 * @throws StatusError
 */
export function mutateAtRevision(
  caller: Caller,
  command: GuardableMutation,
  preconditions: Preconditions = {},
): Promise<{ readonly revision: Revision; readonly lease: LeaseId }> {
  return mutate(caller, guarded({ ...command, origin: NO_ORIGIN }, preconditions), 'applied');
}

/** Sends a transaction. `compares` are conditions on single keys, and `ranges` conditions on key ranges. */
export function transact(
  caller: Caller,
  { compares, ranges = [] }: Pick<TxnConditions, 'compares'> & Partial<TxnConditions>,
  success: readonly TxnOperation[],
  failure: readonly TxnOperation[] = [],
  preconditions?: Preconditions,
): Promise<SuccessOf<'txn'>> {
  const txn = { type: 'txn', compares, success, failure, ...(ranges.length > 0 && { ranges }) } as const;
  const isGuarded = preconditions !== undefined;
  return mutate(caller, isGuarded ? guarded({ ...txn, origin: NO_ORIGIN }, preconditions) : txn, 'txn');
}

/**
 * Awaits reads that follow an applied mutation. Any failure, for example a compacted revision, is reported as a
 * timeout, which tells the client that the mutation may have been applied.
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
  { replicaClient, userId, timeoutMs }: Caller,
  command: Extract<Command, { type: 'compact' | 'lease-keep-alive' }>,
  type: Type,
): Promise<SuccessOf<Type>> {
  const response = await replicaClient.request({
    type: 'mutate',
    timeoutMs,
    command: encodeCommand(command),
  });
  return successOf(response, type, userId);
}
