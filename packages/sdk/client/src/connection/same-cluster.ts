/** Detects, right after the first handshake, that a new client's endpoints belong to different clusters. */
import { KvdError, type Welcome } from '@kvd/protocol';
import type { ClientSocketOptions } from '@kvd/socket';
import { clearTimeout, setTimeout } from '@kvd/socket';
import type { Connector } from './connector.js';
import type { OpenSocket } from './link.js';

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
export async function checkSameCluster({ current, options: connectorOptions }: Connector): Promise<void> {
  if (!current?.welcome) return;
  const { address, token } = current;
  const { clusterId, members } = current.welcome;
  const { endpoints, openSocket, name, handshakeTimeoutMs } = connectorOptions;
  const options = { name, handshakeTimeoutMs, token };
  const known = new Set([address, ...members.map((member) => member.address)]);
  // An empty cluster id means that the replica does not belong to a cluster yet. Undefined: it did not answer.
  const nonMembers = clusterId === '' ? [] : endpoints.filter((endpoint) => !known.has(endpoint));
  const welcomes = await Promise.all(nonMembers.map((endpoint) => welcomeOf(endpoint, openSocket, options)));
  const others = nonMembers.filter((_, i) => ![undefined, '', clusterId].includes(welcomes[i]?.clusterId));
  if (others.length === 0) return;
  const message = `${others.join(', ')}: belongs to a different cluster than ${address}; specify the endpoints of only one cluster`;
  const isListedByOtherCluster = welcomes.some(
    (welcome) =>
      welcome?.clusterId !== clusterId && welcome?.members.some((member) => member.address === address),
  );
  if (isListedByOtherCluster || others.length * 2 > endpoints.length)
    throw new KvdError('KVD_WRONG_CLUSTER', message);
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
    const events = {
      onWelcome: end,
      onClosed: none,
      onResponse: none,
      onWatchMessage: none,
      onTransferProgress: none,
    };
    const socket = openSocket(endpoint, options, events);
  });
}
