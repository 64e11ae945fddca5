/**
 * The options of `kv.replicate()`, which opens a replicated object, and of that object's do(), which submits a command.
 * A replicated object is an application-defined state machine: every process applies the same commands in the same
 * order.
 */
import { checkOptions } from '@kvd/store-protocol';
import { badRequest, checkObject, checkSignal } from '../checks.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import type { ApplyContext } from './machine.js';

/** Options of `kv.replicate()`, which define the state machine. */
export interface ReplicateOptions<State extends object, Command, Result> extends OperationOptions {
  /**
   * The newest version of apply() that this application supports, starting at 1. A version takes effect once all
   * running processes support it; apply() sees the one in effect as `context.version`.
   */
  readonly version: number;
  /**
   * The oldest version whose rules apply() still has. The program fails with KVD_LEVEL_TOO_LOW instead of applying a
   * command that needs older ones. It is required if `version` is above 1.
   */
  readonly oldestVersion?: number;
  /** Returns the initial state of a new object. */
  readonly initial: () => State;
  /**
   * Mutates the state in place and returns a result. If it throws, the state is unchanged. It must be deterministic and
   * depend only on its arguments: no clock, no randomness, no external input. State, commands and results are JSON:
   * a `Date` in a command arrives as a string.
   *
   * A command that stores anything but plain JSON in the state is rejected. A command costs what it reads and changes,
   * however large the state is. The state is a proxy, which `structuredClone()` refuses. An object that is stored in
   * two places becomes two copies when the command ends.
   */
  apply(state: State, command: Command, context: ApplyContext): Result;
  /** The TTL in ms, after which an unreachable process no longer blocks a version upgrade. Default: 10,000. */
  readonly ttlMs?: number;
}

/** Options of a replicated object's do(). */
export interface DoOptions extends MutationOptions {
  /**
   * An idempotency key: within an hour, commands with the same id are applied once and get the same result. Up to 256
   * bytes.
   *
   * A different command with that id fails with KVD_IDEMPOTENCY_CONFLICT.
   */
  readonly id?: string;
}

/** @throws KvdError KVD_BAD_REQUEST */
export function checkReplicateOptions<State extends object, Command, Result>(
  options: ReplicateOptions<State, Command, Result>,
): void {
  const { version, oldestVersion = 1, signal } = checkObject('options', options);
  if (!Number.isSafeInteger(version) || version < 1)
    throw badRequest(`version: ${version} is not a positive integer`);
  if (version > 1 && options.oldestVersion === undefined)
    throw badRequest(
      `oldestVersion: version is ${version}, so say which is the oldest version whose rules apply() still has. Without those rules, a replay would change the past`,
    );
  if (!Number.isSafeInteger(oldestVersion) || oldestVersion <= 0 || oldestVersion > version)
    throw badRequest(`oldestVersion: ${oldestVersion} is not an integer from 1 to version ${version}`);
  if (typeof options.initial !== 'function' || typeof options.apply !== 'function')
    throw badRequest('initial and apply: expected functions');
  checkSignal(signal);
  // Check the remaining, general options. Functions are exempt: they may be helpers that apply() calls through `this`.
  const shared = Object.entries(options).filter(
    ([name, value]) => !['version', 'oldestVersion', 'ttlMs'].includes(name) && typeof value !== 'function',
  );
  checkOptions(Object.fromEntries(shared));
}
