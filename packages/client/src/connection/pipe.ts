/**
 * Connects a client to one replica through a Unix socket or a named pipe. All requests go that way: the replica
 * passes on what others have to answer, so the client needs neither their addresses nor TLS.
 */
import type { Welcome } from '@kvd/protocol';
import { ClientSocket } from '@kvd/socket';
import { bad } from '../checks.js';
import { KvdClient } from '../client.js';
import type { ConnectOptions } from '../options.js';
import type { OpenSocket } from './link.js';

/** The address of the replica in messages. It is never dialled. */
const ADDRESS = 'own-replica:1';

/**
 * As connect(). `pathOf` returns the path of the pipe for each new connection. `kvd/replica` uses it.
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown, not valid, or says where the cluster is
 */
export async function connectByPipe(
  options: Omit<ConnectOptions, 'endpoints' | 'tls'>,
  pathOf: () => string,
): Promise<KvdClient> {
  const senseless = ['endpoints', 'tls'].find((name) => name in options);
  if (senseless !== undefined) throw bad(`'${senseless}': this client uses the replica of its own program`);
  const openSocket: OpenSocket = (address, socketOptions, events) =>
    new ClientSocket(
      address,
      { ...socketOptions, pipe: pathOf() },
      { ...events, onWelcome: (welcome) => events.onWelcome(withoutOthers(welcome, address)) },
    );
  return KvdClient.connect({ ...options, endpoints: ADDRESS }, openSocket);
}

/** The client looks for the members that a welcome names. */
function withoutOthers(welcome: Welcome, address: string): Welcome {
  return { ...welcome, members: [{ id: welcome.replicaId, address }] };
}
