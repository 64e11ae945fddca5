/**
 * The process that runs the workflows of one engine, submits them, and checks their results. Each engine has its own,
 * because a library that enables async hooks slows down all code in its process.
 */
import { withTimeout } from '../harness/wait.js';
import { type Case, casesOf, ENGINES } from './cases.js';
import type { Engine, WorkflowInput } from './engine.js';

export interface ApplicationOptions {
  readonly engine: string;
  readonly ports: readonly number[];
  readonly size: number;
  readonly seconds: number;
}

const TIMEOUT_MS = 120_000;

const { engine, ports, size, seconds } = JSON.parse(process.argv[2] ?? '') as ApplicationOptions;
const submit = await (ENGINES[engine] as Engine).serve(ports);

async function run(input: WorkflowInput): Promise<void> {
  const result = await submit(input);
  if (result !== input.size)
    throw new Error(`${engine}: ${input.shape} of ${input.size} returned ${JSON.stringify(result)}`);
}

async function measure({ name, input, inFlight }: Case): Promise<number> {
  const startMs = performance.now();
  const elapsedMs = (): number => performance.now() - startMs;
  if (inFlight === undefined) return withTimeout(TIMEOUT_MS, name, run(input)).then(elapsedMs);
  let completed = 0;
  const runInSequence = async (): Promise<void> => {
    for (; elapsedMs() < 1000 * seconds; completed += 1) await run(input);
  };
  await withTimeout(TIMEOUT_MS, name, Promise.all(Array.from({ length: inFlight }, runInSequence)));
  return (1000 * completed) / elapsedMs();
}

const cases = casesOf(size);
for (const warmUp of cases.filter(({ inFlight }) => inFlight !== undefined).toReversed())
  await measure(warmUp);
const results: number[] = [];
for (const each of cases) results.push(await measure(each));
process.send?.(results, () => process.exit(0));
