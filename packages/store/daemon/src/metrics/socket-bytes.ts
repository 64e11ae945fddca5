/** Sums the byte counters that Node.js keeps on sockets, including sockets that have closed. */
import type { Socket } from 'node:net';

export interface ByteTotals {
  readonly bytesIn: number;
  readonly bytesOut: number;
}

export class SocketBytes {
  readonly #open = new Set<Socket>();
  #closedIn = 0;
  #closedOut = 0;

  add(socket: Socket): void {
    this.#open.add(socket);
    socket.once('close', () => {
      this.#open.delete(socket);
      this.#closedIn += socket.bytesRead;
      this.#closedOut += socket.bytesWritten;
    });
  }

  totals(): ByteTotals {
    let bytesIn = this.#closedIn;
    let bytesOut = this.#closedOut;
    for (const socket of this.#open) {
      bytesIn += socket.bytesRead;
      bytesOut += socket.bytesWritten;
    }
    return { bytesIn, bytesOut };
  }
}
