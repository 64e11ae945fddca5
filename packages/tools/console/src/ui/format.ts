/** Human-readable formatting of numbers, sizes and times. */

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

export function formatBytes(count: number): string {
  let value = count;
  let unit = 0;
  while (value >= 1000 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${value < 10 && unit > 0 ? value.toFixed(1) : Math.round(value)} ${UNITS[unit]}`;
}

/**
 * Formats a short interval, such as that between two Paxos messages: `0.42 ms`, `12 ms`, `1.3 s`. Clock skew can make
 * it negative, which is shown as 0.
 */
export function formatLatency(ms: number): string {
  if (ms >= 1000) return formatDuration(ms);
  if (ms >= 10) return `${Math.round(ms)} ms`;
  return `${Math.max(0, ms).toFixed(ms < 1 ? 2 : 1)} ms`;
}

/** Formats a longer duration: `8 s`, `4 min`, `3 h`, `12 days`. */
export function formatDuration(ms: number): string {
  const seconds = ms / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 100) return `${Math.round(seconds)} s`;
  if (seconds < 6000) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} days`;
}

const INTERVAL_UNITS = [
  [86_400_000, 'day', 'days'],
  [3_600_000, 'h', 'h'],
  [60_000, 'min', 'min'],
] as const;

/** Formats a configured interval, without rounding it: `0.25 s`, `150 s`, `2 h 30 min`, `1 day`. */
export function formatInterval(ms: number): string {
  if (ms < 600_000 && (ms === 0 || ms % 60_000 !== 0)) return `${ms / 1000} s`;
  const parts: string[] = [];
  let restMs = ms;
  for (const [unitMs, one, many] of INTERVAL_UNITS) {
    if (restMs >= unitMs) parts.push(plural(Math.floor(restMs / unitMs), one, many));
    restMs %= unitMs;
  }
  return [...parts, ...(restMs > 0 ? [`${restMs / 1000} s`] : [])].join(' ');
}

/** A timestamp below this (the year 1973) comes from the simulator, whose virtual clocks begin at 0. */
const VIRTUAL_TIME_MAX_MS = 1e11;

/** The time of day, or a virtual time: `32.741 s`. */
export function formatTime(atMs: number): string {
  if (atMs < VIRTUAL_TIME_MAX_MS) return `${(atMs / 1000).toFixed(3)} s`;
  return new Date(atMs).toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', second: '2-digit' });
}

/** Date and time, or only the time if it was today. */
export function formatDateTime(atMs: number): string {
  const at = new Date(atMs);
  const isToday = at.toDateString() === new Date().toDateString();
  return isToday ? formatTime(atMs) : at.toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' });
}

/** Date and time in the browser's time zone, with the name of that zone: `Mar 2, 2026, 10:30:00 GMT+1`. */
export function formatZonedDateTime(at: Date): string {
  return at.toLocaleString([], {
    year: 'numeric',
    month: 'short',
    day: 'numeric',
    hour: '2-digit',
    minute: '2-digit',
    second: '2-digit',
    timeZoneName: 'short',
  });
}

export function count(value: number): string {
  return value.toLocaleString('en');
}

/** Formats a count with the singular or plural of a noun. */
export function plural(value: number, one: string, many = `${one}s`): string {
  return `${count(value)} ${value === 1 ? one : many}`;
}
