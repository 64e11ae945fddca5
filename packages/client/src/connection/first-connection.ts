/** Waits until a new client is connected or has definitely failed to connect. */
import { type ErrorCode, KvdError, type Welcome, withCause } from '@kvd/protocol';
import type { ClientSocketOptions } from '@kvd/socket';
import { type Connector, PROCESS_STALL_MS } from './connector.js';
import type { OpenSocket } from './link.js';

const POLL_INTERVAL_MS = 5;
/** Error codes with which a replica rejects a client permanently. */
const REFUSALS: readonly (ErrorCode | undefined)[] = [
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
 * @throws KvdError KVD_UNAVAILABLE: no handshake completed in time. One of REFUSALS: all replicas rejected the client.
 *   KVD_CLOSED: the signal fired.
 */
export async function firstConnection(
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
    const failure = failureOf(connector.roster.errors(), nowMs >= deadlineMs, timeoutMs, failsFast);
    if (failure !== null) throw failure;
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
  await refuseOtherCluster(connector);
}

/**
 * The error to fail with; null while another attempt can still succeed. `errors`: the last error of each
 * address.
 */
function failureOf(
  errors: ReadonlyMap<string, Error | undefined>,
  isLate: boolean,
  timeoutMs: number,
  failsFast: boolean,
): KvdError | null {
  const codes = [...errors.values()].map((e) => (e instanceof KvdError ? e.code : undefined));
  const refusal = codes.find((code) => REFUSALS.includes(code));
  const isRefused = refusal !== undefined && codes.every((code) => code === refusal);
  const haveAllFailed = [...errors.values()].every((error) => error !== undefined);
  if (!isRefused && !isLate && !(failsFast && haveAllFailed)) return null;
  const addresses = new Map<string, string[]>();
  for (const [address, error] of errors) {
    const what = error?.message ?? 'no answer';
    const reason = what.startsWith(address) ? what.slice(address.length) : `: ${what}`;
    addresses.set(reason, [...(addresses.get(reason) ?? []), address]);
  }
  const details = [...addresses].map(([reason, those]) => `${those.join(', ')}${reason}`);
  const text = isRefused
    ? 'refused by every endpoint'
    : `no endpoint answered${isLate ? ` within ${timeoutMs} ms` : ''}`;
  const hint =
    !isRefused && !failsFast && haveAllFailed
      ? '; they were tried again and again: failFast gives up at once'
      : '';
  const code = isRefused ? refusal : 'KVD_UNAVAILABLE';
  return new KvdError(code, `${text} (${details.join('; ')})${hint}`, 'not-done');
}

/** How long to wait for the other endpoints, so that an unresponsive one does not delay the application. */
const OTHER_ENDPOINT_TIMEOUT_MS = 300;

/**
 * Checks that the endpoints given to a new client belong to one cluster. A replica that lost its disk may have
 * bootstrapped a new cluster at the address of a member.
 *
 * Contacts only the endpoints that are not members of the active replica's cluster; usually there are none. An endpoint
 * that merely belongs to another cluster causes a warning.
 *
 * @throws KvdError KVD_WRONG_CLUSTER: another cluster lists the active replica's address as a member, or most of the
 *   endpoints belong to another cluster
 */
async function refuseOtherCluster({ current, options: given }: Connector): Promise<void> {
  if (!current?.welcome) return;
  const { address, token } = current;
  const { clusterId, members } = current.welcome;
  const { endpoints, openSocket, name, handshakeTimeoutMs } = given;
  const options = { name, handshakeTimeoutMs, token };
  const known = new Set([address, ...members.map((member) => member.address)]);
  const asked = clusterId === '' ? [] : endpoints.filter((endpoint) => !known.has(endpoint));
  const answers = await Promise.all(asked.map((endpoint) => welcomeOf(endpoint, openSocket, options)));
  const others = asked.filter((_, i) => ![undefined, '', clusterId].includes(answers[i]?.clusterId));
  if (others.length === 0) return;
  const message = `${others.join(', ')}: this is another cluster than at ${address}; give the endpoints of one`;
  const isClaimed = answers.some(
    (theirs) =>
      theirs?.clusterId !== clusterId && theirs?.members.some((member) => member.address === address),
  );
  if (isClaimed || others.length * 2 > endpoints.length) throw new KvdError('KVD_WRONG_CLUSTER', message);
  process.emitWarning(message);
}

/** Resolves with the endpoint's welcome message, or with undefined if none arrives. */
function welcomeOf(
  endpoint: string,
  openSocket: OpenSocket,
  options: ClientSocketOptions,
): Promise<Welcome | undefined> {
  return new Promise((resolve) => {
    const end = (welcome?: Welcome): void => {
      clearTimeout(timer);
      socket.close();
      resolve(welcome);
    };
    const none = (): void => end();
    const timer = setTimeout(none, OTHER_ENDPOINT_TIMEOUT_MS);
    const events = { onWelcome: end, onClosed: none, onResponse: none, onWatchMessage: none, onMoving: none };
    const socket = openSocket(endpoint, options, events);
  });
}
