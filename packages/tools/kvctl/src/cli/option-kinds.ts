/**
 * Building blocks for declaring the options and operands (positional arguments) of a kvctl command. For example,
 * `options: { limit: number('at most this many', 1, 100) }` gives yargs the help text and the validation of --limit,
 * and gives the handler a typed `limit`. `describe` is always the help text. Invalid input throws a usage error.
 */
import { LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, parseLease, parseTime } from '@kvd/store-protocol';
import { statSync } from 'node:fs';
import type { Options } from 'yargs';
import { usage } from '../errors.js';

/** How an option or operand is parsed and described. The command's handler receives a `T`. */
export interface OptionKind<T> {
  /** Returns the yargs definition. `name` is the option as the user types it, such as --limit, for error messages. */
  readonly yargs: (name: string) => Options;
  /** True if repeated values accumulate. Otherwise the last one wins. */
  readonly isList?: true;
  /** True if repeating the option is a usage error. */
  readonly isSingle?: true;
  /** Never set. It only carries `T` for type inference. */
  readonly type?: T;
}

const kind = <T>(options: Options): OptionKind<T> => ({ yargs: () => options });

/** A boolean flag: true if present. */
export const flag = (describe: string): OptionKind<boolean> =>
  kind({ type: 'boolean', default: false, describe });

/** A required string. */
export const text = (describe: string): OptionKind<string> =>
  kind({ type: 'string', demandOption: true, requiresArg: true, describe });

/** An optional string. */
export const optionalText = (describe: string): OptionKind<string | undefined> =>
  kind({ type: 'string', requiresArg: true, describe });

/** One of a list of choices. Required unless `options` override that. */
export const oneOf = <T extends string>(
  choices: readonly T[],
  describe: string,
  options: Options = { demandOption: true },
): OptionKind<T> => kind({ choices, describe, ...options });

/**
 * An optional value, parsed by the given function, which also receives the option name (such as --limit) for error
 * messages.
 */
export function read<T>(
  describe: string,
  parse: (text: string, name: string) => T,
): OptionKind<T | undefined> {
  return {
    yargs: (name) => ({
      requiresArg: true,
      describe,
      // The last of several values wins, even in commands whose parser keeps all values.
      coerce: (input: unknown) =>
        input === undefined ? undefined : parse(String(Array.isArray(input) ? input.at(-1) : input), name),
    }),
  };
}

/** Like read(), but defaults to `fallback`, or is required if there is none. */
export function parsedOr<T>(
  describe: string,
  fallback: string | undefined,
  parse: (text: string, name: string) => T,
): OptionKind<T> {
  const { yargs } = read(describe, parse);
  const whenOmitted = fallback === undefined ? { demandOption: true } : { default: fallback };
  return { yargs: (name) => ({ ...yargs(name), ...whenOmitted }) };
}

/** A repeatable option. `words` is the number of command-line arguments that each occurrence takes. */
export const repeatable = (describe: string, words = 1): OptionKind<readonly string[]> => ({
  yargs: () => ({ type: 'string', array: true, nargs: words, default: [], describe }),
  isList: true,
});

/** An option that may be given only once, because ignoring all but its last value would do harm. */
export const single = <T>(option: OptionKind<T>): OptionKind<T> => ({ ...option, isSingle: true });

/** One or more operands. */
export const variadic = (describe: string): OptionKind<readonly string[]> => ({
  yargs: () => ({ type: 'string', array: true, demandOption: true, describe }),
  isList: true,
});

export const NUMBER_MAX = Number.MAX_SAFE_INTEGER;

/** An optional integer. */
export const number = (describe: string, min = 1, max = NUMBER_MAX): OptionKind<number | undefined> =>
  read(describe, (text, name) => parseInteger(name, text, min, max));

/** An integer that defaults to `fallback`. */
export const integerOr = (describe: string, fallback: number, min: number, max: number): OptionKind<number> =>
  parsedOr(describe, String(fallback), (text, name) => parseInteger(name, text, min, max));

/** An optional number from 0 to 1. */
export const fraction = (describe: string): OptionKind<number | undefined> =>
  read(describe, (text, name) => {
    const value = Number(text);
    if (text.trim() !== '' && value >= 0 && value <= 1) return value;
    throw usage(`${name}: '${text}' is not a number from 0 to 1`);
  });

