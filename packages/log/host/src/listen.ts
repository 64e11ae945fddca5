/** A promise-based `server.listen()`. */
import { once } from 'node:events';
import type { AddressInfo, ListenOptions, Server } from 'node:net';

/**
 * Starts listening on a server.
 * @throws Error the unchanged Node.js error (EADDRINUSE, …)
 */
export async function listen(server: Server, where: ListenOptions): Promise<AddressInfo> {
  await once(server.listen(where), 'listening');
  return server.address() as AddressInfo;
}
