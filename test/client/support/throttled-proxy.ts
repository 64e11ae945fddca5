/** A bandwidth-limiting proxy to a loopback port. The limit, in bytes per second, applies to each direction. */
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

export interface ThrottledProxy {
  /** HOST:PORT to connect to. */
  readonly address: string;
  /** Bytes sent to the port so far. */
  readonly bytesSent: number;
  close(): void;
}

export async function startThrottledProxy(port: number, bytesPerS: number): Promise<ThrottledProxy> {
  const sockets = new Set<Socket>();
  let bytesSent = 0;
  const carry = async (from: Socket, to: Socket, count: (bytes: number) => void): Promise<void> => {
    sockets.add(from);
    try {
      for await (const chunk of from as AsyncIterable<Buffer>) {
        await sleep((chunk.length / bytesPerS) * 1000);
        count(chunk.length);
        to.write(chunk);
      }
    } catch {
      // When one socket breaks, the other is closed too.
    }
    to.destroy();
    sockets.delete(from);
  };
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port, host: '127.0.0.1', noDelay: true });
    void carry(near, far, (bytes) => (bytesSent += bytes));
    void carry(far, near, () => undefined);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    get bytesSent() {
      return bytesSent;
    },
    close() {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}
