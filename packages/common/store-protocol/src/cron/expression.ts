/**
 * Parses the cron expression of a job schedule into the values that each field allows (CronFields). The leader parses
 * what users supply, so the time for parsing is bounded. "Vixie cron" is the standard Unix cron, whose behavior kvd
 * follows.
 *
 * The Croner library parses the fields, which gives us its extensions (seconds, L, W, #, +, ?). We do not use its
 * search for the next run: it departs from Vixie cron, and takes hundreds of milliseconds if nothing matches
 * (docs/internals/JOBS.md, "Cron").
 */
import { CronPattern } from 'croner';
import { CRON_FIELD_ITEMS_MAX, CRON_LENGTH_MAX } from '../limits.js';
import { boundedCache } from './bounded-cache.js';

export const YEAR_MAX = 9999;

/** In a mask of `daysOfWeek`: the last such weekday of the month. Bits 0 to 4 stand for the first to the fifth. */
export const LAST_OCCURRENCE = 1 << 5;

/** Lists of numbers are in ascending order. */
export interface CronFields {
  readonly seconds: readonly number[];
  readonly minutes: readonly number[];
  readonly hours: readonly number[];
  readonly daysOfMonth: readonly number[];
  /** The days written as `15W`, which means the day from Monday to Friday that is nearest to the 15th. */
  readonly nearestWeekdays: readonly number[];
  /** `L`: the last day of the month. */
  readonly hasLastDay: boolean;
  /** `LW`: the last day of the month that is a Monday to Friday. */
  readonly hasLastWeekday: boolean;
  /** January is 0. */
  readonly months: readonly number[];
  /** For each weekday from Sunday, a bit mask of which occurrences in a month match. `MON#2` sets bit 1 of Monday. */
  readonly daysOfWeek: readonly number[];
  /** Indexed by the year: 1 if it is allowed. Null: every year. */
  readonly years: Uint8Array | null;
  /** Whether a date must match both day-of-month and day-of-week. Otherwise either is enough. */
  readonly needsBothDays: boolean;
  /**
   * True if none of second, minute and hour begins with `*`. Vixie cron treats such jobs differently at daylight saving
   * time (DST) transitions (next-run.ts).
   */
  readonly isFixedTime: boolean;
}

export type CronExpression =
  | { readonly kind: 'fields'; readonly fields: CronFields }
  /** A date and a time of day, for a single run. */
  | { readonly kind: 'date' }
  | { readonly kind: 'invalid'; readonly reason: string };

/** For each field: its highest value (`last`), and its name and valid values for error messages. */
const FIELDS = {
  second: { name: 'second', last: 59, values: '0-59' },
  minute: { name: 'minute', last: 59, values: '0-59' },
  hour: { name: 'hour', last: 23, values: '0-23' },
  day: { name: 'day-of-month', last: 31, values: '1-31' },
  month: { name: 'month', last: 12, values: '1-12 or JAN-DEC' },
  dayOfWeek: { name: 'day-of-week', last: 7, values: '0-7 or SUN-SAT' },
  year: { name: 'year', last: YEAR_MAX, values: `1-${YEAR_MAX}` },
} as const;
type Field = keyof typeof FIELDS;

const NICKNAMES: ReadonlyMap<string, string> = new Map([
  ['@yearly', '0 0 1 1 *'],
  ['@annually', '0 0 1 1 *'],
  ['@monthly', '0 0 1 * *'],
  ['@weekly', '0 0 * * 0'],
  ['@daily', '0 0 * * *'],
  ['@midnight', '0 0 * * *'],
  ['@hourly', '0 * * * *'],
]);

const CACHED_EXPRESSIONS_MAX = 512;
/** The maximum length of a list item. No valid item comes near it. Croner needs quadratic time for some long ones. */
const ITEM_LENGTH_MAX = 16;

const parseCached = boundedCache(CACHED_EXPRESSIONS_MAX, (text): CronExpression => {
  // Text with a colon, such as `2040-01-31T07:00:00`, is a date. schedules.ts parses it.
  if (text.indexOf(':') > 0) return { kind: 'date' };
  try {
    return { kind: 'fields', fields: parseFields(text) };
  } catch (error) {
    return { kind: 'invalid', reason: (error as Error).message };
  }
});

/** Never throws. */
export function parseCron(text: string): CronExpression {
  if (text.length > CRON_LENGTH_MAX)
    return { kind: 'invalid', reason: `it has ${text.length} characters; the limit is ${CRON_LENGTH_MAX}` };
  return parseCached(text);
}

/** Shortens user input for an error message. */
export function quoted(text: string): string {
  return `'${text.length > 80 ? `${text.slice(0, 80)}…` : text}'`;
}

function parseFields(text: string): CronFields {
  const fieldTexts = splitFields(text);
  const { second, minute, hour, day, month, dayOfWeek, year } = fieldTexts;
  const pattern = readPattern({ second, minute, hour, day, month, dayOfWeek });
  // Vixie cron looks only at the first character, so `*/2` counts as a star and `1-31` does not.
  const hasStar = (field: string): boolean => /^[*?]/.test(field);
  return {
    seconds: indexesOf(pattern.second),
    minutes: indexesOf(pattern.minute),
    hours: indexesOf(pattern.hour),
    daysOfMonth: indexesOf(pattern.day).map((index) => index + 1),
    nearestWeekdays: indexesOf(pattern.nearestWeekdays).map((index) => index + 1),
    hasLastDay: pattern.lastDayOfMonth,
    hasLastWeekday: pattern.lastWeekday,
    months: indexesOf(pattern.month),
    daysOfWeek: pattern.dayOfWeek,
    years: readYears(year),
    // Croner sets `useAndLogic` if the day-of-week field begins with `+`.
    needsBothDays: hasStar(day) || hasStar(dayOfWeek) || pattern.useAndLogic,
    isFixedTime: ![second, minute, hour].some(hasStar),
  };
}

