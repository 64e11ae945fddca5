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
 * Contacts only the endpoints that are not members of the active replica's cluster; usually there are none.
 *
 * @throws KvdError KVD_WRONG_CLUSTER
 */
export async function checkSameCluster({ current, options: connectorOptions }: Connector): Promise<void> {
  if (!current?.welcome) return;
  const { address, token, welcome } = current;
  const { endpoints, openSocket, name, handshakeTimeoutMs } = connectorOptions;
  const options = { name, handshakeTimeoutMs, token };
  // An empty cluster id means that the replica does not belong to a cluster yet.
  const members = welcome.clusterId === '' ? [] : welcome.members;
  const known = new Set([address, ...members.map((member) => member.address)]);
  const answers = await Promise.all(
    endpoints
      .filter((endpoint) => !known.has(endpoint))
      .map(async (endpoint) => ({
        endpoint,
        clusterId: (await welcomeOf(endpoint, openSocket, options))?.clusterId ?? '',
      })),
  );
  const [first, ...rest] = [{ endpoint: address, clusterId: welcome.clusterId }, ...answers].filter(
    ({ clusterId }) => clusterId !== '',
  );
  const others = rest
    .filter(({ clusterId }) => clusterId !== first?.clusterId)
    .map(({ endpoint }) => endpoint);
  if (others.length > 0)
    throw new KvdError(
      'KVD_WRONG_CLUSTER',
      `${others.join(', ')}: belongs to a different cluster than ${first?.endpoint}; specify the endpoints of only one cluster`,
      'not-done',
    );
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
