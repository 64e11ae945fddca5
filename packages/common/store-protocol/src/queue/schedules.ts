/**
 * Validates schedules, which add jobs to a queue repeatedly (like BullMQ's job schedulers), and computes their next
 * run. Only the next run that the leader computes counts, because JavaScript runtimes differ in the time zones they
 * know.
 *
 * A schedule is stored as JSON in its queue's key `schedule/ID`. The leader adds `nextMs` there: the time of the next
 * run, or null if there is none and the schedule has ended.
 */
import { KvdError } from '@kvd/protocol';
import { CronDate } from 'croner';
import { nextLocalTime } from '../cron/calendar.js';
import { parseCron, quoted } from '../cron/expression.js';
import { nextInstant } from '../cron/next-run.js';
import { findTimeZone, isAmbiguousTimeZone, type TimeZone, timeZoneAdvice } from '../cron/time-zone.js';
import {
  ifString,
  ifNonNegativeInteger,
  joinJsonMembers,
  jsonDepth,
  jsonMembers,
  parseRecordJson,
} from '../json/json-scan.js';
import { JOB_DELAY_MS_MAX } from '../limits.js';

/**
 * A schedule that is given as a cron expression. Expressions follow Vixie cron, the cron of most Linux and BSD systems.
 *
 * The five fields are the minute (0-59), hour (0-23), day of month (1-31), month (1-12 or JAN-DEC) and day of week (0-7
 * or SUN-SAT; both 0 and 7 are Sunday). A step such as `/15` can follow `*`, a range or a number.
 *
 * | expression | runs |
 * |---|---|
 * | `0 7 * * 1-5` | at 07:00 from Monday to Friday |
 * | `0/15 9-17 * * *` | every 15 minutes from 09:00 to 17:45 |
 * | `5/15 * * * *` | at minutes 5, 20, 35 and 50 of every hour, like `5-59/15` |
 * | `0 0 13 * FRI` | on every 13th and on every Friday |
 * | `@hourly`, `@daily`, `@midnight`, `@weekly`, `@monthly`, `@yearly`, `@annually` | at the start of that period; a week starts on Sunday |
 * | `0,30 * * * * *` | every 30 seconds: with six fields, the first field gives the seconds |
 * | `0 0 7 1 1 * 2040` | at 07:00 on January 1, 2040: with seven fields, the last is the year |
 * | `0 0 L * *` | on the last day of the month |
 * | `0 0 LW * *` | on the last weekday (Monday to Friday) of the month |
 * | `0 0 15W * *` | on the weekday nearest to the 15th |
 * | `0 0 * * MON#2` | on the second Monday of the month |
 * | `0 0 * * 5L` | on the last Friday of the month |
 * | `0 0 13 * +FRI` | on Friday the 13th: `+` requires both day fields to match |
 * | `0 0 ? * MON` | on Mondays: `?` means the same as `*` |
 * | `2040-01-31T07:00:00` | once, at that time |
 *
 * Two rules of cron often surprise people:
 *
 * - If both day fields are restricted, a day has to match only one of them. But if either field starts with `*`, even
 *   with a step, a day must match both.
 * - A step starts over in each hour, day or month, so it cannot express "every 90 minutes". kvd rejects such a step;
 *   use `everyMs`.
 *
 * When daylight saving time begins or ends, a schedule with a fixed time still runs once that day, whereas a wildcard
 * schedule follows the clock. A schedule counts as a wildcard schedule if its second, minute or hour field starts with
 * `*`.
 *
 * | kind of schedule | in spring, when 02:00 to 03:00 is skipped | in fall, when 02:00 to 03:00 is repeated |
 * |---|---|---|
 * | fixed time: `30 2 * * *`, `30 2,14 * * *`, `0,30 1-3 * * *` | runs once at 03:00 for all skipped times | runs only in the first of the two hours |
 * | wildcard: `30 * * * *`, `* 2 * * *`, `@hourly` | does not run for the skipped times | runs in both hours |
 */
