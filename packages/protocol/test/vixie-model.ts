/**
 * A reference model of the Vixie cron daemon for tests: it wakes up every minute, reads the wall clock and decides
 * whether to run a job. It is deliberately slow and simple, and shares no code with the product.
 */
export const MINUTE_MS = 60_000;

const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
const WEEKDAYS = ['sun', 'mon', 'tue', 'wed', 'thu', 'fri', 'sat'];

/** What the daemon sees when it wakes up: the instant, and the wall clock in minutes since 1970. */
export interface WakeUp {
  readonly atMs: number;
  readonly clock: number;
}

export function wakeUps(timeZone: string, fromMs: number, minutes: number): readonly WakeUp[] {
  const format = new Intl.DateTimeFormat('sv-SE', { timeZone, dateStyle: 'short', timeStyle: 'short' });
  return Array.from({ length: minutes }, (_, index) => {
    const atMs = fromMs + index * MINUTE_MS;
    return { atMs, clock: Date.parse(`${format.format(atMs).replace(' ', 'T')}Z`) / MINUTE_MS };
  });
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

/** The wake-ups after the first at which the daemon runs the job at least once. */
export function vixieRuns(expression: string, times: readonly WakeUp[]): readonly number[] {
  const [minute = '', hour = '', day = '', month = '', weekday = ''] = expression.split(' ');
  const minutes = valuesOf(minute, 0, 59);
  const hours = valuesOf(hour, 0, 23);
  const days = valuesOf(day, 1, 31);
  const months = valuesOf(month, 1, 12, MONTHS);
  const weekdays = new Set([...valuesOf(weekday, 0, 7, WEEKDAYS)].map((value) => value % 7));
  const isWildcard = minute.startsWith('*') || hour.startsWith('*');
  const matches = (clock: number): boolean => {
    if (!minutes.has(clock % 60) || !hours.has(Math.floor(clock / 60) % 24)) return false;
    const date = new Date(clock * MINUTE_MS);
    if (!months.has(date.getUTCMonth() + 1)) return false;
    const isDay = days.has(date.getUTCDate());
    const isWeekday = weekdays.has(date.getUTCDay());
    return day.startsWith('*') || weekday.startsWith('*') ? isDay && isWeekday : isDay || isWeekday;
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
    if (isDue) runs.push(atMs);
  }
  return runs;
}
