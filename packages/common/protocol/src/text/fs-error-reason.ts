/**
 * Extracts the reason from a file system error, without the error code, system call and path that Node.js puts around
 * it.
 */
import { messageOf } from './error-text.js';

export function fsErrorReason(error: unknown): string {
  // Node.js says "illegal operation on a directory".
  if (error instanceof Error && 'code' in error && error.code === 'EISDIR') return 'it is a directory';
  const message = messageOf(error);
  return message.replace(/^E[A-Z]+: /, '').replace(/, \w+( '.*)?$/, '');
}
