/** The exit codes of kvctl, and the formatting of errors. docs/guide/TOOLS.md lists the codes. */
import { ERRORS, KvdError } from '@kvd/client';
import { errorMessage } from '@kvd/protocol';

export { fsErrorReason } from '@kvd/protocol';

/**
 * `negative`: the command worked, but the answer is no, as for a missing key. `unknown`: a write may or may not have
 * been applied.
 */
export const EXIT = { done: 0, negative: 1, usage: 2, unavailable: 3, refused: 4, unknown: 5 } as const;
/** A value of EXIT, or the exit code of a program that kvctl ran. */
export type ExitCode = number;

/** An error that makes kvctl exit with `exitCode`. Its message is printed unchanged. */
export class CliError extends Error {
  constructor(
    readonly exitCode: ExitCode,
    readonly code: string,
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
