/** One check of `npm run spec`, and the runner for a list of them. */
import { availableParallelism } from 'node:os';
import { errorMessage } from '@kvd/store-protocol';
import { times } from '../run/random.js';

export interface Check {
  readonly name: string;
  /** Resolves with a summary, or rejects with the reason for the failure. */
  run(): Promise<string>;
}

export interface CheckResult {
  readonly name: string;
  readonly isPassed: boolean;
  readonly text: string;
  readonly seconds: number;
}

/** Each check is a Java process with a heap of up to 1 GiB. */
const JOBS_MAX = 4;

export async function runChecks(
  checks: readonly Check[],
  onResult: (result: CheckResult) => void,
): Promise<void> {
  const remaining = checks.values();
  const work = async (): Promise<void> => {
    for (const check of remaining) {
      const startMs = performance.now();
      const outcome = await check.run().then(
        (text) => ({ isPassed: true, text }),
        (error: unknown) => ({ isPassed: false, text: errorMessage(error) }),
      );
      onResult({ name: check.name, ...outcome, seconds: (performance.now() - startMs) / 1000 });
    }
  };
  await Promise.all(times(Math.min(availableParallelism(), JOBS_MAX), work));
}
