/** The kinds of cases with which a row of LIMITS.md is tested. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import type { Test } from 'tap';
import { root } from '../../support/cluster.js';

export interface Case {
  /** True if reaching the limit takes gigabytes or many seconds. Only `npm run test:all` runs such a case. */
  readonly isLarge?: boolean;
  run(t: Test): Promise<void>;
}

/** The cases of each row, given its figures. */
export type CasesOfRows = Readonly<Record<string, (...figures: number[]) => Case | readonly Case[]>>;

/** Matches the code and the message of an error. */
type Refusal = RegExp;
type Attempt = (size: number) => unknown;

export const TOO_LARGE = /^KVD_TOO_LARGE/;
export const BAD_REQUEST = /^KVD_BAD_REQUEST/;
export const OVERLOADED = /^KVD_OVERLOADED/;
export const MIB = 1024 * 1024;

async function outcomeOf(attempt: () => unknown): Promise<string> {
  try {
    await attempt();
    return 'accepted';
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException;
    return `${code} ${message}`.trim().slice(0, 500);
  }
}

/**
 * `attempt` succeeds at the limit, and is refused just past it and at `far`. `overhead` is what the limit counts besides
 * the size that the attempt controls. The refusals come first, so that the success also shows that they have changed nothing.
 */
export function bound(
  limit: number,
  refusal: Refusal,
  attempt: Attempt,
  { far = 20 * limit, overhead = 0 } = {},
): Case {
  return {
    async run(t) {
      for (const size of [limit + 1, far]) t.match(await outcomeOf(() => attempt(size)), refusal, `${size}`);
      t.equal(await outcomeOf(() => attempt(limit - overhead)), 'accepted', `${limit - overhead}`);
    },
  };
}

/** A bound on the length of a text. */
export function textBound(
  limit: number,
  refusal: Refusal,
  attempt: (text: string) => unknown,
  overhead = 0,
): Case {
  return bound(limit, refusal, (length) => attempt('x'.repeat(length)), { far: 32 * MIB, overhead });
}

/** `open` returns the function that adds items, given their numbers. The limit fills up, and stays full however many more come. */
export function capacity(
  limit: number,
  refusal: Refusal,
  open: (t: Test) => Promise<(numbers: readonly number[]) => unknown>,
  batch = 1_000,
): Case {
  return {
    async run(t) {
      const add = await open(t);
      for (let first = 0; first < limit; first += batch)
        await add(times(Math.min(batch, limit - first), (i) => first + i));
      t.match(await outcomeOf(() => add([limit])), refusal, 'one more');
      for (let first = limit; first < limit + Math.max(3 * batch, 20); first += batch)
        t.match(await outcomeOf(() => add(times(batch, (i) => first + i))), refusal, 'many more');
    },
  };
}

/** Another test of CI reaches this limit, or a smaller one that it passes to the same code. */
export function testedBy(file: string, name: string): Case {
  return {
    async run(t) {
      t.notMatch(file, /nightly/);
      t.ok(readFileSync(path.join(root, file), 'utf8').includes(name), `${file} has the test "${name}"`);
    },
  };
}

export const check = (run: Case['run']): Case => ({ run });

export const large = (each: Case): Case => ({ ...each, isLarge: true });

export function times<T>(length: number, make: (index: number) => T): T[] {
  return Array.from({ length }, (_, index) => make(index));
}