function splitFields(text: string): Readonly<Record<Field, string>> {
  const trimmed = text.trim();
  const expanded = trimmed.startsWith('@') ? NICKNAMES.get(trimmed.toLowerCase()) : trimmed;
  if (expanded === undefined) throw new Error(`the nicknames are ${[...NICKNAMES.keys()].join(', ')}`);
  if (/^(CRON_)?TZ=/.test(expanded)) throw new Error('the time zone is a separate option');
  const parts = expanded.match(/\S+/g) ?? [];
  if (parts.length < 5 || parts.length > 7)
    throw new Error(
      `expected 5 fields (minute, hour, day of month, month, day of week), as in '0 7 * * 1-5', but found ${parts.length}`,
    );
  // Five fields have no seconds. A sixth field adds seconds at the front, and a seventh the year at the end.
  const withSeconds = parts.length === 5 ? ['0', ...parts] : parts;
  const [second = '', minute = '', hour = '', day = '', month = '', dayOfWeek = '', year = '*'] = withSeconds;
  // `$` is Vixie's spelling of the last day.
  return { second, minute, hour, day: day === '$' ? 'L' : day, month, dayOfWeek, year };
}

/** The distinct items of a list. A step without a range, as `5/15`, is rewritten to run to the end of the field. */
function itemsOf(field: Field, text: string): readonly string[] {
  const items = [...new Set(text.split(','))];
  if (items.length > CRON_FIELD_ITEMS_MAX)
    throw fieldError(field, text, `it has ${items.length} items; the limit is ${CRON_FIELD_ITEMS_MAX}`);
  if (items.some((item) => item.length > ITEM_LENGTH_MAX))
    throw fieldError(field, text, expectedSyntax(field));
  return items.map((item) => item.replace(/^(\+?\w+)\//, `$1-${FIELDS[field].last}/`));
}

/** Parses all fields but the year with Croner. An error names the field as the user wrote it. */
function readPattern(fieldTexts: Readonly<Record<Exclude<Field, 'year'>, string>>): CronPattern {
  const normalizedFields = Object.entries(fieldTexts).map(([field, text]) =>
    itemsOf(field as Field, text).join(),
  );
  try {
    return new CronPattern(normalizedFields.join(' '));
  } catch (error) {
    const { field, message } = error as Error & { readonly field?: keyof typeof fieldTexts };
    if (field === undefined) throw error;
    throw fieldError(field, fieldTexts[field], causeOf(field, message));
  }
}

/** Croner's messages count fields from 0 and quote them with names replaced, so the common ones are reworded. */
function causeOf(field: Field, message: string): string {
  if (/From value is larger/.test(message))
    return `a range must ascend within ${FIELDS[field].values}; write one that wraps around as two ranges`;
  if (/stepping: 0|steps cannot/.test(message))
    return 'a step must be at least 1 and fit in its field; for other intervals use everyMs';
  if (/nth weekday/.test(message)) return '# must be followed by 1 to 5, or by L';
  if (/L and LW/.test(message)) return 'L and LW cannot be part of a range or a step';
  if (/W is not allowed/.test(message)) return 'W must follow a single day';
  return expectedSyntax(field);
}

/** Parses the year field without Croner, which would spend 10,000 steps on each of its items. */
function readYears(text: string): Uint8Array | null {
  if (text === '*' || text === '?') return null;
  const years = new Uint8Array(YEAR_MAX + 1);
  for (const item of itemsOf('year', text)) {
    // `*`, `?`, YEAR or FIRST-LAST, with an optional /STEP. The groups are first, last and step.
    const match = /^(?:[*?]|(\d+)(?:-(\d+))?)(?:\/(\d+))?$/.exec(item);
    if (match === null) throw fieldError('year', text, expectedSyntax('year'));
    const step = Number(match[3] ?? 1);
    // A star with a step selects the multiples of the step.
    const first = Number(match[1] ?? step);
    const last = Number(match[2] ?? match[1] ?? YEAR_MAX);
    if (step < 1 || first < 1 || first > last || last > YEAR_MAX)
      throw fieldError('year', text, expectedSyntax('year'));
    if (step === 1) years.fill(1, first, last + 1);
    else for (let year = first; year <= last; year += step) years[year] = 1;
  }
  return years;
}

function expectedSyntax(field: Field): string {
  return `expected *, or values from ${FIELDS[field].values} in a list (a,b), a range (a-b) or steps (*/n, a-b/n)`;
}

function fieldError(field: Field, text: string, cause: string): Error {
  return new Error(`in the ${FIELDS[field].name} field ${quoted(text)}, ${cause}`);
}

/** Converts Croner's array of flags, one for each possible value, to the indexes of the flags that are set. */
function indexesOf(flags: readonly number[]): readonly number[] {
  return [...flags.keys()].filter((index) => flags[index] !== 0);
}
