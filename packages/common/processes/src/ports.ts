/**
 * Allocates ports for local clusters. Tests, drills and benchmarks can run in parallel, so a port that was free a moment ago
 * may be taken by another cluster's replica before ours listens on it.
 *
 * Ports are therefore claimed in blocks. The process that listens on the first port of a block owns the other ports
 * until it exits.
 */
import { once } from 'node:events';
import { createServer, type Server } from 'node:net';
import { HOST } from './loopback.js';

/** Below the ephemeral port range, so that no outgoing connection takes the port of a replica that is down. */
const FIRST_PORT = 20_016;
const BLOCKS = 398;
const BLOCK_PORTS = 32;

/** Ports of this process's block that have not been allocated yet. */
let left: number[] = [];

/** Returns `count` consecutive ports that are not in use and that no other caller gets, in any process. */
export async function freePorts(count: number): Promise<number[]> {
  if (count >= BLOCK_PORTS) throw new Error(`${count} ports are more than a block has`);
  while (left.length < count) left = await claimBlock();
  return left.splice(0, count);
}

async function claimBlock(): Promise<number[]> {
  const start = Math.floor(Math.random() * BLOCKS);
  for (let i = 0; i < BLOCKS; i++) {
    const first = FIRST_PORT + ((start + i) % BLOCKS) * BLOCK_PORTS;
    const owner = await listen(first);
    if (owner === null) continue;
    const ports = Array.from({ length: BLOCK_PORTS - 1 }, (_, index) => first + 1 + index);
    const probes = await Promise.all(ports.map(listen));
    const free = probes.filter((probe) => probe !== null);
    await Promise.all(free.map((probe) => once(probe.close(), 'close')));
    if (free.length === ports.length) {
      owner.unref();
      return ports;
    }
    owner.close();
  }
  throw new Error('every block of ports is taken');
}

/** Resolves with null if the port is taken. */
function listen(port: number): Promise<Server | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(null));
    server.listen(port, HOST, () => resolve(server));
  });
}