export interface CronSchedule {
  /** The cron expression, such as `0 7 * * 1-5`. It is read as Vixie cron reads it. */
  readonly cron: string;
  /**
   * The IANA name of the time zone, such as `Europe/Berlin`. Default: UTC.
   *
   * Ambiguous abbreviations such as `BST`, `CST`, `IST` and `PST` are rejected. `EST` and `MST` are IANA names, but
   * those zones have no daylight saving time. For New York, write `America/New_York`.
   *
   * The cluster's leader computes each run from the time zone data of its JavaScript runtime. If that runtime does not
   * know the zone, the leader logs the warning `schedule-time-zone-unknown` once, and the schedule waits. Update the
   * runtime, or transfer leadership to a replica that knows the zone. The schedule then catches up with a single run.
   */
  readonly timeZone?: string | undefined;
}

/** When a schedule adds a job: by a cron expression, or at a fixed interval of `everyMs` milliseconds. */
export type Timetable = CronSchedule | { readonly everyMs: number };

/**
 * The next run of a cron schedule. `never`: the expression is invalid or matches no later time, so the schedule ends.
 * `unknown-time-zone`: this runtime does not know the zone. Another replica may know it, so the schedule must not end.
 */
export type NextRun =
  | { readonly kind: 'at'; readonly atMs: number }
  | { readonly kind: 'never' }
  | { readonly kind: 'unknown-time-zone' };

/** Computes the first run after `afterMs`, in ms since 1970. Never throws. */
export type NextTime = (schedule: CronSchedule, afterMs: number) => NextRun;

const bad = (message: string): KvdError => new KvdError('KVD_BAD_REQUEST', message);

export const nextTime: NextTime = ({ cron, timeZone }, afterMs) => {
  const expression = parseCron(cron);
  if (expression.kind === 'invalid') return { kind: 'never' };
  const zone = findTimeZone(timeZone);
  if (zone === null) return { kind: 'unknown-time-zone' };
  const atMs =
    expression.kind === 'date'
      ? instantOfDate(cron, zone)
      : nextInstant(expression.fields, zone, Math.floor(afterMs / 1000)) * 1000;
  return Number.isFinite(atMs) && atMs > afterMs ? { kind: 'at', atMs } : { kind: 'never' };
};

/** The time of a one-time schedule such as `2040-01-31T07:00:00`, in ms since 1970. NaN: the text is not a date. */
function instantOfDate(text: string, zone: TimeZone): number {
  try {
    return new CronDate(text, zone.name).getTime();
  } catch {
    return Number.NaN;
  }
}

/**
 * Validates a timetable. Returns its fields in a fixed order, so that equal timetables give equal JSON.
 * @throws KvdError KVD_BAD_REQUEST: it is invalid, or would add no job after `nowMs`
 */
export function checkTimetable(timetable: Timetable, nowMs: number): Timetable {
  const { cron, timeZone, everyMs, ...others }: Partial<CronSchedule & { readonly everyMs: number }> =
    timetable ?? {};
  const usage = "a schedule has either { cron, timeZone }, as in { cron: '0 7 * * *' }, or { everyMs }";
  if (typeof timetable !== 'object') throw bad(usage);
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw bad(`unknown option ${quoted(unknown)}: ${usage}`);
  if (typeof cron === 'string' && everyMs === undefined) {
    checkCronSchedule({ cron, timeZone }, nowMs);
    return { cron, timeZone };
  }
  if (everyMs === undefined || (cron ?? timeZone) !== undefined) throw bad(usage);
  if (Number.isInteger(everyMs) && everyMs > 0 && everyMs <= JOB_DELAY_MS_MAX) return { everyMs };
  throw bad(`everyMs: ${everyMs} is not an integer from 1 to ${JOB_DELAY_MS_MAX}`);
}

