/** Makes a member of a replicated counter generate the load itself, when it is asked to over HTTP (counter-cluster.ts). */
import { randomBytes } from 'node:crypto';
import { createServer } from 'node:http';
import { liveBytes } from '../harness/live-bytes.js';
import { ownCpuUs } from '../harness/measure.js';
import type { LoadResult } from './counter-cluster.js';

export interface LoadedLog {
  readonly isLeader: boolean;
  submit(command: Uint8Array): Promise<unknown>;
  /** For a consumer: the median time from a command's submission to the arrival of its event, since the last call. */
  takeEventMs?(): number;
}

export function serveLoad(log: LoadedLog, port: number): void {
  createServer((request, response) => {
    void respond(log, new URL(request.url ?? '', 'http://localhost')).then((value) =>
      response.end(JSON.stringify(value)),
    );
  }).listen(port, '127.0.0.1');
}

export const sharedClockMs = (): number => Number(process.hrtime.bigint() / 1_000n) / 1_000;

export function percentileOf(values: readonly number[], fraction: number): number {
  return Float64Array.from(values).sort()[Math.floor(fraction * values.length)] ?? Number.NaN;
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
    medianMs: percentileOf(latencies, 0.5),
    p99Ms: percentileOf(latencies, 0.99),
  };
}

async function respond(log: LoadedLog, { pathname, searchParams }: URL): Promise<unknown> {
  if (pathname === '/leads') return log.isLeader;
  if (pathname === '/memory') return { live: liveBytes(), resident: process.memoryUsage.rss() };
  if (pathname === '/event-ms') return log.takeEventMs?.() ?? null;
  if (pathname === '/cpu') return ownCpuUs();
  const number = (name: string): number => Number(searchParams.get(name));
  return load(log, number('inFlight'), number('bytes'), number('seconds'));
}
