/**
 * Runs a range of seeds on one or more worker threads and collects the failures. With N threads, each runs every Nth
 * seed, so the set of seeds does not depend on thread timing.
 */
import { once } from 'node:events';
import { parentPort, Worker, workerData } from 'node:worker_threads';
import type { Violation } from '../checkers/violation.js';
import { planOf } from '../scenarios/index.js';
import { times } from '../run/random.js';
import { simulate } from '../run/world.js';

export interface SeedRange {
  readonly from: number;
  readonly count: number;
  readonly replicas: number | null;
  readonly scenario: string | null;
}

/** The result reported for one seed. */
export interface SeedResult {
  readonly seed: number;
  readonly replicas: number;
  /** When the run ended, in virtual time. */
  readonly atMs: number;
  readonly violation: Pick<Violation, 'kind' | 'rule' | 'message'> | null;
}

interface SeedShard {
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
  if (jobs === 1) return runShard({ range, offset: 0, step: 1 }, onResult);
  const workers = times(
    jobs,
    (offset) => new Worker(new URL(import.meta.url), { workerData: { range, offset, step: jobs } }),
  );
  const onMessage = (result: SeedResult): void => {
    if (!onResult(result)) for (const worker of workers) void worker.terminate();
  };
  await Promise.all(workers.map((worker) => once(worker.on('message', onMessage), 'exit')));
}

async function runShard(
  { range, offset, step }: SeedShard,
  onResult: (result: SeedResult) => boolean,
): Promise<void> {
  for (let i = offset; i < range.count; i += step) {
    const seed = range.from + i;
    const { plan, atMs, violation } = await simulate(planOf(seed, range.replicas, range.scenario));
    const summary = violation && { kind: violation.kind, rule: violation.rule, message: violation.message };
    if (!onResult({ seed, replicas: plan.replicas, atMs, violation: summary })) return;
  }
}

// This file is also the entry point of the worker threads.
if (parentPort !== null) {
  await runShard(workerData as SeedShard, (result) => {
    parentPort?.postMessage(result);
    return true;
  });
}