/** An optional lease id. */
export const lease = (describe: string): OptionKind<number | undefined> => read(describe, parseLeaseId);

/** The words after --. run-cli.ts converts them to a list before the command receives them. */
export const program = kind<readonly string[]>({
  default: [],
  defaultDescription: 'none',
  describe: 'the program and its arguments, after --',
});

/** Parses seconds, possibly fractional, into ms. */
export function secondsAsMs(name: string, input: string, minMs: number, maxMs: number): number {
  const ms = /^\d+(\.\d+)?$/.test(input) ? Math.round(Number(input) * 1_000) : Number.NaN;
  if (ms >= minMs && ms <= maxMs) return ms;
  throw usage(`${name}: '${input}' is not a number of seconds from ${minMs / 1_000} to ${maxMs / 1_000}`);
}

export function parseInteger(name: string, input: unknown, min: number, max: number): number {
  const value = /^\d+$/.test(String(input)) ? Number(input) : Number.NaN;
  if (value >= min && value <= max) return value;
  throw usage(`${name}: '${String(input)}' is not an integer from ${min} to ${max}`);
}

export function parseLeaseId(input: string, name: string): number {
  const lease = parseLease(input);
  if (lease === null) throw usage(`${name}: '${input}' is not a valid lease id`);
  return lease;
}

/**
 * An optional point in time, parsed into ms since 1970.
 * @param conflictingOption the revision option that cannot be combined with this one
 */
export const timeOption = (
  describe: string,
  conflictingOption = 'revision',
): OptionKind<number | undefined> => {
  const { yargs } = read(describe, parseTimeOption);
  return { yargs: (name) => ({ ...yargs(name), conflicts: conflictingOption }) };
};

/** The --scratch option: where commands that restore a backup or an archive put their temporary files. */
export const scratch = read(
  'working directory for restoring the old state [the temporary directory]',
  parseScratchDirectory,
);

function parseTimeOption(input: string, name: string): number {
  const ms = parseTime(input);
  if (ms === null) throw usage(`${name}: expected a time such as 2026-01-31T12:00:00Z, got '${input}'`);
  return ms;
}

function parseScratchDirectory(input: string): string {
  if (statSync(input, { throwIfNoEntry: false })?.isDirectory() === true) return input;
  throw usage(`--scratch: no such directory: ${input}`);
}

/** Parses a lease TTL in seconds into ms. */
export const parseTtl = (input: string, name = '--ttl'): number =>
  secondsAsMs(name, input, LEASE_TTL_MS_MIN, LEASE_TTL_MS_MAX);

const SIZE_UNITS = ['', 'k', 'M', 'G', 'T'];

/** Parses a size in bytes, such as 500, 1.5GB or 64KiB. */
export function parseSize(input: string, name: string): number {
  const [, count, unit = '', binaryMark] = /^(\d+(?:\.\d+)?) ?(?:([kmgt])(i)?)?b?$/i.exec(input) ?? [];
  const power = SIZE_UNITS.findIndex((each) => each.toLowerCase() === unit.toLowerCase());
  const bytes = Math.round(Number(count) * (binaryMark ? 1024 : 1000) ** power);
  if (bytes >= 1 && bytes <= NUMBER_MAX) return bytes;
  throw usage(`${name}: expected a size such as 500, 64KiB or 1.5GB, got '${input}'`);
}

/** Formats a human-readable size that parseSize() can parse. */
export function sizeText(bytes: number): string {
  const power = Math.max(
    0,
    SIZE_UNITS.findLastIndex((_, i) => bytes >= 1000 ** i),
  );
  return `${Number((bytes / 1000 ** power).toPrecision(3))} ${SIZE_UNITS[power]}B`;
}

export const HOUR_MS = 3_600_000;
export const HOURS_MAX = 1_000_000;
const UNITS_MS: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: HOUR_MS, d: 24 * HOUR_MS };

/** Parses a duration such as 30d into ms. Returns 0 if it is invalid. */
export function parseDurationMs(input: string): number {
  const [, count = '', unit = ''] = /^(\d{1,6})([smhd])$/.exec(input) ?? [];
  return Number(count) * (UNITS_MS[unit] ?? 0);
}
