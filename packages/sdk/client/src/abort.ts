/** What the client needs of an AbortSignal. */
import { isError } from '@kvd/store-protocol';

export { onAbort } from '@kvd/protocol';

/** Whether the signal fired because of a timeout, as with AbortSignal.timeout(). */
export function isTimeout({ reason }: AbortSignal): boolean {
  return isError(reason) && reason.name === 'TimeoutError';
}
