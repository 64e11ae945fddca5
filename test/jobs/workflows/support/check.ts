/** Checks one program with each kind of interruptions, and shrinks a program that fails. */
import { inspect } from 'node:util';
import type { Violation } from './oracle.js';
import type { Program, Statement } from './program.js';
import { INTERRUPTIONS, type Interruptions, runTrial } from './trial.js';

export interface Failure extends Violation {
  readonly program: Program;
  readonly seed: number;
  readonly interruptions: Interruptions;
  readonly trace: readonly string[];
}

/** Without a part of the program, the same seed gives another timing. So shrinking tries several. */
const SHRINK_TIMINGS = 4;

/** A handler always loses its worker at every position. Only each fourth also has a calm run. */
function interruptionsOf(seed: number): readonly Interruptions[] {
  return seed % 4 !== 0 ? ['at every position'] : INTERRUPTIONS;
}

/** Tries `timings` seeds, beginning with `firstSeed`. */
export async function check(program: Program, firstSeed: number, timings = 1): Promise<Failure | undefined> {
  for (let seed = firstSeed; seed < firstSeed + timings; seed += 1)
    for (const interruptions of interruptionsOf(seed)) {
      const { violation, trace } = await runTrial(program, seed, interruptions);
      if (violation !== undefined) return { ...violation, program, seed, interruptions, trace };
    }
  return undefined;
}

/** Returns a failure of the same rule whose program cannot lose any part. */
export async function shrink(failure: Failure): Promise<Failure> {
  for (const program of smallerPrograms(failure.program)) {
    const smaller = await check(program, failure.seed, SHRINK_TIMINGS);
    if (smaller?.rule === failure.rule) return shrink(smaller);
  }
  return failure;
}

function* smallerPrograms(program: Program): Generator<Program> {
  const { cancelAtMs, ...uncanceled } = program;
  const { signals = [] } = program;
  for (const body of smallerStatements(program.body)) yield { ...program, body };
  if (cancelAtMs !== undefined) yield uncanceled;
  for (const index of signals.keys()) yield { ...program, signals: signals.toSpliced(index, 1) };
}

function* smallerStatements(statement: Statement): Generator<Statement> {
  if (!('parts' in statement)) return;
  const { parts } = statement;
  yield* parts;
  if ('rounds' in statement && statement.rounds > 1) yield { ...statement, rounds: statement.rounds - 1 };
  for (const [index, part] of parts.entries()) {
    // A race without inputs never ends.
    if (parts.length > 1) yield { ...statement, parts: parts.toSpliced(index, 1) };
    for (const smaller of smallerStatements(part)) yield { ...statement, parts: parts.with(index, smaller) };
  }
}

export function describeFailure({ rule, message, program, seed, interruptions, trace }: Failure): string {
  return [
    `seed ${seed}, interrupted ${interruptions}, violates ${rule}: ${message}`,
    inspect(program, { depth: null, breakLength: 110, compact: 6 }),
    ...trace,
  ].join('\n');
}
