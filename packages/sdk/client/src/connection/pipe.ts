/**
 * Connects a client to one replica through a Unix socket or a named pipe. All requests use that connection: the replica
 * forwards those that other replicas must handle, so the client needs neither their addresses nor TLS.
 */
import type { Welcome } from '@kvd/store-protocol';
import { ClientSocket } from './client-socket.js';
import { badRequest } from '../checks.js';
import { KvdClient } from '../client.js';
import type { ConnectOptions } from '../options.js';
import type { OpenSocket } from './link.js';

/** The placeholder address of the replica in error messages. It is never dialed. */
const ADDRESS = 'own-replica:1';

/**
 * Connects to a replica through its Unix socket. `pathOf` returns the path of the socket for each new connection.
 * `kvd/replica` uses this function; applications call `replica.connect()` instead.
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid, or specifies the location of the cluster
 */
export async function connectByPipe(
  options: Omit<ConnectOptions, 'endpoints' | 'tls'>,
  pathOf: () => string,
): Promise<KvdClient> {
  const inapplicable = ['endpoints', 'tls'].find((name) => name in options);
  if (inapplicable !== undefined)
    throw badRequest(`'${inapplicable}': not allowed, because this client uses the embedded replica`);
  const openSocket: OpenSocket = (address, socketOptions, events) =>
    new ClientSocket(
      address,
      { ...socketOptions, pipe: pathOf() },
      { ...events, onWelcome: (welcome) => events.onWelcome(withoutOthers(welcome, address)) },
    );
  return KvdClient.connect({ ...options, endpoints: ADDRESS }, openSocket);
}

/** Hides the other members, because the client would try to connect to those listed in a welcome message. */
function withoutOthers(welcome: Welcome, address: string): Welcome {
  const own = welcome.members.find(({ id }) => id === welcome.replicaId);
  return { ...welcome, members: [{ ...own, id: welcome.replicaId, address }] };
}
