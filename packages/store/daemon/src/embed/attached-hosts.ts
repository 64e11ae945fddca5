/**
 * The host programs of a shared replica. Each is attached through a connection to the control socket, which carries the
 * messages of messages.ts as JSON lines, and closes however the host ends.
 *
 * Rule: the replica runs while a host is attached that would start the same replica: the same release and options.
 * Why: a rolling restart of the hosts then does not interrupt it. But when the restart brings another release or other
 *   options, the replica stops with the last old host, and the new hosts start theirs.
 */
import { createServer, type Socket } from 'node:net';
import { forEachLine, parseRecordJson } from '@kvd/store-protocol';
import { listen } from '@kvd/host';
import type { FromReplica, ToReplica } from './messages.js';

export interface SharedReplica {
  /** Identifies the release and the options. */
  readonly fingerprint: string;
  /** It then runs while any host is attached, because stopping it deletes the data. */
  readonly isEphemeral: boolean;
  readonly ready: FromReplica;
  status(): Readonly<Record<string, unknown>>;
  /** The last host with the same fingerprint has left. */
  onUnused(): void;
}

export class AttachedHosts {
  readonly #replica: SharedReplica;
  readonly #server = createServer((socket) => this.#accept(socket));
  /** The fingerprint of each attached host. */
  readonly #hosts = new Map<Socket, string>();

  constructor(replica: SharedReplica) {
    this.#replica = replica;
  }

  get isInUse(): boolean {
    const { fingerprint, isEphemeral } = this.#replica;
    return [...this.#hosts.values()].some((each) => isEphemeral || each === fingerprint);
  }

  async listen(socketPath: string): Promise<void> {
    await listen(this.#server, { path: socketPath });
  }

  /** Accepts no further hosts. The attached ones see their connection close when this process exits. */
  close(): void {
    this.#server.close();
  }

  async broadcast(message: FromReplica): Promise<void> {
    await Promise.all([...this.#hosts.keys()].map((socket) => send(socket, message)));
  }

  #accept(socket: Socket): void {
    forEachLine(socket, (line) => {
      // The last line of a host that was killed may be incomplete.
      const message = parseRecordJson(line) as ToReplica | null | undefined;
      if (message) this.#onMessage(socket, message);
    });
    // 'close' follows an error.
    socket.on('error', () => undefined).on('close', () => this.#detach(socket));
  }

  #onMessage(socket: Socket, message: ToReplica): void {
    if (message.type === 'attach' && !this.#server.listening) socket.destroy();
    else if (message.type === 'attach') {
      this.#hosts.set(socket, message.fingerprint);
      // The IPC channel has kept this process running until the host that started it could attach.
      if (message.candidatePid === process.pid && process.connected) process.disconnect?.();
      void send(socket, this.#replica.ready);
    } else if (message.type === 'status')
      void send(socket, { type: 'status', number: message.number, status: this.#replica.status() });
    else if (message.type === 'stop') {
      this.#detach(socket);
      // If the replica is stopping now, the host waits for its exit.
      if (this.#server.listening) socket.end();
    }
  }

  #detach(socket: Socket): void {
    if (this.#hosts.delete(socket) && !this.isInUse) this.#replica.onUnused();
  }
}

function send(socket: Socket, message: FromReplica): Promise<void> {
  return new Promise((resolve) => socket.write(`${JSON.stringify(message)}\n`, () => resolve()));
}
