/**
 * Test harness for the transport: real servers, sockets and peer meshes on 127.0.0.1. All are closed when a test ends.
 */
import { CLUSTER_VERSION_HEADER } from '@kvd/log-core';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import { type AddressInfo, connect, createServer as createTcpServer, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { Identity } from '@kvd/paxos';
import { CLUSTER_VERSION, EXTENDED_WELCOME_HEADER, KvdError } from '@kvd/store-protocol';
import { encodePeerHello, type PeerHello, type Trace } from '@kvd/log-core';
import type { Test } from 'tap';
import { WebSocket } from 'ws';
import { PeerMesh, type PeerMeshOptions } from '../src/index.js';

const DEADLINE_MS = 60_000;

/** Waits until `condition` holds. On timeout, the error message includes `what`. */
export async function until(what: string, condition: () => boolean): Promise<void> {
  const startedMs = performance.now();
  while (!condition()) {
    if (performance.now() - startedMs > DEADLINE_MS) throw new Error(`waited in vain until ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 2));
  }
}

/** Resolves after this event loop iteration and everything scheduled to run immediately after it. */
export const turn = (): Promise<void> => new Promise((resolve) => setImmediate(() => setImmediate(resolve)));

export interface Logged {
  readonly level: string;
  readonly name: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

export class Logbook implements Trace {
  readonly lines: Logged[] = [];

  event(level: string, name: string, fields: Readonly<Record<string, unknown>>): void {
    this.lines.push({ level, name, fields });
  }

  named(name: string): Logged[] {
    return this.lines.filter((line) => line.name === name);
  }
}

export type Upgrade = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

export interface Listening {
  readonly address: string;
  readonly port: number;
  /** Drops all connections and stops listening, like a killed process. */
  kill(): Promise<void>;
}

export async function listen(t: Test, onUpgrade: Upgrade, port = 0): Promise<Listening> {
  const server: Server = createServer();
  const sockets = new Set<Duplex>();
  server.on('connection', (socket) => {
    sockets.add(socket);
    socket.on('close', () => sockets.delete(socket));
  });
  server.on('upgrade', onUpgrade);
  server.listen(port, '127.0.0.1');
  await once(server, 'listening');
  const bound = (server.address() as AddressInfo).port;
  const kill = async (): Promise<void> => {
    if (!server.listening) return;
    const closed = once(server, 'close');
    server.close();
    for (const socket of sockets) socket.destroy();
    await closed;
  };
  t.teardown(kill);
  return { address: `127.0.0.1:${bound}`, port: bound, kill };
}

/** A raw WebSocket connection that records what it receives and how it is closed. */
export class Stranger {
  readonly ws: WebSocket;
  readonly received: Uint8Array[] = [];
  closed: { readonly code: number; readonly reason: string } | null = null;
  status = 0;

  constructor(t: Test, url: string) {
    const headers = { [CLUSTER_VERSION_HEADER]: String(CLUSTER_VERSION), [EXTENDED_WELCOME_HEADER]: '1' };
    this.ws = new WebSocket(url, { perMessageDeflate: false, headers });
    this.ws.on('message', (data) => this.received.push(data as Buffer));
    this.ws.on('error', () => {});
    this.ws.on('unexpected-response', (request, response) => {
      this.status = response.statusCode ?? 0;
      request.destroy();
    });
    this.ws.on('close', (code, reason) => {
      this.closed = { code, reason: reason.toString() };
    });
    t.teardown(() => this.ws.terminate());
  }

  static async open(t: Test, url: string): Promise<Stranger> {
    const stranger = new Stranger(t, url);
    await once(stranger.ws, 'open');
    return stranger;
  }

  /** Stops responding to pings, as if the process had died. */
  fallSilent(): void {
    this.ws.pong = () => undefined;
  }

  async ended(): Promise<{ readonly code: number; readonly reason: string }> {
    await until('the connection is closed', () => this.closed !== null);
    return this.closed ?? { code: 0, reason: '' };
  }
}

/** A raw TCP connection after the WebSocket upgrade. It does not respond to pings. */
export async function bareUpgraded(t: Test, address: string, path: string): Promise<Socket> {
  const [host, port] = address.split(':');
  const socket = connect(Number(port), host);
  t.teardown(() => socket.destroy());
  socket.on('error', () => {});
  await once(socket, 'connect');
  socket.write(
    `GET ${path} HTTP/1.1\r\nHost: ${address}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n` +
      `${CLUSTER_VERSION_HEADER}: ${CLUSTER_VERSION}\r\n${EXTENDED_WELCOME_HEADER}: 1\r\n` +
      'Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n',
  );
  await once(socket, 'data');
  return socket;
}

/** A client WebSocket frame with an all-zero mask. `announced` is the length in its header. */
export function clientFrame(payload: Uint8Array, announced = payload.length): Uint8Array {
  const header = Buffer.alloc(14);
  header[0] = 0x82;
  header[1] = 0xff;
  header.writeBigUInt64BE(BigInt(announced), 2);
  return Buffer.concat([header, payload]);
}

export const incarnation = (digit: string): string => digit.repeat(32);

/** Records the calls of a replica's handler: `+2` connected, `-2` disconnected, and the frames. */
export class Told {
  readonly links: string[] = [];
  /** The cluster versions that the connecting replicas support. */
  readonly levels: number[] = [];
  /** Whether each connecting replica holds the upgrade. */
  readonly holds: boolean[] = [];
  readonly frames: { readonly from: number; readonly incarnation: string; readonly bytes: Uint8Array }[] = [];

  onPeerFrame(from: Identity, bytes: Uint8Array): number {
    if (bytes[0] === 0xff) throw new KvdError('KVD_BAD_FRAME', 'garbage');
    this.frames.push({ from: from.replicaId, incarnation: from.incarnation, bytes });
    return 1;
  }

  onPeerConnected(
    from: Identity,
    _address: string,
    _clusterId: string,
    level: number,
    holdsUpgrade = false,
  ): void {
    this.levels.push(level);
    this.holds.push(holdsUpgrade);
    this.links.push(`+${from.replicaId}${from.incarnation[0] ?? ''}`);
  }

  leads = true;

  isLeading(): boolean {
    return this.leads;
  }

  onDuplicateGone(from: Identity): void {
    this.links.push(`!${from.replicaId}${from.incarnation[0] ?? ''}`);
  }

  onPeerDisconnected(from: Identity): void {
    this.links.push(`-${from.replicaId}${from.incarnation[0] ?? ''}`);
  }
}

export interface Node {
  readonly id: number;
  readonly mesh: PeerMesh;
  readonly told: Told;
  readonly log: Logbook;
  readonly server: Listening;
  readonly address: string;
}

/** A mesh with an HTTP server of its own. Its incarnation consists of the hex digit of `id`. */
export async function startNode(
  t: Test,
  id: number,
  options: Partial<PeerMeshOptions> = {},
  port = 0,
): Promise<Node> {
  const told = new Told();
  const log = new Logbook();
  const late: { mesh?: PeerMesh } = {};
  const server = await listen(
    t,
    (request, socket, head) => late.mesh?.handleUpgrade(request, socket, head),
    port,
  );
  const mesh = new PeerMesh({
    identity: { replicaId: id, incarnation: incarnation(id.toString(16)) },
    address: server.address,
    clusterId: incarnation('c'),
    initialCluster: '',
    handler: told,
    trace: log,
    ...options,
  });
  late.mesh = mesh;
  mesh.start();
  t.teardown(() => mesh.close());
  return { id, mesh, told, log, server, address: server.address };
}

/** A TCP proxy to `port` that forwards nothing from the dialing side while the gate is closed. */
export class Gate {
  private readonly near = new Set<Socket>();
  private constructor(readonly address: string) {}

  static async open(t: Test, port: number): Promise<Gate> {
    const server = createTcpServer();
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    const gate = new Gate(`127.0.0.1:${(server.address() as AddressInfo).port}`);
    server.on('connection', (near) => {
      const far = connect(port, '127.0.0.1');
      const end = (): void => void [near, far].map((socket) => socket.destroy());
      for (const socket of [near, far]) socket.on('error', end).on('close', end);
      near.on('data', (bytes) => far.write(bytes));
      far.on('data', (bytes) => near.write(bytes));
      gate.near.add(near);
      t.teardown(end);
    });
    t.teardown(() => void server.close());
    return gate;
  }

  set(isOpen: boolean): void {
    for (const socket of this.near) {
      if (isOpen) socket.resume();
      else socket.pause();
    }
  }
}

export function hello(id: number, change: Partial<PeerHello> = {}): Uint8Array {
  return encodePeerHello({
    type: 'peer-hello',
    protocolVersion: 1,
    clusterId: '',
    replicaId: id,
    incarnation: incarnation(id.toString(16)),
    address: '127.0.0.1:1',
    founding: '',
    ...change,
  });
}
