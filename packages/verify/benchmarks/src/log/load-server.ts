/** Makes a member of a replicated counter generate the load itself, when it is asked to over HTTP (counter-cluster.ts). */
import { randomBytes } from 'node:crypto';
import { createServer } from 'node:http';
import { liveBytes } from '../harness/live-bytes.js';
import { ownCpuUs } from '../harness/measure.js';
import type { LoadResult } from './counter-cluster.js';

export interface LoadedLog {
  readonly isLeader: boolean;
  submit(command: Uint8Array): Promise<unknown>;
}

export function serveLoad(log: LoadedLog, port: number): void {
  createServer((request, response) => {
    void respond(log, new URL(request.url ?? '', 'http://localhost')).then((value) =>
      response.end(JSON.stringify(value)),
    );
  }).listen(port, '127.0.0.1');
}

/** For a load in which the machine rejects commands. */
export function ignoreRejection(error: { readonly code?: string }): void {
  if (error.code !== 'KVD_REJECTED') throw error as Error;
}

async function load(log: LoadedLog, inFlight: number, bytes: number, seconds: number): Promise<LoadResult> {
  const latencies: number[] = [];
  const startMs = performance.now();
  const submitUntilDeadline = async (): Promise<void> => {
    const command = randomBytes(bytes);
    for (let nowMs = performance.now(); nowMs < startMs + 1_000 * seconds;) {
      const sentMs = nowMs;
      await log.submit(command);
      nowMs = performance.now();
      latencies.push(nowMs - sentMs);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, submitUntilDeadline));
  return {
    commands: latencies.length,
    seconds: (performance.now() - startMs) / 1_000,
    p99Ms: Float64Array.from(latencies).sort()[Math.floor(0.99 * latencies.length)] ?? Number.NaN,
  };
}

async function respond(log: LoadedLog, { pathname, searchParams }: URL): Promise<unknown> {
  if (pathname === '/leads') return log.isLeader;
  if (pathname === '/memory') return { live: liveBytes(), resident: process.memoryUsage.rss() };
  if (pathname === '/cpu') return ownCpuUs();
  const number = (name: string): number => Number(searchParams.get(name));
  return load(log, number('inFlight'), number('bytes'), number('seconds'));
}
