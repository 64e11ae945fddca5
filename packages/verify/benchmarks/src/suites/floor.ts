/**
 * The `floor` benchmark: measures a lower bound (the floor) on the cost of a replicated put with the libraries that kvd
 * is built on. It runs a minimal store as three local processes (floor-replica.ts): a fixed leader, group commit to a
 * synced LevelDB, raw bytes over WebSockets, and a map in memory that is flushed to disk in batches.
 *
 * That store has no ballots, recovery, client sessions, key history or hashes, so the difference from kvd is what those
 * features cost. If the HTTP load generator h2load is installed, puts over HTTP are measured as well.
 */
import { Decoder, Encoder } from '@msgpack/msgpack';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { closedLoop } from '../harness/measure.js';
import { missingFromPath } from '../harness/programs.js';
import type { Sandbox } from '../harness/sandbox.js';
import { median } from '../harness/statistics.js';
import { formatNumber } from '../harness/table.js';
import { dial, type FloorPut, HOST } from './floor-protocol.js';

const KEYS = 10_000;
const VALUE_BYTES = 100;
const IN_FLIGHT = [1, 64, 1_024];
const HTTP_CONNECTIONS = 64;

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds; the median is reported', 3),
    seconds: numberOption('seconds per round', 3, 0.1),
    warmUp: numberOption('seconds of warm-up before each measurement', 2, 0),
  },

  async run({ rounds, seconds, warmUp }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const report = async (what: string, measure: () => Promise<number>): Promise<void> => {
      const rates: number[] = [];
      while (rates.length < rounds) rates.push(await measure());
      console.log(`${what}: ${formatNumber(median(rates))} per second (rounds: ${rates.join(', ')})`);
    };

    const followerPorts = await Promise.all([startReplica(sandbox, 2, []), startReplica(sandbox, 3, [])]);
    const port = await startReplica(sandbox, 1, followerPorts);
    const value = randomBytes(VALUE_BYTES);
    const put = await connect(port);
    const operation = (sequence: number): Promise<void> => put(`key${sequence % KEYS}`, value);
    // closedLoop() keeps `inFlight` operations running for a number of seconds.
    for (const inFlight of IN_FLIGHT) {
      await closedLoop(inFlight, warmUp, operation);
      await report(
        `puts, ${inFlight} in flight`,
        async () => (await closedLoop(inFlight, seconds, operation)).perSecond,
      );
    }

    // nghttp2-client is the package that provides h2load.
    const [missing] = missingFromPath('h2load', 'nghttp2-client');
    if (missing !== undefined) {
      console.log(`skipping puts over HTTP: ${missing}`);
      return;
    }
    const valueFile = path.join(sandbox.root, 'value');
    writeFileSync(valueFile, value);
    // h2load accepts only whole seconds.
    const duration = Math.ceil(seconds);
    const warmUpSeconds = Math.ceil(warmUp);
    // HTTP/1.1. -c: connections. -t: threads. -D: duration.
    const load = ['--h1', '-c', HTTP_CONNECTIONS, '-t', 1, '-D', duration, '--warm-up-time', warmUpSeconds];
    // -d: the file with the request body.
    const request = ['-d', valueFile, '-H', ':method: PUT', `http://${HOST}:${port}/key`];
    const timeoutMs = (duration + warmUpSeconds + 60) * 1000;
    await report(`puts over HTTP, ${HTTP_CONNECTIONS} connections`, async () => {
      const output = await sandbox.run('h2load', [...load, ...request], timeoutMs);
      const successCount = Number(/status codes: (\d+) 2xx/.exec(output)?.[1]);
      return Math.round(successCount / duration);
    });
  },
});

/** Starts a replica, and resolves with its port. The replica that is given `followerPorts` is the leader. */
function startReplica(sandbox: Sandbox, id: number, followerPorts: readonly number[]): Promise<number> {
  const args = [sandbox.makeDirectory(String(id)), ...followerPorts.map(String)];
  const child = sandbox.fork(new URL('./floor-replica.js', import.meta.url), args);
  return new Promise((resolve, reject) => {
    child.once('message', (port) => resolve(Number(port)));
    child.once('exit', (code, signal) => reject(new Error(`replica ${id} exited with ${code ?? signal}`)));
  });
}

/** Returns a put function. Puts from one turn of the event loop share a WebSocket message. */
async function connect(port: number): Promise<(key: string, value: Uint8Array) => Promise<void>> {
  const encoder = new Encoder();
  const decoder = new Decoder();
  const socket = await dial(port);
  const pending = new Map<number, () => void>();
  const unsent: Uint8Array[] = [];
  let lastId = 0;
  socket.on('message', (bytes: Buffer) => {
    for (const id of decoder.decode(bytes) as number[]) {
      pending.get(id)?.();
      pending.delete(id);
    }
  });
  return (key, value) =>
    new Promise((resolve) => {
      pending.set(++lastId, resolve);
      if (unsent.length === 0) setImmediate(() => socket.send(Buffer.concat(unsent.splice(0))));
      unsent.push(encoder.encode([lastId, key, value] satisfies FloorPut));
    });
}
