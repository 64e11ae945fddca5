/**
 * Runs many seeds in one or several threads and collects what failed. Of N threads, each runs every Nth seed,
 * so the seeds that run do not depend on how fast the threads are.
 */
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import { planOf } from '../scenarios/index.js';
import { simulate } from '../run/world.js';

export interface SeedRange {
  readonly from: number;
  readonly count: number;
  readonly replicas: number | null;
  readonly scenario: string | null;
}

/** What is reported of one seed. */
export interface SeedResult {
  readonly seed: number;
  readonly replicas: number;
  /** When the run ended, in virtual time. */
  readonly atMs: number;
  readonly violation: {
    readonly kind: 'safety' | 'liveness';
    readonly rule: string;
    readonly message: string;
  } | null;
}

interface Share {
  readonly range: SeedRange;
  readonly offset: number;
  readonly step: number;
}

/** Runs all seeds of the range. `onResult` gets each result, in any order, and returns false to stop. */
export async function runSeeds(
  range: SeedRange,
  jobs: number,
  onResult: (result: SeedResult) => boolean,
): Promise<void> {
  if (jobs === 1) {
    await runShare({ range, offset: 0, step: 1 }, onResult);
    return;
  }
  const workers: Worker[] = [];
  const stop = (): void => {
    for (const worker of workers) void worker.terminate();
  };
  await Promise.all(
    Array.from({ length: jobs }, (_, offset) => {
      const share: Share = { range, offset, step: jobs };
      const worker = new Worker(new URL(import.meta.url), { workerData: share });
      workers.push(worker);
      return new Promise<void>((resolve, reject) => {
        worker.on('message', (result: SeedResult) => {
          if (!onResult(result)) stop();
        });
        worker.on('error', reject);
        worker.on('exit', () => resolve());
      });
    }),
  );
}

async function runShare(
  { range, offset, step }: Share,
  onResult: (result: SeedResult) => boolean,
): Promise<void> {
  for (let i = offset; i < range.count; i += step) {
    const seed = range.from + i;
    const { plan, atMs, violation } = await simulate(planOf(seed, range.replicas, range.scenario));
    const told = violation && { kind: violation.kind, rule: violation.rule, message: violation.message };
    if (!onResult({ seed, replicas: plan.replicas, atMs, violation: told })) return;
  }
}

if (!isMainThread && parentPort !== null) {
  const port = parentPort;
  await runShare(workerData as Share, (result) => {
    port.postMessage(result);
    return true;
  });
}
