/**
 * Parses the command line of kvd-sim, the deterministic cluster simulator. `USAGE` describes the options. Unknown
 * options are errors.
 */
import { parseArgs } from 'node:util';
import { messageOf } from '@kvd/store-protocol';
import { SCENARIOS, scenarioNamed } from '../scenarios/index.js';
import { times } from '../run/random.js';
import type { PlanSelection } from '../plan/plan.js';

export interface SimOptions {
  /** The first seed, and the number of seeds. */
  readonly seed: number;
  readonly seeds: number;
  /** For `replicas` and `scenario`, null means that the seed decides. */
  readonly replicas: number | null;
  readonly scenario: string | null;
  readonly jobs: number;
  readonly trace: boolean;
  /** The file to which to write the trace for playback in the console, or null for none. */
  readonly traceFile: string | null;
  readonly shrink: boolean;
  /** The indices given with --faults and --operations. A null list keeps all. */
  readonly selection: PlanSelection;
  readonly list: boolean;
  readonly help: boolean;
}

export class UsageError extends Error {}

export const USAGE = `Usage: kvd-sim --seed N [--trace] [--trace-file F] [--scenario NAME] [--replicas N] [--faults LIST] [--operations LIST]
       kvd-sim --seeds COUNT [--from N] [--jobs J] [--scenario NAME] [--replicas N]
       kvd-sim --list

Runs whole clusters on virtual clocks, networks and disks. The same seed always gives the same run.

  --seed N          run this seed
  --trace           print every message, disk write, response and injected fault
  --trace-file F    write a trace to this file, for playback in the console
  --seeds COUNT     run this many seeds
  --from N          begin with this seed (default 1)
  --jobs J          use this many threads (default 1)
  --scenario NAME   run this scenario; --list shows them all (default: a mixture drawn from the seed)
  --replicas N      number of replicas, 1 to 9 (default: drawn from the seed)
  --faults LIST     inject only these of the seed's faults, for example 0,3-5 or none
  --operations LIST perform only these of the seed's operations
  --no-shrink       do not shrink a failing run to a minimal reproduction
  --list            list the scenarios
  --help            print this text

Exit status: 0 no violations; 1 safety violation; 2 usage error; 6 liveness violation: the cluster
did not recover in time.
`;

const REPLICAS_MAX = 9;
const JOBS_MAX = 64;
const SEED_MAX = Number.MAX_SAFE_INTEGER;

/** @throws UsageError */
export function parseOptions(args: readonly string[]): SimOptions {
  const values = parse(args);
  const {
    seed,
    seeds,
    scenario = null,
    faults,
    operations,
    help = false,
    list = false,
    trace = false,
  } = values;
  const traceFile = values['trace-file'] ?? null;
  if (scenario !== null && scenarioNamed(scenario) === undefined) {
    throw new UsageError(
      `unknown scenario "${scenario}": expected one of ${SCENARIOS.map(({ name }) => name).join(', ')}`,
    );
  }
  if (seed !== undefined && seeds !== undefined)
    throw new UsageError('use either --seed or --seeds, not both');
  if (!help && !list && seed === undefined && seeds === undefined)
    throw new UsageError('--seed N or --seeds COUNT is required');
  const hasSingleRunOption = trace || traceFile !== null || faults !== undefined || operations !== undefined;
  if (seeds !== undefined && hasSingleRunOption)
    throw new UsageError('--trace, --trace-file, --faults and --operations work with --seed only');
  return {
    seed: parseInteger('--seed', seed, 0, SEED_MAX) ?? parseInteger('--from', values.from, 0, SEED_MAX) ?? 1,
    seeds: parseInteger('--seeds', seeds, 1, SEED_MAX) ?? 1,
    replicas: parseInteger('--replicas', values.replicas, 1, REPLICAS_MAX),
    scenario,
    jobs: parseInteger('--jobs', values.jobs, 1, JOBS_MAX) ?? 1,
    trace,
    traceFile,
    shrink: !values['no-shrink'],
    selection: {
      faults: parseIndices('--faults', faults),
      operations: parseIndices('--operations', operations),
    },
    list,
    help,
  };
}

const TEXT = { type: 'string' } as const;
const FLAG = { type: 'boolean' } as const;

function parse(args: readonly string[]) {
  try {
    return parseArgs({
      args: [...args],
      options: {
        seed: TEXT,
        seeds: TEXT,
        from: TEXT,
        replicas: TEXT,
        scenario: TEXT,
        jobs: TEXT,
        trace: FLAG,
        'trace-file': TEXT,
        faults: TEXT,
        operations: TEXT,
        'no-shrink': FLAG,
        list: FLAG,
        help: { type: 'boolean', short: 'h' },
      },
    }).values;
  } catch (error) {
    throw new UsageError(messageOf(error));
  }
}

function parseInteger(name: string, text: string | undefined, low: number, high: number): number | null {
  if (text === undefined) return null;
  const number = Number(text);
  if (!/^\d+$/.test(text) || number < low || number > high)
    throw new UsageError(`invalid ${name}: expected an integer from ${low} to ${high}, got "${text}"`);
  return number;
}

/** Parses a list like `0,3-5`, or `none`. */
function parseIndices(name: string, text: string | undefined): number[] | null {
  if (text === undefined) return null;
  if (text === 'none') return [];
  return text.split(',').flatMap((piece) => {
    const match = /^(\d{1,6})(?:-(\d{1,6}))?$/.exec(piece);
    if (match === null) throw new UsageError(`invalid ${name}: expected a list such as 0,3-5, got "${text}"`);
    const first = Number(match[1]);
    const last = Number(match[2] ?? match[1]);
    if (last < first) throw new UsageError(`invalid ${name}: the range ${piece} is descending`);
    return times(last - first + 1, (i) => first + i);
  });
}

/** Formats ascending numbers in the syntax that `parseIndices` parses: [0, 3, 4, 5] becomes `0,3-5`. */
export function formatIndices(list: readonly number[]): string {
  // The first and the last number of each run of consecutive numbers.
  const firsts = list.filter((number) => !list.includes(number - 1));
  const lasts = list.filter((number) => !list.includes(number + 1));
  return firsts.map((first, i) => (first === lasts[i] ? first : `${first}-${lasts[i]}`)).join(',') || 'none';
}
