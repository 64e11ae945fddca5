/**
 * Why the daemon ends, as its exit code. Scripts and supervisors rely on these numbers (docs/OPERATIONS.md).
 *   They never change their meaning.
 */

export const EXIT = {
  clean: 0,
  /**
   * Wrong flags, environment or configuration file, or a founding list that differs from the one written
   * down.
   */
  badUsage: 2,
  /** The data directory belongs to another replica or cluster, has a newer format, or is locked. */
  directory: 3,
  /** The disk failed, or its data failed verification. */
  storage: 4,
  portTaken: 5,
  /** The replica was removed from the cluster. */
  removed: 6,
  /** A bug of kvd (EX_SOFTWARE of sysexits.h). The process stops before it can do harm. */
  internal: 70,
} as const;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** An error that ends a start. People see its message, without a stack. */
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
