/** Parses ISO 8601 dates and times from user input. */

/** A date, or a date and a time, perhaps with a zone. */
const TIME = /^(\d{4}-\d\d-\d\d)([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)?)?$/;

/** Returns the time in ms since 1970, or null if the text is not a valid time. Without a zone, it is local time. */
export function parseTime(text: string): number | null {
  const [, day = ''] = TIME.exec(text) ?? [];
  // Date.parse would read February 30 as March 2, so check that the date survives a round trip. `|| 0` replaces NaN, on
  // which toISOString() would throw.
  if (day === '' || new Date(Date.parse(day) || 0).toISOString().slice(0, day.length) !== day) return null;
  // Date.parse reads a bare date as UTC, but a date with a time as local time.
  const ms = Date.parse(text === day ? `${day}T00:00` : text.replace(' ', 'T'));
  return Number.isNaN(ms) ? null : ms;
}
