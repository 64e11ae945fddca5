/**
 * Cancels requests whose client has disconnected. Such requests are still executed if that is possible within a short
 * grace period, because some clients send without waiting for a response. But they do not wait for a leader: they would
 * fill up memory, and could later overwrite newer writes.
 */
import type { Socket } from 'node:net';

const GRACE_MS = 1_000;

/**
 * Calls `cancel` after the client has been disconnected for the grace period. Returns a function that stops watching.
 */
export function onClientDisconnect(client: Socket | undefined, cancel: () => void): () => void {
  let timer: NodeJS.Timeout | undefined;
  const onClose = (): void => {
    timer = setTimeout(cancel, GRACE_MS);
  };
  if (client?.destroyed) onClose();
  else client?.once('close', onClose);
  return () => {
    client?.off('close', onClose);
    clearTimeout(timer);
  };
}
