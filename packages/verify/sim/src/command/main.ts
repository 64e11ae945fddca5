/**
 * The kvd-sim command, which runs deterministic simulations of a cluster. A seed determines a plan: the cluster, the
 * faults and the client operations of one run. The command runs one seed or many. It shrinks a failing run, by removing
 * the faults and operations that the failure does not need, and prints a command line that replays it. Results go to
 * stdout, everything else to stderr.
 */
import { writeFile } from 'node:fs/promises';
import { runSeeds, type SeedResult } from './seed-runner.js';
import { formatIndices, parseOptions, type SimOptions, UsageError, USAGE } from './options.js';
import { type Plan, select, type PlanSelection } from '../plan/plan.js';
import { planOf, SCENARIOS } from '../scenarios/index.js';
import { shrink } from './shrink.js';
import { simulate } from '../run/world.js';
import { SeedProgress } from './progress.js';
import type { RunOutcome } from '../run/outcome.js';

/** Documented in TESTING.md and in --help. */
export const EXIT = { ok: 0, safety: 1, usage: 2, liveness: 6 } as const;

const SHRINK_RUNS_MAX = 400;
type Run = typeof simulate;

/** When running many seeds, only this many failures are shrunk and printed in full. */
const REPORTED_FAILURES_MAX = 5;

/**
 * Receives the exit status so far whenever a violation is found. It is called before the violation is printed, because
 * printing to a closed pipe ends the process (cli.ts).
 */
type StatusListener = (status: number) => void;

/** Runs the command line and returns the exit status. `run` runs a plan; tests pass one that plants a bug. */
export async function main(
  args: readonly string[],
  run: Run = simulate,
  onStatus: StatusListener = () => undefined,
): Promise<number> {
  let options: SimOptions;
  try {
    options = parseOptions(args);
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    process.stderr.write(`kvd-sim: ${error.message}\n\n${USAGE}`);
    return EXIT.usage;
  }
  if (options.help) {
    process.stdout.write(USAGE);
    return EXIT.ok;
  }
  if (options.list) {
    for (const { name, title } of SCENARIOS) print(`${name.padEnd(24)} ${title}`);
    return EXIT.ok;
  }
  return options.seeds === 1 ? runOne(options, run, onStatus) : runMany(options, onStatus);
}

async function runOne(options: SimOptions, run: Run, onStatus: StatusListener): Promise<number> {
  const { seed, replicas, scenario, selection, trace, traceFile } = options;
  const fullPlan = planOf(seed, replicas, scenario);
  const plan = select(fullPlan, selection);
  const shouldRecord = traceFile !== null;
  const outcome = await run(plan, { trace, record: shouldRecord });
  if (outcome.violation !== null) onStatus(EXIT[outcome.violation.kind]);
  if (trace) for (const line of [...outcome.trace, '']) print(line);
  print(describeOutcome(outcome));
  if (shouldRecord) await writeRecording(traceFile, outcome);
  if (outcome.violation === null) return EXIT.ok;
  const isFullPlan = selection.faults === null && selection.operations === null;
  if (options.shrink && isFullPlan) {
    const smaller = await shrinkAndReport(options, fullPlan, outcome, run);
    // Record the shrunk run instead: it is shorter and violates the same rule.
    if (shouldRecord)
      await writeRecording(traceFile, await run(select(fullPlan, smaller), { record: shouldRecord }));
  }
  return EXIT[outcome.violation.kind];
}

async function runMany(options: SimOptions, onStatus: StatusListener): Promise<number> {
  const { seed: from, seeds: count, replicas, scenario, jobs } = options;
  const progress = new SeedProgress(count, process.stderr);
  const failed: SeedResult[] = [];
  await runSeeds({ from, count, replicas, scenario }, jobs, (result) => {
    progress.add(result.violation?.kind ?? null);
    if (result.violation !== null) {
      failed.push(result);
      onStatus(failed.some(({ violation }) => violation?.kind === 'safety') ? EXIT.safety : EXIT.liveness);
      progress.clear();
      const { kind, rule, message } = result.violation;
      print(`seed ${result.seed}: ${kind}, ${rule}: ${message}`);
    }
    // Keep running the remaining seeds.
    return true;
  });
  progress.end();
  failed.sort((a, b) => a.seed - b.seed);
  for (const { seed } of failed.slice(0, options.shrink ? REPORTED_FAILURES_MAX : 0)) {
    const plan = planOf(seed, replicas, scenario);
    print('');
    await shrinkAndReport(options, plan, await simulate(plan), simulate);
  }
  const unsafe = failed.filter(({ violation }) => violation?.kind === 'safety').length;
  print(
    `${count} seeds from ${from}: ${unsafe} safety violations, ${failed.length - unsafe} liveness violations`,
  );
  if (unsafe > 0) return EXIT.safety;
  return failed.length > 0 ? EXIT.liveness : EXIT.ok;
}

/**
 * Writes the run's trace as JSON Lines, for playback in the web console.
 *
 * @throws Error when the file cannot be written
 */
async function writeRecording(file: string, { recording = [] }: RunOutcome): Promise<void> {
  await writeFile(file, recording.map((line) => `${JSON.stringify(line)}\n`).join(''));
}

/**
 * Prints a smaller run that fails in the same way, and the command that replays it. Returns the selected faults and
 * operations.
 */
async function shrinkAndReport(
  options: SimOptions,
  plan: Plan,
  outcome: RunOutcome,
  run: Run,
): Promise<PlanSelection> {
  process.stderr.write(`shrinking seed ${plan.seed} …\n`);
  const { selection, runs, outcome: shrunk } = await shrink(plan, outcome, run, SHRINK_RUNS_MAX);
  const { faults, operations } = selection;
  print(
    `seed ${plan.seed}, ${plan.replicas} replicas: ${faults.length} of ${plan.faults.length} faults and ` +
      `${operations.length} of ${plan.operations.length} operations reproduce it (${runs} runs)`,
  );
  for (const i of faults) print(`  fault ${i}: ${JSON.stringify(plan.faults[i])}`);
  print(`  ${shrunk.violation?.kind}, ${shrunk.violation?.rule}: ${shrunk.violation?.message}`);
  const { scenario, replicas } = options;
  const planFlags = (scenario ? ` --scenario ${scenario}` : '') + (replicas ? ` --replicas ${replicas}` : '');
  print(
    `replay: bin/kvd-sim --seed ${plan.seed}${planFlags} --faults ${formatIndices(faults)} --operations ${formatIndices(operations)} --trace`,
  );
  return selection;
}

function describeOutcome({ plan, violation, atMs, digest, events, slots, operations }: RunOutcome): string {
  const { ok, failed, unknown } = operations;
  const head =
    `seed ${plan.seed}, ${plan.replicas} replicas, ${(atMs / 1000).toFixed(1)} virtual seconds, ${events} events, ` +
    `${slots} slots, ${plan.faults.length} faults; operations: ${ok} answered, ${failed} not done, ${unknown} unknown; trace ${digest}`;
  if (violation === null) return `${head}\nno violations`;
  const stack = violation.cause instanceof Error ? `\n${violation.cause.stack}` : '';
  return `${head}\n${violation.kind}, ${violation.rule}: ${violation.message}${stack}`;
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