function checkCronSchedule(schedule: CronSchedule, nowMs: number): void {
  const { cron } = schedule;
  const timeZone = schedule.timeZone ?? '';
  if (typeof timeZone !== 'string') throw bad(`timeZone must be a string: ${timeZoneAdvice('')}`);
  const zone = findTimeZone(timeZone);
  if (zone === null) throw bad(`unknown time zone ${quoted(timeZone)}: ${timeZoneAdvice(timeZone)}`);
  if (nextTime(schedule, nowMs).kind !== 'at')
    throw bad(`invalid cron expression ${quoted(cron)}: ${noRunReason(cron, zone, nowMs)}`);
}

/** Explains, for an error message, why a cron expression has no run after `nowMs`. */
function noRunReason(cron: string, zone: TimeZone, nowMs: number): string {
  const expression = parseCron(cron);
  switch (expression.kind) {
    case 'invalid':
      return expression.reason;
    case 'date':
      return Number.isNaN(instantOfDate(cron, zone)) || !/\d{4}/.test(cron)
        ? "with a colon it must be a valid date and time, as in '2040-01-31T07:00:00'; every day at 07:30 is '30 7 * * *'"
        : 'that time is in the past';
    case 'fields': {
      const now = Math.floor(nowMs / 1000);
      if (nextLocalTime(expression.fields, now + 1 + zone.offsetAt(now)) !== Infinity)
        return `it matches only times that daylight saving skips in ${zone.name}`;
      return nextLocalTime(expression.fields, 0) === Infinity
        ? 'it never matches a date'
        : 'it matches only dates in the past';
    }
  }
}

/**
 * Rejects an ambiguous time zone abbreviation such as BST, unless the schedule is already stored with it: an
 * application that declares its schedules at every start must still be able to start. `stored` is the value of
 * `schedule/ID`, if that key exists.
 *
 * @throws KvdError KVD_BAD_REQUEST
 */
export function checkUnambiguousZone(timetable: Timetable, stored: string | undefined): void {
  const { timeZone } = timetable as Partial<CronSchedule>;
  if (!timeZone || !isAmbiguousTimeZone(timeZone) || storedField(stored, 'timeZone') === timeZone) return;
  throw bad(`ambiguous time zone abbreviation ${quoted(timeZone)}: ${timeZoneAdvice(timeZone)}`);
}

/** True if the timetable is that of the stored schedule, and all its times have passed. */
export function isStoredAndOver(timetable: Timetable, stored: string | undefined, nowMs: number): boolean {
  const { cron, timeZone }: Partial<CronSchedule> = (timetable ?? {}) as Partial<CronSchedule>;
  if (
    typeof cron !== 'string' ||
    storedField(stored, 'cron') !== cron ||
    storedField(stored, 'timeZone') !== timeZone
  )
    return false;
  return nextTime({ cron, timeZone }, nowMs).kind === 'never';
}

/** Whether a leader has found no further run for the schedule with this stored value. */
export function hasScheduleEnded(stored: string): boolean {
  return storedField(stored, 'nextMs') === null;
}

function storedField(stored: string | undefined, name: string): unknown {
  return (parseRecordJson(stored ?? '') as Readonly<Record<string, unknown>> | null | undefined)?.[name];
}

/** The id of the job that a schedule adds for a time. */
export function scheduledJobId(schedule: string, atMs: number): string {
  return `${schedule}@${new Date(atMs).toJSON()}`;
}

/**
 * The JSON form of a schedule, in one line. `record` is the value of `schedule/ID`, and `data` the data of its jobs.
 * Any client may overwrite these keys, so malformed fields are left out. `skipped` says why the latest run added no
 * job.
 */
export function scheduleJson(id: string, record: string, data = 'null'): string {
  const members = jsonMembers(record);
  const fields = {
    id: JSON.stringify(id),
    cron: ifString(members.get('cron')),
    timeZone: ifString(members.get('timeZone')),
    everyMs: ifNonNegativeInteger(members.get('everyMs')),
    nextMs: ifNonNegativeInteger(members.get('nextMs')) ?? 'null',
    skipped: ifString(members.get('skipped')),
    data: jsonDepth(data) === null ? undefined : data.trim(),
  };
  return joinJsonMembers(Object.entries(fields)).replace(/[\r\n]+/g, ' ');
}
