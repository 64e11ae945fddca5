/** The exit codes of kvctl, and the formatting of errors. docs/guide/TOOLS.md lists the codes. */
import { ERRORS, KvdError } from '@kvd/client';
import { type ErrorCode, errorMessage } from '@kvd/store-protocol';

export { fsErrorReason } from '@kvd/store-protocol';

/**
 * `negative`: the command worked, but the answer is no, as for a missing key. `unknown`: a write may or may not have
 * been applied.
 */
export const EXIT = { done: 0, negative: 1, usage: 2, unavailable: 3, refused: 4, unknown: 5 } as const;
/** A value of EXIT, or the exit code of a program that kvctl ran. */
export type ExitCode = number;

/** The codes of kvctl's own errors. docs/reference/ERRORS.md is generated from their docstrings. */
type CliErrorCode =
  /** The command line is invalid. `--help` lists the arguments and options of a command. */
  | 'KVCTL_USAGE'
  /** A script has a syntax error. */
  | 'KVCTL_SCRIPT'
  /** The target could not be reached, and nothing was done. */
  | 'KVCTL_UNAVAILABLE'
  /** `kvctl` rejected the request, for example because of a bad argument. */
  | 'KVCTL_REFUSED'
  /** A replica answered an HTTP request with an error status. */
  | 'KVCTL_HTTP'
  /** The address given to `kvctl cert show` presented no certificate. */
  | 'KVCTL_NO_CERTIFICATE'
  /** A drill could not be set up. */
  | 'KVCTL_DRILL'
  /** The file given to `kvctl check` is not a valid history. */
  | 'HISTORY_MALFORMED'
  /** The history given to `kvctl check` is too large to check. */
  | 'HISTORY_TOO_LARGE'
  /** Any other failure. The message gives the cause. */
  | 'KVCTL_ERROR';

/** withRecoveryModule() composes these codes. */
type RecoveryErrorCode = `KVCTL_${string}_${string}`;

/** An error that makes kvctl exit with `exitCode`. Its message is printed unchanged. */
export class CliError extends Error {
  constructor(
    readonly exitCode: ExitCode,
    readonly code: CliErrorCode | RecoveryErrorCode | ErrorCode,
    message: string,
  ) {
    super(message);
    this.name = 'CliError';
  }
}

/** A usage error: exit code 2. */
export function usage(message: string): CliError {
  return new CliError(EXIT.usage, 'KVCTL_USAGE', message);
}

/** A rejected request, for example because of a bad argument: exit code 4. */
export function refused(message: string): CliError {
  return new CliError(EXIT.refused, 'KVCTL_REFUSED', message);
}

/** The target was unreachable and nothing was done: exit code 3. */
export function unavailable(message: string): CliError {
  return new CliError(EXIT.unavailable, 'KVCTL_UNAVAILABLE', message);
}

/** The exit code for `error`. */
export function exitCodeOf(error: unknown): ExitCode {
  if (error instanceof CliError) return error.exitCode;
  if (error instanceof KvdError) {
    // An unknown outcome takes precedence over the error code.
    return error.outcome === 'unknown' ? EXIT.unknown : ERRORS[error.code].exitCode;
  }
  return EXIT.refused;
}

/** Returns an error's machine-readable code, such as KVD_TIMEOUT or ENOENT, and its message without that code. */
export function describeError(error: unknown): { code: string; message: string } {
  if (error instanceof CliError || error instanceof KvdError)
    return { code: error.code, message: error.message };
  if (error instanceof Error && 'code' in error && typeof error.code === 'string') {
    const { code } = error;
    // The code is printed separately from the message.
    const message = errorMessage(error).replace(` (${code})`, '');
    // Node.js begins the message of a file error with its code.
    return {
      code: error.code,
      message: message.startsWith(`${code}: `) ? message.slice(code.length + 2) : message,
    };
  }
  return { code: 'KVCTL_ERROR', message: errorMessage(error) };
}
