/** Why a replica cannot start or continue. The daemon turns each kind into an exit code, and a library into an error code. */

export type FailureKind =
  /** Invalid options, or a list of peers that differs from the stored one. */
  | 'badUsage'
  /** The data directory belongs to another replica or cluster, has a newer format, or is locked. */
  | 'directory'
  /** The disk failed, or its data failed verification. */
  | 'storage'
  | 'portTaken'
  /** The replica was removed from the cluster. */
  | 'removed';

/** An error that aborts startup. Its message is shown to the user without a stack trace. */
export class StartError extends Error {
  constructor(
    readonly kind: FailureKind,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
    this.name = 'StartError';
  }
}

export function badUsage(message: string, options?: ErrorOptions): StartError {
  return new StartError('badUsage', message, options);
}
