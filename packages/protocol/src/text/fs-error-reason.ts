/**
 * Extracts the reason from a file system error, without the error code, system call and path that Node.js puts around
 * it.
 */
export function fsErrorReason(error: unknown): string {
  const message = error instanceof Error ? error.message : String(error);
  return message.replace(/^E[A-Z]+: /, '').replace(/, \w+( '.*)?$/, '');
}
