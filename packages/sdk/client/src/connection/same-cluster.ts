/** Detects, right after the first handshake, that a new client's endpoints belong to different clusters. */
import { KvdError, type Welcome } from '@kvd/store-protocol';
import type { ClientSocketOptions } from './client-socket.js';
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
  const nonMembers = endpoints.filter((endpoint) => !known.has(endpoint));
  const welcomes = await Promise.all(nonMembers.map((endpoint) => welcomeOf(endpoint, openSocket, options)));
  const answers = new Map([[address, welcome]]);
  for (const [at, endpoint] of nonMembers.entries()) {
    const answer = welcomes[at];
    if (answer === undefined) continue;
    for (const [earlier, earlierAnswer] of answers)
      if (areOfDifferentClusters(answer, earlierAnswer))
        throw new KvdError(
          'KVD_WRONG_CLUSTER',
          `${endpoint}: belongs to a different cluster than ${earlier}; specify the endpoints of only one cluster`,
          'not-done',
        );
    answers.set(endpoint, answer);
  }
}

/** A replica without a cluster id lists the members with which it is about to form a cluster. */
function areOfDifferentClusters(a: Welcome, b: Welcome): boolean {
  if (a.clusterId !== '' && b.clusterId !== '') return a.clusterId !== b.clusterId;
  if (a.members.length === 0 || b.members.length === 0) return false;
  return !a.members.some(({ address }) => b.members.some((member) => member.address === address));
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
