/**
 * A TCP proxy that carries the connections from one replica to another, and can be cut to simulate a network partition.
 */
import { connect, createServer, type Server, type Socket } from 'node:net';
import { HOST } from '@kvd/processes';

export class PartitionProxy {
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  #isCut = false;

  private constructor(server: Server, toPort: number) {
    this.#server = server;
    server.on('connection', (from) => this.#forward(from, toPort));
  }

  /** Listens on its own port, and forwards connections to `toPort`. */
  static async to(toPort: number): Promise<PartitionProxy> {
    const server = createServer();
    await new Promise<void>((resolve, reject) => {
      server.once('error', reject);
      server.listen(0, HOST, resolve);
    });
    return new PartitionProxy(server, toPort);
  }

  get port(): number {
    const address = this.#server.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  set isCut(isCut: boolean) {
    this.#isCut = isCut;
    if (isCut) for (const socket of this.#sockets) socket.destroy();
  }

  close(): Promise<void> {
    this.isCut = true;
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }

  #forward(from: Socket, toPort: number): void {
    if (this.#isCut) {
      from.destroy();
      return;
    }
    const to = connect({ host: HOST, port: toPort, noDelay: true });
    from.setNoDelay(true);
    for (const [socket, other] of [
      [from, to],
      [to, from],
    ] as const) {
      this.#sockets.add(socket);
      socket.on('error', () => undefined);
      socket.once('close', () => {
        this.#sockets.delete(socket);
        other.destroy();
      });
      socket.pipe(other);
    }
  }
}
