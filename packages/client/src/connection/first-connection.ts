/** Waits until a new client is connected or has definitely failed to connect. */
import { type ErrorCode, KvdError, withCause } from '@kvd/protocol';
import { type Connector, PROCESS_STALL_MS } from './connector.js';
import { checkSameCluster } from './same-cluster.js';

const POLL_INTERVAL_MS = 5;
/** Error codes with which a replica rejects a client permanently. */
const PERMANENT_REJECTIONS: readonly (ErrorCode | undefined)[] = [
  'KVD_WRONG_CLUSTER',
  'KVD_PROTOCOL_VERSION',
  'KVD_UNAUTHENTICATED',
  // The port requires TLS.
  'KVD_BAD_REQUEST',
];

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
    if (nowMs - lastMs > PROCESS_STALL_MS || (!countsLookups && connector.isLookingUp))
      deadlineMs += nowMs - lastMs;
    lastMs = nowMs;
    const failure = failureOf(connector.endpointList.errors(), nowMs >= deadlineMs, timeoutMs, failsFast);
    if (failure !== null) throw failure;
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
  await checkSameCluster(connector);
}

/**
 * The error to fail with; null while another attempt can still succeed. `errors`: the last error of each
 * address.
 */
function failureOf(
  errors: ReadonlyMap<string, Error | undefined>,
  hasTimedOut: boolean,
  timeoutMs: number,
  failsFast: boolean,
): KvdError | null {
  const codes = [...errors.values()].map((e) => (e instanceof KvdError ? e.code : undefined));
  const refusal = codes.find((code) => PERMANENT_REJECTIONS.includes(code));
  const isRefused = refusal !== undefined && codes.every((code) => code === refusal);
  const haveAllFailed = [...errors.values()].every((error) => error !== undefined);
  if (!isRefused && !hasTimedOut && !(failsFast && haveAllFailed)) return null;
  // Groups the addresses by failure reason, so that the message states each reason once.
  const addresses = new Map<string, string[]>();
  for (const [address, error] of errors) {
    const message = error?.message ?? 'no response';
    const reason = message.startsWith(address) ? message.slice(address.length) : `: ${message}`;
    addresses.set(reason, [...(addresses.get(reason) ?? []), address]);
  }
  const details = [...addresses].map(([reason, sameReason]) => `${sameReason.join(', ')}${reason}`);
  const text = isRefused
    ? 'refused by every endpoint'
    : `no endpoint responded${hasTimedOut ? ` within ${timeoutMs} ms` : ''}`;
  const hint =
    !isRefused && !failsFast && haveAllFailed
      ? '; they were retried until the timeout: set failFast to fail immediately'
      : '';
  const code = isRefused ? refusal : 'KVD_UNAVAILABLE';
  return new KvdError(code, `${text} (${details.join('; ')})${hint}`, 'not-done');
}
