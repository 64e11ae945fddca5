/**
 * A reference model of the Vixie cron daemon for tests: it wakes up every minute, reads the wall clock and decides
 * whether to run a job. It is deliberately slow and simple, and shares no code with the product.
 */
export const MINUTE_MS = 60_000;
export const DAY_MINUTES = 1440;

const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
const WEEKDAYS = ['sun', 'mon', 'tue', 'wed', 'thu', 'fri', 'sat'];

/** What the daemon sees when it wakes up: the instant, and the wall clock in minutes since 1970. */
export interface WakeUp {
  readonly atMs: number;
  readonly clock: number;
}

export function wakeUps(timeZone: string, fromMs: number, minutes: number): readonly WakeUp[] {
  const format = new Intl.DateTimeFormat('sv-SE', { timeZone, dateStyle: 'short', timeStyle: 'short' });
  const clockAt = (index: number): number =>
    Math.round(Date.parse(`${format.format(fromMs + index * MINUTE_MS).replace(' ', 'T')}Z`) / MINUTE_MS);
  const times: WakeUp[] = [];
  for (let hour = 0; hour < minutes; hour += 60) {
    // Formatting is slow, so each minute is formatted only in an hour in which the clocks change.
    const first = clockAt(hour);
    const isSteady = clockAt(hour + 60) === first + 60;
    for (let index = hour; index < Math.min(hour + 60, minutes); index++)
      times.push({
        atMs: fromMs + index * MINUTE_MS,
        clock: isSteady ? first + index - hour : clockAt(index),
      });
  }
  return times;
}

function valuesOf(field: string, low: number, high: number, names: readonly string[] = []): Set<number> {
  const numberOf = (text: string): number =>
    /^\d/.test(text) ? Number(text) : low + names.indexOf(text.toLowerCase());
  const values = new Set<number>();
  for (const item of field.split(',')) {
    const [range = '', step] = item.split('/');
    const [first = low, last] = range === '*' ? [low, high] : range.split('-').map(numberOf);
    const end = last ?? (step === undefined ? first : high);
    for (let value = first; value <= end; value += Number(step ?? 1)) values.add(value);
  }
  return values;
}

/** The wake-ups after the first at which the daemon runs the job at least once, up to the first one after `untilMs`. */
export function vixieRuns(expression: string, times: readonly WakeUp[], untilMs: number): readonly number[] {
  const [minute = '', hour = '', day = '', month = '', weekday = ''] = expression.split(' ');
  const minutes = valuesOf(minute, 0, 59);
  const hours = valuesOf(hour, 0, 23);
  const days = valuesOf(day, 1, 31);
  const months = valuesOf(month, 1, 12, MONTHS);
  const weekdays = new Set([...valuesOf(weekday, 0, 7, WEEKDAYS)].map((value) => value % 7));
  const isWildcard = minute.startsWith('*') || hour.startsWith('*');
  const matchesDay = (date: Date): boolean => {
    if (!months.has(date.getUTCMonth() + 1)) return false;
    const isDay = days.has(date.getUTCDate());
    const isWeekday = weekdays.has(date.getUTCDay());
    return day.startsWith('*') || weekday.startsWith('*') ? isDay && isWeekday : isDay || isWeekday;
  };
  let lastDay = { number: -1, matches: false };
  const matches = (clock: number): boolean => {
    if (!minutes.has(clock % 60) || !hours.has(Math.floor(clock / 60) % 24)) return false;
    const today = Math.floor(clock / DAY_MINUTES);
    if (today !== lastDay.number)
      lastDay = { number: today, matches: matchesDay(new Date(clock * MINUTE_MS)) };
    return lastDay.matches;
  };

  const runs: number[] = [];
  let handled = times[0]?.clock ?? 0;
  for (const { atMs, clock } of times.slice(1)) {
    if (Math.abs(clock - handled) > 180) handled = clock - 1;
    let isDue = isWildcard && matches(clock);
    while (handled < clock) {
      handled++;
      if (!isWildcard && matches(handled)) isDue = true;
    }
    if (!isDue) continue;
    runs.push(atMs);
    if (atMs > untilMs) break;
  }
  return runs;
}
