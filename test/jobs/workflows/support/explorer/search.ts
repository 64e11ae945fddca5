/** Enumerates the schedules of programs: all that have a bounded number of deviations from the default, or one for each seed. */
import { seededRandom } from '../../../../support/random.js';
import type { Deployment } from './deployment.js';
import type { Violation } from './oracle.js';
import { describeProgram, type Program, randomProgram } from './programs.js';
import { type Choice, type Chooser, type Deviation, runTrial, type TrialResult } from './trial.js';

/** The most deviations of each kind in a schedule, and of all kinds together. */
export type Bounds = Readonly<Record<Deviation | 'total', number>>;

export interface Scope {
  readonly name: string;
  readonly programs: readonly Program[];
  readonly bounds: Bounds;
}

export interface Finding extends TrialResult {
  readonly violation: Violation;
  readonly program: string;
}

/** Yields for every trial, with undefined if it has kept the rules. */
export type Search = AsyncGenerator<Finding | undefined>;

/** One of `count` parts of a scope, of similar size. Together they have all its schedules. */
export interface Shard {
  readonly index: number;
  readonly count: number;
}

const WHOLE: Shard = { index: 0, count: 1 };

/** The choice to make at each position that deviates. */
type Schedule = ReadonlyMap<number, number>;

export async function* searchAll(deployment: Deployment, { programs, bounds }: Scope, shard = WHOLE): Search {
  for (const program of programs)
    yield* searchSchedules(
      describeProgram(program),
      bounds,
      (choose) => runTrial(deployment, program, choose),
      shard,
    );
}

/** A depth-first search that runs each schedule from the beginning, because a worker's state cannot be copied. */
export async function* searchSchedules(
  program: string,
  bounds: Bounds,
  run: (choose: Chooser) => Promise<TrialResult>,
  shard = WHOLE,
): Search {
  const stack: { readonly schedule: Schedule; readonly left: Bounds }[] = [
    { schedule: new Map(), left: bounds },
  ];
  for (let next = stack.pop(); next !== undefined; next = stack.pop()) {
    const { schedule, left } = next;
    const last = Math.max(-1, ...schedule.keys());
    let position = -1;
    const choose = (choices: readonly Choice[]): number => {
      position += 1;
      if (position > last)
        for (const [index, { deviation }] of choices.entries())
          if (isAllowed(left, deviation))
            stack.push({ schedule: new Map(schedule).set(position, index), left: spend(left, deviation) });
      return schedule.get(position) ?? 0;
    };
    yield findingOf(program, await run(choose));
    // After the default schedule, the stack has every first deviation. They are dealt out to the shards.
    if (schedule.size === 0)
      stack.push(...stack.splice(0).filter((_, number) => number % shard.count === shard.index));
  }
}

const RANDOM_BOUNDS: Bounds = { intervention: 5, failure: 4, order: Infinity, total: Infinity };
const RANDOM_SIZE_MAX = 6;

/** Larger programs and more deviations than can be enumerated. */
export async function* searchAtRandom(deployment: Deployment, firstSeed: number, seeds: number): Search {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const random = seededRandom(seed);
    const program = randomProgram(random, 1 + Math.ceil(random() * (RANDOM_SIZE_MAX - 1)));
    const weights = { order: 0.4 * random(), failure: 0.15 * random(), intervention: 0.06 * random() };
    let left = RANDOM_BOUNDS;
    const choose = (choices: readonly Choice[]): number => {
      // A retry is possible only rarely, and is the most interesting thing to do then.
      const weightOf = ({ deviation, label, run }: Choice): number => {
        if (deviation === undefined) return run === undefined ? 0.1 : 1;
        return isAllowed(left, deviation) ? weights[deviation] * (label.startsWith('retry') ? 5 : 1) : 0;
      };
      let rest = random() * choices.reduce((sum, choice) => sum + weightOf(choice), 0);
      const index = Math.max(
        0,
        choices.findIndex((choice) => (rest -= weightOf(choice)) < 0),
      );
      const { deviation } = choices[index] as Choice;
      if (deviation !== undefined) left = spend(left, deviation);
      return index;
    };
    const finding = findingOf(describeProgram(program), await runTrial(deployment, program, choose));
    yield finding && { ...finding, program: `${finding.program}, with KVD_TEST_SEED=${seed}` };
  }
}

function isAllowed(left: Bounds, deviation: Deviation | undefined): deviation is Deviation {
  return deviation !== undefined && left[deviation] > 0 && left.total > 0;
}

function spend(left: Bounds, deviation: Deviation): Bounds {
  return { ...left, [deviation]: left[deviation] - 1, total: left.total - 1 };
}

function findingOf(program: string, { violation, trace }: TrialResult): Finding | undefined {
  return violation && { violation, trace, program };
}
