/** Waits until a new client is connected or has definitely failed to connect. */
import { type ErrorCode, KvdError, withCause } from '@kvd/store-protocol';
import { setTimeout } from '@kvd/socket';
import { type Connector, PROCESS_STALL_MS } from './connector.js';

/** How long the handshake with a replica may take before the next replica is tried. */
export const HANDSHAKE_MS = 2_000;
const POLL_INTERVAL_MS = 5;
/** Error codes with which a replica rejects a client permanently. */
const PERMANENT_REJECTIONS: readonly (ErrorCode | undefined)[] = [
  'KVD_WRONG_CLUSTER',
  'KVD_PROTOCOL_VERSION',
  'KVD_UNAUTHENTICATED',
  // The port requires TLS, or the token does.
  'KVD_BAD_REQUEST',
  // A log was opened without the option `clients`.
  'KVD_NOT_FOUND',
];

export function isPermanentRejection(code: ErrorCode | undefined): boolean {
  return PERMANENT_REJECTIONS.includes(code);
}

export interface FirstConnectionOptions {
  readonly timeoutMs: number;
  /** Whether time spent in slow DNS lookups counts toward the timeout. */
  readonly countsLookups: boolean;
  /** Whether to give up as soon as every endpoint has failed once. */
  readonly failsFast: boolean;
  readonly signal: AbortSignal | undefined;
}

/**
 * Resolves when the handshake with a replica has completed. The connector must be ticked in the meantime.
 * @throws KvdError KVD_UNAVAILABLE: no handshake completed in time. One of PERMANENT_REJECTIONS: all replicas rejected
 *   the client. KVD_CLOSED: the signal fired.
 */
export async function waitForFirstConnection(
  connector: Connector,
  now: () => number,
  { timeoutMs, countsLookups, failsFast, signal }: FirstConnectionOptions,
): Promise<void> {
  let lastMs = now();
  let deadlineMs = lastMs + timeoutMs;
  while (connector.current === null) {
    if (signal?.aborted)
      throw withCause(new KvdError('KVD_CLOSED', 'aborted while connecting'), signal.reason);
    const nowMs = now();
    // After this process was stalled, the responses that arrived during the stall are still unread.
    const wasStalled = nowMs - lastMs > PROCESS_STALL_MS;
    if (wasStalled || (!countsLookups && connector.isLookingUp)) deadlineMs += nowMs - lastMs;
    lastMs = nowMs;
    const failure = failureOf(connector.endpointList.errors(), nowMs >= deadlineMs, timeoutMs, failsFast);
    if (failure !== null) throw failure;
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
}

/**
 * The error to fail with, or null while another attempt can still succeed. `errors` has the last error of each address,
 * or undefined if it has not failed yet. The error's outcome `not-done` tells the caller that nothing was applied.
 */
function failureOf(
  errors: ReadonlyMap<string, Error | undefined>,
  hasTimedOut: boolean,
  timeoutMs: number,
  failsFast: boolean,
): KvdError | null {
  const codes = [...errors.values()].map((e) => (e instanceof KvdError ? e.code : undefined));
  const rejection = codes.find(isPermanentRejection);
  if (rejection !== undefined && codes.every((code) => code === rejection))
    return new KvdError(rejection, `refused by every endpoint (${reasonsText(errors)})`, 'not-done');
  const haveAllFailed = [...errors.values()].every((error) => error !== undefined);
  const givesUp = hasTimedOut || (failsFast && haveAllFailed);
  if (!givesUp) return null;
  const text = `no endpoint responded${hasTimedOut ? ` within ${timeoutMs} ms` : ''}`;
  const hint =
    !failsFast && haveAllFailed
      ? '; they were retried until the timeout: set failFast to fail immediately'
      : '';
  return new KvdError('KVD_UNAVAILABLE', `${text} (${reasonsText(errors)})${hint}`, 'not-done');
}

/** Lists each reason once, after the addresses that failed for it: `a:1, b:1: no response; c:1: timed out`. */
function reasonsText(errors: ReadonlyMap<string, Error | undefined>): string {
  const addressesByReason = new Map<string, string[]>();
  for (const [address, error] of errors) {
    const message = error?.message ?? 'no response';
    // Some messages already begin with the address. `reason` is the text that follows it.
    const reason = message.startsWith(address) ? message.slice(address.length) : `: ${message}`;
    addressesByReason.set(reason, [...(addressesByReason.get(reason) ?? []), address]);
  }
  return [...addressesByReason].map(([reason, addresses]) => `${addresses.join(', ')}${reason}`).join('; ');
}
