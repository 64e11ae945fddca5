/** Translates the failures of the host's parts into error codes. */
import { type FailureKind, OtherServiceError, StartError } from '@kvd/host';
import { type ErrorCode, KvdError, messageOf, withCause } from '@kvd/protocol';

const ERROR_CODES: Readonly<Record<FailureKind | 'internal', ErrorCode>> = {
  badUsage: 'KVD_BAD_REQUEST',
  directory: 'KVD_STORAGE',
  storage: 'KVD_STORAGE',
  portTaken: 'KVD_UNAVAILABLE',
  removed: 'KVD_UNAVAILABLE',
  internal: 'KVD_INTERNAL',
};

export function hostError(kind: keyof typeof ERROR_CODES, reason: string): KvdError {
  return new KvdError(ERROR_CODES[kind], reason, 'not-done');
}

export function asKvdError(error: unknown): KvdError {
  if (error instanceof KvdError) return error;
  if (error instanceof OtherServiceError) return new KvdError('KVD_WRONG_CLUSTER', error.message);
  return withCause(hostError(error instanceof StartError ? error.kind : 'internal', messageOf(error)), error);
}
