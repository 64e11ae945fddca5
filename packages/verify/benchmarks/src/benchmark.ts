/**
 * The interface of a benchmark that `npm run bench -- NAME [options]` runs: a table of command-line options, and a
 * `run` function. Also the helpers that declare options, parse them and print them for --help. For example, `options: {
 * warmUp: numberOption('seconds', 2, 0) }` declares `--warm-up` with default 2 and minimum 0, and `run` receives `{
 * warmUp: 2 }`.
 */
import { parseArgs } from 'node:util';
import { messageOf } from '@kvd/store-protocol';
import type { Sandbox } from './harness/sandbox.js';

export class UsageError extends Error {}

interface Option<T> {
  readonly help: string;
  /** The default, as it would be typed on the command line. It goes through `parse` like any other value. */
  readonly defaultText: string;
  readonly short?: string;
  /** @throws UsageError */
  readonly parse: (flag: string, text: string) => T;
}

/** Options by their names in camel case: `warmUp` is `--warm-up`. */
type OptionTable<Values> = { readonly [Name in keyof Values]: Option<Values[Name]> };

export interface Benchmark<Values = Record<string, unknown>> {
  readonly options: OptionTable<Values>;
  /** Printed by --help, after the options. */
  readonly notes?: string;
  /**
   * Prints results to stdout and progress to stderr. Rejects if the benchmark failed. `sandbox` provides a temporary
   * directory, free ports and child processes, and cleans them up afterward.
   */
  run(options: Values, sandbox: Sandbox): Promise<void>;
}

/** Returns its argument. It exists so that TypeScript infers the type of `run`'s options from the option table. */
export function defineBenchmark<Values>(benchmark: Benchmark<Values>): Benchmark {
  return benchmark as Benchmark;
}

export function numberOption(help: string, defaultValue: number, min: number): Option<number> {
  return numeric(help, defaultValue, min, 'a number', Number.isFinite);
}

export function integerOption(help: string, defaultValue: number, min = 1): Option<number> {
  return numeric(help, defaultValue, min, 'an integer', Number.isInteger);
}

/** One of `choices`. The first is the default. */
export function choiceOption<T extends string>(help: string, choices: readonly [T, ...T[]]): Option<T> {
  return { help, defaultText: choices[0], parse: (flag, text) => parseChoice(flag, text, choices) };
}

/** A comma-separated list of `choices`, empty by default. */
export function listOption(help: string, choices: readonly string[]): Option<readonly string[]> {
  return {
    help,
    defaultText: '',
    parse: (flag, text) =>
      text === '' ? [] : text.split(',').map((item) => parseChoice(flag, item, choices)),
  };
}

/** @throws UsageError */
export function parseOptions(table: Benchmark['options'], args: readonly string[]): Record<string, unknown> {
  const entries = Object.entries(table);
  const options = Object.fromEntries(
    entries.map(([name, { short }]) => [
      kebabCase(name),
      { type: 'string', ...(short && { short }) } as const,
    ]),
  );
  let texts: Readonly<Record<string, unknown>>;
  try {
    texts = parseArgs({ args: [...args], options }).values;
  } catch (error) {
    throw new UsageError(messageOf(error));
  }
  return Object.fromEntries(
    entries.map(([name, { parse, defaultText }]) => {
      const text = texts[kebabCase(name)];
      return [name, parse(`--${kebabCase(name)}`, typeof text === 'string' ? text : defaultText)];
    }),
  );
}

export function usageOf(name: string, summary: string, { options, notes }: Benchmark): string {
  const lines = Object.entries(options).map(([option, { help, defaultText, short }]) => {
    const flags = `${short === undefined ? '' : `-${short}, `}--${kebabCase(option)}`;
    return `  ${flags.padEnd(16)}${help}${defaultText === '' ? '' : ` (default: ${defaultText})`}`;
  });
  const sections = [`npm run bench -- ${name} [options]`, `Measures ${summary}.`, lines.join('\n')];
  if (notes !== undefined) sections.push(notes);
  return sections.join('\n\n');
}

function numeric(
  help: string,
  defaultValue: number,
  min: number,
  expected: string,
  isValid: (value: number) => boolean,
): Option<number> {
  const parse = (flag: string, text: string): number => {
    const value = Number(text);
    if (text.trim() !== '' && isValid(value) && value >= min) return value;
    throw new UsageError(`invalid ${flag} '${text}': expected ${expected} of at least ${min}`);
  };
  return { help, defaultText: String(defaultValue), parse };
}

function parseChoice<T extends string>(flag: string, text: string, choices: readonly T[]): T {
  const choice = choices.find((each) => each === text);
  if (choice !== undefined) return choice;
  throw new UsageError(`invalid ${flag} '${text}': expected one of ${choices.join(', ')}`);
}

function kebabCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
}
