/** The grammar of the explorer's programs, and all programs of a given size. */

export type Program =
  /** `finish` commits a transaction with `job.finish()`, so it can only be the last call of the first job. */
  | { readonly type: 'transaction' | 'sleep' | 'signal' | 'finish' }
  /** A step behind `job.patched()`, which only the new version of the handlers has. */
  | { readonly type: 'patch' }
  /** With `timesOut`, the step exceeds its `timeoutMs` until a job has been retried. */
  | { readonly type: 'step'; readonly timesOut?: true; readonly interruptible?: true }
  /** A child workflow if it has a body, and otherwise a job of `work()`. */
  | { readonly type: 'child'; readonly hasId: boolean; readonly body?: Program }
  /** A step, and then the body. If that throws, a compensation undoes the step. */
  | { readonly type: 'saga'; readonly body: Program }
  /** A saga that compensates only for a cancellation, and leaves a failure to the operator. */
  | { readonly type: 'hold'; readonly body: Program }
  /** The body, and then a protected step in a `finally` block, which undoes nothing. */
  | { readonly type: 'audited'; readonly body: Program }
  | { readonly type: Combinator; readonly parts: readonly Program[] };

type Combinator = 'sequence' | 'all' | 'race';

export interface Grammar {
  readonly leaves: readonly Program[];
  readonly wrappers: readonly ((body: Program) => Program)[];
  readonly combinators: readonly Combinator[];
}

export const STEP: Program = { type: 'step' };

export const FULL_GRAMMAR: Grammar = {
  leaves: [
    STEP,
    { type: 'step', timesOut: true },
    { type: 'transaction' },
    { type: 'sleep' },
    { type: 'signal' },
    { type: 'patch' },
    { type: 'child', hasId: false },
    { type: 'child', hasId: true },
  ],
  wrappers: [
    (body) => ({ type: 'saga', body }),
    (body) => ({ type: 'hold', body }),
    (body) => ({ type: 'audited', body }),
    (body) => ({ type: 'child', hasId: false, body }),
    (body) => ({ type: 'child', hasId: true, body }),
  ],
  combinators: ['sequence', 'all', 'race'],
};

/** Every program of this size, which is the number of its leaves and wrappers. A sequence nests only to the right. */
export function programsOf(grammar: Grammar, size: number): Program[] {
  if (size === 1) return [...grammar.leaves];
  const programs = programsOf(grammar, size - 1).flatMap((body) =>
    grammar.wrappers.map((wrap) => wrap(body)),
  );
  for (let firstSize = 1; firstSize < size; firstSize += 1)
    for (const first of programsOf(grammar, firstSize))
      for (const second of programsOf(grammar, size - firstSize))
        for (const type of grammar.combinators)
          if (type !== 'sequence' || first.type !== type) programs.push({ type, parts: [first, second] });
  return programs;
}

export function randomProgram(random: () => number, size: number): Program {
  const { leaves, wrappers, combinators } = FULL_GRAMMAR;
  const oneOf = <T>(items: readonly T[]): T => items[Math.floor(random() * items.length)] as T;
  if (size === 1) return oneOf(leaves);
  if (random() < 0.45) return oneOf(wrappers)(randomProgram(random, size - 1));
  const firstSize = 1 + Math.floor(random() * (size - 1));
  const parts = [randomProgram(random, firstSize), randomProgram(random, size - firstSize)];
  return { type: oneOf(combinators), parts };
}

export function describeProgram(program: Program): string {
  switch (program.type) {
    case 'transaction':
    case 'sleep':
    case 'signal':
    case 'finish':
    case 'patch':
      return program.type;
    case 'step':
      if (program.interruptible) return 'interruptibleStep';
      return program.timesOut ? 'slowStep' : 'step';
    case 'child': {
      const id = program.hasId ? 'WithId' : '';
      return program.body === undefined ? `child${id}` : `workflow${id}(${describeProgram(program.body)})`;
    }
    case 'saga':
    case 'hold':
    case 'audited':
      return `${program.type}(${describeProgram(program.body)})`;
    default:
      return `${program.type}(${program.parts.map(describeProgram).join(', ')})`;
  }
}

/** A *path* names a part of the program, and is the name of its call. It continues into child workflows. */
export const ROOT = 'main';

export function isWithin(path: string, outer: string): boolean {
  return path === outer || path.startsWith(`${outer}.`);
}

/** The names of the signals for which the job of this program can wait. */
export function signalsOf(program: Program, path: string): string[] {
  if (program.type === 'signal') return [path];
  if ('parts' in program) return program.parts.flatMap((part, index) => signalsOf(part, `${path}.${index}`));
  return program.type !== 'child' && 'body' in program ? signalsOf(program.body, `${path}.try`) : [];
}
