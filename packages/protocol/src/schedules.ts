/** When schedules add their jobs. The leader's word counts, because other machines may know other time zones. */
import { Cron } from 'croner';
import { KvdError } from './errors.js';
import { JsonText, writeJson } from './json/json-text.js';
import { JOB_DELAY_MS_MAX } from './limits.js';

/** `timeZone` is a name such as Europe/Berlin. Default: UTC. */
export interface CronLine {
  readonly cron: string;
  readonly timeZone?: string | undefined;
}

/** When a schedule adds a job: by a line of cron, or every so often. */
export type Timetable = CronLine | { readonly everyMs: number };

/**
 * The next run of a cron schedule. `never`: the expression is invalid or matches no later time, so the schedule ends.
 * `unknown-time-zone`: this runtime does not know the zone. Another replica may know it, so the schedule must not end.
 */
export type NextRun =
  | { readonly kind: 'at'; readonly atMs: number }
  | { readonly kind: 'never' }
  | { readonly kind: 'unknown-time-zone' };

/** Computes the first run after `afterMs`, in ms since 1970. Never throws. */
export type NextTime = (line: CronLine, afterMs: number) => NextRun;

const bad = (message: string): KvdError => new KvdError('KVD_BAD_REQUEST', message);

export const nextTime: NextTime = ({ cron, timeZone = 'UTC' }, afterMs) => {
  try {
    new Intl.DateTimeFormat('en-US', { timeZone });
  } catch {
    return { kind: 'unknown-time-zone' };
  }
  try {
    const next = new Cron(cron, { timezone: timeZone }).nextRun(new Date(afterMs));
    return next === null ? { kind: 'never' } : { kind: 'at', atMs: next.getTime() };
  } catch {
    return { kind: 'never' };
  }
};

/** Returns its fields in a fixed order. @throws KvdError KVD_BAD_REQUEST: it would add no job after `nowMs` */
export function checkTimetable(given: Timetable, nowMs: number): Timetable {
  const { cron, timeZone, everyMs, ...others }: Partial<CronLine & { readonly everyMs: number }> =
    given ?? {};
  const isCron = typeof cron === 'string' && everyMs === undefined;
  if (Object.keys(others).length > 0 || !(isCron || (cron ?? timeZone) === undefined))
    throw bad(
      "a schedule has either a line of cron and a time zone, as { cron: '0 7 * * *' }, or { everyMs }",
    );
  if (!isCron) {
    if (everyMs && Number.isInteger(everyMs) && everyMs > 0 && everyMs <= JOB_DELAY_MS_MAX)
      return { everyMs };
    throw bad(`everyMs: ${everyMs} is not a whole number from 1 to ${JOB_DELAY_MS_MAX}`);
  }
  if (nextTime({ cron: '* * * * *', timeZone }, nowMs).kind !== 'at')
    throw bad(`'${timeZone}' is no time zone, as Europe/Berlin is`);
  if (nextTime({ cron, timeZone }, nowMs).kind !== 'at')
    throw bad(`'${cron}' is no line of cron with a time to come, as '0 7 * * 1-5' is`);
  return { cron, timeZone };
}

/** The id of the job that a schedule adds for a time. */
export function scheduledJobId(schedule: string, atMs: number): string {
  return `${schedule}@${new Date(atMs).toJSON()}`;
}

/** The JSON form of a schedule, in one line. `record` and `data` are the values of its keys. */
export function scheduleJson(id: string, record: string, data = 'null'): string {
  const { cron, timeZone, everyMs, nextMs = null } = new JsonText(record).parse() as Record<string, unknown>;
  return writeJson({ id, cron, timeZone, everyMs, nextMs, data: new JsonText(data) }, id).replace(
    /[\r\n]+/g,
    ' ',
  );
}
