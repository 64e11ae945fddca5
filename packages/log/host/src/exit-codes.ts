/**
 * The daemon's exit codes. Scripts and supervisors rely on these numbers (docs/reference/OPTIONS.md), so their meanings never
 * change. A library reports the same classes of failure as error codes.
 */

export const EXIT = {
  clean: 0,
  /**
   * Invalid flags, environment or configuration file, or a --peers list that differs from the stored one.
   */
  badUsage: 2,
  /** The data directory belongs to another replica or cluster, has a newer format, or is locked. */
  directory: 3,
  /** The disk failed, or its data failed verification. */
  storage: 4,
  portTaken: 5,
  /** The replica was removed from the cluster. */
  removed: 6,
  /** A bug in kvd (EX_SOFTWARE in sysexits.h). The process stops before it can do harm. */
  internal: 70,
} as const;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** An error that aborts startup. Its message is shown to the user without a stack trace. */
export class StartError extends Error {
  constructor(
    readonly exitCode: ExitCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
    this.name = 'StartError';
  }
}

export function badUsage(message: string, options?: ErrorOptions): StartError {
  return new StartError(EXIT.badUsage, message, options);
}
