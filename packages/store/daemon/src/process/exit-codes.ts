/**
 * The daemon's exit codes. Scripts and supervisors rely on these numbers (docs/reference/OPTIONS.md), so their meanings never
 * change.
 */
import { type FailureKind, StartError } from '@kvd/host';

export const EXIT = {
  clean: 0,
  badUsage: 2,
  directory: 3,
  storage: 4,
  portTaken: 5,
  removed: 6,
  /** A bug in kvd (EX_SOFTWARE in sysexits.h). The process stops before it can do harm. */
  internal: 70,
} as const satisfies Record<FailureKind | 'clean' | 'internal', number>;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** The exit code for an error that has aborted startup. */
export function exitCodeOf(error: unknown): ExitCode {
  return error instanceof StartError ? EXIT[error.kind] : EXIT.internal;
}
