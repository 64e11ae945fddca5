/**
 * Finds the next local date and time that matches a parsed cron expression, for job schedules. This file ignores time
 * zones, which next-run.ts handles. A local time is given in seconds since 1970 as if it were UTC, and a `day` in days
 * since 1970. A `date` is a day of the month, from 1.
 */
import { type CronFields, LAST_OCCURRENCE, YEAR_MAX } from './expression.js';

export const DAY_SECONDS = 86_400;

const SUNDAY = 0;
const SATURDAY = 6;
/**
 * Every date falls on every weekday within 40 years, even February 29 across a century year that is not a leap year.
 */
const SEARCHED_YEARS = 41;

/** The first matching local time at or after `from`. Infinity: there is none. */
export function nextLocalTime(fields: CronFields, from: number): number {
  const today = Math.floor(from / DAY_SECONDS);
  let day = nextDay(fields, today);
  if (day === today) {
    const time = nextTimeOfDay(fields, from - today * DAY_SECONDS);
    if (time !== Infinity) return today * DAY_SECONDS + time;
    day = nextDay(fields, today + 1);
  }
  return day * DAY_SECONDS + nextTimeOfDay(fields, 0);
}

/** The first matching time at or after `from`, both in seconds since midnight. Infinity: none is left that day. */
function nextTimeOfDay({ hours, minutes, seconds }: CronFields, from: number): number {
  for (const hour of hours) {
    if ((hour + 1) * 3600 <= from) continue;
    for (const minute of minutes) {
      const start = hour * 3600 + minute * 60;
      if (start + 60 <= from) continue;
      const second = seconds.find((each) => start + each >= from);
      if (second !== undefined) return start + second;
    }
  }
  return Infinity;
}

/** The first matching day at or after `from`, in days since 1970. Infinity: there is none. */
function nextDay(fields: CronFields, from: number): number {
  const firstYear = new Date(from * DAY_SECONDS * 1000).getUTCFullYear();
  const lastYear = fields.years === null ? Math.min(firstYear + SEARCHED_YEARS, YEAR_MAX) : YEAR_MAX;
  // A year's calendar depends only on its first weekday and its length, so there are just 14 different calendars. A
  // year is skipped if an earlier year with the same calendar had no match.
  const calendarsWithoutMatch = new Set<number>();
  for (let year = firstYear; year <= lastYear; year++) {
    if (fields.years?.[year] === 0) continue;
    const start = firstDayOf(year, 0);
    // Combines the year's length and its first weekday into one number.
    const calendar = (firstDayOf(year + 1, 0) - start) * 7 + weekdayOf(start);
    if (calendarsWithoutMatch.has(calendar)) continue;
    const day = nextDayInYear(fields, year, from);
    if (day !== Infinity) return day;
    // The first year was searched only from `from` on, so its calendar may still have a match.
    if (year > firstYear) calendarsWithoutMatch.add(calendar);
  }
  return Infinity;
}

function nextDayInYear(fields: CronFields, year: number, from: number): number {
  for (const month of fields.months) {
    const start = firstDayOf(year, month);
    const end = firstDayOf(year, month + 1);
    if (end <= from) continue;
    const daysInMonth = end - start;
    const dateMask = datesOfMonth(fields, start, daysInMonth);
    for (let day = Math.max(start, from); day < end; day++) {
      const date = day - start + 1;
      // Which Monday (or other weekday) of the month this is: bit 0 for the first, bit 1 for the second and so on, plus
      // LAST_OCCURRENCE for the last. `daysOfWeek` has a mask of the same form for each weekday.
      const occurrence = (1 << Math.floor((date - 1) / 7)) | (date + 7 > daysInMonth ? LAST_OCCURRENCE : 0);
      const matchesDayOfMonth = (dateMask & (1 << (date - 1))) !== 0;
      const matchesDayOfWeek = ((fields.daysOfWeek[weekdayOf(day)] ?? 0) & occurrence) !== 0;
      if (
        fields.needsBothDays ? matchesDayOfMonth && matchesDayOfWeek : matchesDayOfMonth || matchesDayOfWeek
      )
        return day;
    }
  }
  return Infinity;
}

/**
 * The dates that the day-of-month field selects in the month that begins on day `start` and has `daysInMonth` days,
 * as a mask in which bit 0 is the 1st.
 */
function datesOfMonth(fields: CronFields, start: number, daysInMonth: number): number {
  // Cron's `W`: the nearest date from Monday to Friday that is in the same month.
  const nearestWeekday = (date: number): number => {
    const weekday = weekdayOf(start + date - 1);
    if (weekday === SATURDAY) return date === 1 ? 3 : date - 1;
    if (weekday === SUNDAY) return date === daysInMonth ? date - 2 : date + 1;
    return date;
  };
  let mask = 0;
  for (const date of fields.daysOfMonth) mask |= 1 << (date - 1);
  for (const date of fields.nearestWeekdays) if (date <= daysInMonth) mask |= 1 << (nearestWeekday(date) - 1);
  if (fields.hasLastDay) mask |= 1 << (daysInMonth - 1);
  if (fields.hasLastWeekday) mask |= 1 << (nearestWeekday(daysInMonth) - 1);
  return mask;
}

function firstDayOf(year: number, month: number): number {
  return Date.UTC(year, month) / 1000 / DAY_SECONDS;
}

/** Sunday is 0. Day 0, January 1, 1970, was a Thursday. */
function weekdayOf(day: number): number {
  return (((day + 4) % 7) + 7) % 7;
}
