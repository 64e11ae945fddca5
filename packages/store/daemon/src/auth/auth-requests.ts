/** The authentication requests that the daemon itself sends to its replica. */
import { type Command, encodeCommand, type MutateRequest } from '@kvd/store-protocol';

const TIMEOUT_MS = 5_000;

/** Asks the leader whether authentication is enabled, and what permissions the request's token has. */
export const WHO_AM_I = {
  type: 'auth',
  timeoutMs: TIMEOUT_MS,
  consistency: 'linearizable',
  list: false,
} as const;

/** Builds a write with an idempotency key, so that it is executed once however often it is sent. */
export function idempotentWrite(idempotencyKey: Uint8Array, mutation: Command): MutateRequest {
  // A `keyed` command wraps another command together with its idempotency key.
  const command = encodeCommand({ type: 'keyed', idempotencyKey, command: encodeCommand(mutation) });
  return { type: 'mutate', timeoutMs: TIMEOUT_MS, command };
}
