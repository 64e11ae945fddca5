/** Translates the failures of the host's parts, which carry the daemon's exit codes and name its flags. */
import {
  EXIT,
  type ExitCode,
  HOST_OPTION_TABLE,
  OtherServiceError,
  StartError,
  withCamelCaseNames,
} from '@kvd/host';
import { type ErrorCode, KvdError, messageOf, withCause } from '@kvd/protocol/base';

const ERROR_CODES: Readonly<Record<ExitCode, ErrorCode>> = {
  [EXIT.clean]: 'KVD_CLOSED',
  [EXIT.badUsage]: 'KVD_BAD_REQUEST',
  [EXIT.directory]: 'KVD_STORAGE',
  [EXIT.storage]: 'KVD_STORAGE',
  [EXIT.portTaken]: 'KVD_UNAVAILABLE',
  [EXIT.removed]: 'KVD_UNAVAILABLE',
  [EXIT.internal]: 'KVD_INTERNAL',
};

export function hostError(exitCode: ExitCode, reason: string): KvdError {
  return new KvdError(ERROR_CODES[exitCode], withCamelCaseNames(HOST_OPTION_TABLE, reason), 'not-done');
}

export function asKvdError(error: unknown): KvdError {
  if (error instanceof KvdError) return error;
  if (error instanceof OtherServiceError) return new KvdError('KVD_WRONG_CLUSTER', error.message);
  return withCause(
    hostError(error instanceof StartError ? error.exitCode : EXIT.internal, messageOf(error)),
    error,
  );
}
