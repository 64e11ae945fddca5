/** The command `npm run spec`. */
import { randomInt } from 'node:crypto';
import { parseArgs } from 'node:util';
import { errorMessage } from '@kvd/store-protocol';
import { EXTENDED_SEEDS_FROM } from '../plan/generate-sites.js';
import { times } from '../run/random.js';
import { scenarioNamed } from '../scenarios/index.js';
import { type Check, runChecks } from './check.js';
import { recordChecked, specificationDigest } from './checked-digest.js';
import { COUNTEREXAMPLES, counterexampleCheck, modelChecks, SCOPES, scopeCheck } from './model-checks.js';
import { bugCheck, REJECTED_BUGS, seedCheck, traceChecks } from './trace-checks.js';

const USAGE = `Usage: npm run spec [-- OPTIONS]

Checks the TLA+ specification in spec/ with TLC, and validates runs of the simulator against it. It needs Java.
Without options, it checks the small scopes, every counterexample, a few traces and the planted bugs.

  --all             also the large scopes and a simulation. If all pass, spec/checked.sha256 records that
  --seed N          validate the trace of this seed
  --seeds COUNT     validate this many seeds, from --seed or from a random one
  --scenario NAME   the scenario of those seeds; bin/kvd-sim --list names them
  --scope NAME      check this scope of spec/Scopes.tla
  --without RULE    switch this rule off in its own scope, and print the counterexample
  --bug NAME        plant this bug, and print the first illegal step

KVD_TLA_TOOLS may name a tla2tools.jar. Otherwise TLC is downloaded once.`;

const RANDOM_RUNS = 2;
const EXIT = { ok: 0, failed: 1, usage: 2 } as const;

interface Selection {
  readonly checks: readonly Check[];
  readonly hasAllModelChecks: boolean;
}

export async function main(args: readonly string[]): Promise<number> {
  let selection: Selection | 'help';
  try {
    selection = selectionOf(args);
  } catch (error) {
    console.error(`${errorMessage(error)}\n\n${USAGE}`);
    return EXIT.usage;
  }
  if (selection === 'help') {
    console.log(USAGE);
    return EXIT.ok;
  }
  const { checks, hasAllModelChecks } = selection;
  const digest = specificationDigest();
  const failures: string[] = [];
  await runChecks(checks, ({ name, isPassed, text, seconds }) => {
    const [summary] = text.split('\n');
    console.log(`${isPassed ? 'ok  ' : 'FAIL'}  ${name}: ${summary}  ${seconds.toFixed(1)} s`);
    if (!isPassed) failures.push(`  FAIL  ${name}: ${text}`);
  });
  if (failures.length > 0) console.log(`\nWhat failed:\n${failures.join('\n')}`);
  else if (hasAllModelChecks) recordChecked(digest);
  console.log(`${checks.length - failures.length} passed, ${failures.length} failed`);
  return failures.length === 0 ? EXIT.ok : EXIT.failed;
}

/** The checks that run kvd's code, and so have to be repeated although the specification is unchanged. */
export function implementationChecks(): Check[] {
  return [...traceChecks(), ...seedChecks(EXTENDED_SEEDS_FROM + 1, RANDOM_RUNS, null)];
}

function selectionOf(args: readonly string[]): Selection | 'help' {
  const text = { type: 'string' } as const;
  const flag = { type: 'boolean' } as const;
  const options = {
    all: flag,
    help: flag,
    seed: text,
    seeds: text,
    scenario: text,
    scope: text,
    without: text,
    bug: text,
  };
  const {
    all = false,
    help,
    seed,
    seeds,
    scenario,
    scope,
    without,
    bug,
  } = parseArgs({ args: [...args], options }).values;
  if (help === true) return 'help';
  if (scenario !== undefined && scenarioNamed(scenario) === undefined)
    throw new Error(`unknown scenario ${scenario}; bin/kvd-sim --list names them`);
  const checks: Check[] = [];
  if ((seed ?? seeds ?? scenario) !== undefined) {
    const first = seed === undefined ? freshSeed() : integerOf('--seed', seed, 0);
    checks.push(...seedChecks(first, integerOf('--seeds', seeds ?? '1', 1), scenario ?? null));
  }
  if (scope !== undefined)
    checks.push(
      scopeCheck(
        ...rowOf(
          'scope',
          scope,
          SCOPES.map((name) => [name] as const),
        ),
      ),
    );
  if (without !== undefined)
    checks.push(counterexampleCheck(...rowOf('rule', without, COUNTEREXAMPLES), console.log));
  if (bug !== undefined) checks.push(bugCheck(...rowOf('bug', bug, REJECTED_BUGS)));
  if (all || checks.length === 0) checks.unshift(...modelChecks(all), ...implementationChecks());
  return { checks, hasAllModelChecks: all };
}

export function seedChecks(first: number, count: number, scenario: string | null): Check[] {
  return times(count, (index) => seedCheck(first + index, scenario));
}

function freshSeed(): number {
  return EXTENDED_SEEDS_FROM + randomInt(EXTENDED_SEEDS_FROM);
}

function integerOf(flag: string, text: string, min: number): number {
  const number = /^\d+$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(number) || number < min)
    throw new Error(`${flag} must be an integer from ${min} on: not ${text}`);
  return number;
}

function rowOf<Row extends readonly [string, ...unknown[]]>(
  kind: string,
  name: string,
  rows: readonly Row[],
): Row {
  const row = rows.find(([each]) => each === name);
  if (row === undefined)
    throw new Error(`unknown ${kind} ${name}; choose from ${rows.map(([each]) => each).join(', ')}`);
  return row;
}
