/** Addresses and probes for servers on this machine. */
import { once } from 'node:events';
import { get } from 'node:http';
import { type AddressInfo, createServer } from 'node:net';
import { json } from 'node:stream/consumers';

export const HOST = '127.0.0.1';

/** Returns why the port cannot be used, or null. */
export function listenError(port: number): Promise<NodeJS.ErrnoException | null> {
  return new Promise((resolve) => {
    const server = createServer().once('error', resolve);
    server.listen(port, HOST, () => server.close(() => resolve(null)));
  });
}

export async function isPortFree(port: number): Promise<boolean> {
  return (await listenError(port)) === null;
}

/** Returns ports that are currently free, chosen by the operating system. */
export async function ephemeralPorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, HOST));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

/**
 * Resolves with null unless the response is JSON with status 200. Uses node:http, because loading Node's `fetch` would
 * take longer than the request.
 */
export function getJson<T>(address: string, target: string): Promise<T | null> {
  return new Promise((resolve) => {
    const request = get(`http://${address}${target}`, { agent: false, timeout: 1_000 }, (response) => {
      json(response).then(
        (body) => resolve(response.statusCode === 200 ? (body as T) : null),
        () => resolve(null),
      );
    });
    request.on('error', () => resolve(null));
    request.on('timeout', () => request.destroy());
  });
}
