/** Derives the flags for a job's options from their table (job-options.ts in @kvd/store-protocol), and reads them back. */
import {
  type EnqueueOptions,
  isInRangeOf,
  JOB_OPTIONS,
  type JobOption,
  type JobOptionName,
} from '@kvd/store-protocol';
import { usage } from '../errors.js';
import { type OptionKind, optionalText, read, secondsAsMs } from './option-kinds.js';

function flagOf(name: JobOptionName): OptionKind<string | number | undefined> {
  const { kind, range, summary, default: fallback }: JobOption = JOB_OPTIONS[name];
  if (kind === 'text') return optionalText(summary);
  if (kind === 'duration') {
    const help = `${summary}, in seconds [${typeof fallback === 'number' ? fallback / 1_000 : fallback}]`;
    // A timeout of 0 would mean no limit, which is not what it says.
    return read(help, (input, flag) =>
      secondsAsMs(flag, input, name === 'attemptTimeoutMs' ? 1 : range[0], range[1]),
    );
  }
  return read(`${summary} [${fallback}]`, (typed, flag) => {
    // operands.ts prefixes a word such as -5 with NUL, so that yargs does not take it for an option.
    const input = typed.replace('\0', '');
    const pattern = kind === 'fraction' ? /^\d*\.?\d+$/ : /^-?\d+$/;
    if (pattern.test(input) && isInRangeOf(name, Number(input))) return Number(input);
    throw usage(
      `${flag}: '${input}' is not ${kind === 'fraction' ? 'a number' : 'an integer'} from ${range[0]} to ${range[1]}`,
    );
  });
}

function withFlags(
  names: readonly JobOptionName[],
): readonly (readonly [name: JobOptionName, flag: string])[] {
  return names.flatMap((name) => {
    const { flag } = JOB_OPTIONS[name];
    return flag === null ? [] : [[name, flag] as const];
  });
}

/** The type leaves the flags out, because only `jobOptionsOf()` reads them. */
export function jobFlags(names: readonly JobOptionName[]): object {
  return Object.fromEntries(withFlags(names).map(([name, flag]) => [flag, flagOf(name)]));
}

/** Picks these options from a command's parsed arguments, in which a flag such as `max-backoff` is `maxBackoff`. */
export function jobOptionsOf(args: object, names: readonly JobOptionName[]): EnqueueOptions {
  const valueOf = (flag: string): unknown =>
    (args as Record<string, unknown>)[flag.replace(/-(.)/g, (_, letter: string) => letter.toUpperCase())];
  return Object.fromEntries(withFlags(names).map(([name, flag]) => [name, valueOf(flag)]));
}
