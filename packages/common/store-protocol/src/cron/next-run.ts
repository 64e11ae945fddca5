/**
 * Converts the local times that match a cron expression into instants, following Vixie cron's rules for daylight saving
 * time (DST) and other clock changes. All times are integer seconds since 1970.
 *
 * A fixed-time job, such as `30 2 * * *`, has no leading `*` in its second, minute or hour. Any other is a wildcard
 * job. When clocks go forward, local times are skipped (the "gap"); when they go back, local times are repeated.
 *
 * Rule: a wildcard job follows the wall clock. It misses skipped times, and runs again at repeated times.
 * Rule: a fixed-time job runs at the end of the gap if one of its times is skipped, and does not run at repeated times.
 * Rule: a change of more than about three hours is a correction of the clock, and every job follows the wall clock.
 */
import { DAY_SECONDS, nextLocalTime } from './calendar.js';
import type { CronFields } from './expression.js';
import type { TimeZone } from './time-zone.js';

/**
 * The largest clock changes, in seconds, that still count as DST. Vixie cron wakes up every minute, and assumes DST if
 * the clock differs by at most 180 minutes from its last wake-up. That includes the one minute that really passed.
 */
const FORWARD_SHIFT_MAX = 179 * 60;
const BACKWARD_SHIFT_MAX = 181 * 60;

/**
 * The search gives up after this many changes of the UTC offset, because a wildcard job may match only skipped times,
 * as `* 2 * 3 0#L` (2 a.m. on the last Sunday of March) does in Berlin. If such a date does not always fall on a DST
 * transition, it misses the transition within 12 years.
 */
const TRANSITIONS_MAX = 16;

/** The first run later than `after`. Infinity: there is none. */
export function nextInstant(fields: CronFields, zone: TimeZone, after: number): number {
  // The search advances `cursor`, at which the zone's UTC offset is `offset`. For a fixed-time job it starts before
  // `after`, to notice if the clocks have just gone back. `match` is the next matching local time.
  let cursor = fields.isFixedTime ? after - BACKWARD_SHIFT_MAX : after;
  let offset = zone.offsetAt(cursor);
  let match = nextLocalTime(fields, after + 1 + offset);

  for (let transitions = 0; transitions < TRANSITIONS_MAX;) {
    // The instant of the match, provided that the offset does not change before then.
    const candidate = match - offset;
    const horizon = Math.min(candidate, cursor + 2 * DAY_SECONDS);
    // No zone changes its offset twice in two days, so equal offsets at `cursor` and `horizon` mean that there is no
    // transition between them.
    if (zone.offsetAt(horizon) === offset) {
      if (horizon === candidate || candidate === Infinity) return candidate;
      // Skip ahead to two days before the candidate. No offset changes by two days, so the transitions in between
      // cannot affect the match.
      cursor = Math.max(horizon, candidate - 2 * DAY_SECONDS);
      offset = zone.offsetAt(cursor);
      continue;
    }

    const transition = findTransition(zone, offset, cursor, horizon);
    const shift = zone.offsetAt(transition) - offset;
    // Whether the rule for fixed-time jobs applies to this transition.
    const isCompensated = fields.isFixedTime && shift <= FORWARD_SHIFT_MAX && -shift <= BACKWARD_SHIFT_MAX;
    // The match falls into the gap: run at the end of the gap.
    if (isCompensated && transition > after && candidate < transition + shift) return transition;
    // If the clocks went back, a fixed-time job skips the repeated times.
    const resumeAt = isCompensated && shift < 0 ? transition - shift : transition;
    cursor = transition;
    offset += shift;
    match = nextLocalTime(fields, Math.max(resumeAt, after + 1) + offset);
    transitions++;
  }
  return Infinity;
}

/** Bisects for the first instant with another offset. `from` has `offset`, and `to` does not. */
function findTransition(zone: TimeZone, offset: number, from: number, to: number): number {
  let before = from;
  let after = to;
  while (after - before > 1) {
    const middle = Math.floor((before + after) / 2);
    if (zone.offsetAt(middle) === offset) before = middle;
    else after = middle;
  }
  return after;
}
