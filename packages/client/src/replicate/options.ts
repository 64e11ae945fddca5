/** The options of kv.replicate() and of do(). */
import { checkOptions } from '@kvd/protocol';
import { bad, checkObject, checkSignal } from '../checks.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import type { ApplyContext } from './machine.js';

export interface ReplicateOptions<State extends object, Command, Result> extends OperationOptions {
  /** The newest version of apply() that this program knows, from 1 on. */
  readonly version: number;
  /** The state to begin with, when the object is new. */
  readonly initial: () => State;
  /**
   * Changes the state in place and answers, or throws, and then nothing has changed. It must depend on its arguments
   * alone: no clock, no randomness, nothing from outside. State, commands and answers are JSON.
   */
  apply(state: State, command: Command, context: ApplyContext): Result;
  /** Time in ms after which a copy that is gone does not hold up a higher version. Default: 10,000. */
  readonly ttlMs?: number;
}

export interface DoOptions extends MutationOptions {
  /** Names the command: the same id within an hour gets the same answer, and is done once. Up to 256 bytes. */
  readonly id?: string;
}

const ID_BYTES_MAX = 256;

/** @throws KvdError KVD_BAD_REQUEST */
export function checkReplicateOptions<State extends object, Command, Result>(
  options: ReplicateOptions<State, Command, Result>,
): void {
  const { version, signal } = checkObject('options', options);
  if (!Number.isSafeInteger(version) || version < 1)
    throw bad(`version: ${version} is not a whole number from 1`);
  if (typeof options.initial !== 'function' || typeof options.apply !== 'function')
    throw bad('initial and apply: functions are expected');
  checkSignal(signal);
  // Other functions may be helpers that apply() calls through `this`.
  const shared = Object.entries(options).filter(
    ([name, value]) => name !== 'version' && name !== 'ttlMs' && typeof value !== 'function',
  );
  checkOptions(Object.fromEntries(shared));
}

/** @throws KvdError KVD_BAD_REQUEST */
export function checkId(id: string | undefined): void {
  if (id !== undefined && (typeof id !== 'string' || id === '' || Buffer.byteLength(id) > ID_BYTES_MAX))
    throw bad(`id: text of 1 to ${ID_BYTES_MAX} bytes is expected`);
}
