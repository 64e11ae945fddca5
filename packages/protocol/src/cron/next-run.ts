/**
 * Converts the local times that match a cron expression into instants, following Vixie cron's rules for daylight saving
 * time (DST) and other clock changes. All times are integer seconds since 1970.
 *
 * Rule: a wildcard job follows the wall clock. It misses skipped times, and runs again at repeated times.
 * Rule: a fixed-time job runs at the end of the gap if one of its times is skipped, and does not run at repeated times.
 * Rule: a change of more than about three hours is a correction of the clock, and every job follows the wall clock.
 */
import { DAY_SECONDS, nextLocalTime } from './calendar.js';
import type { CronFields } from './expression.js';
import type { TimeZone } from './time-zone.js';

/**
 * The largest clock changes that still count as DST. Vixie cron allows 180 minutes between two of its wake-ups, of
 * which one minute passes anyway.
 */
const FORWARD_SHIFT_MAX = 179 * 60;
const BACKWARD_SHIFT_MAX = 181 * 60;

/**
 * A wildcard job may match only times that are skipped, as `* 2 * 3 0#L` does in Berlin, so the search must give up. If
 * a matching date and a DST transition do not always coincide, they differ within 12 years.
 */
const TRANSITIONS_MAX = 16;

/** The first run later than `after`. Infinity: there is none. */
export function nextInstant(fields: CronFields, zone: TimeZone, after: number): number {
  // The search has covered everything up to `cursor`. It starts early enough to notice that local times are repeating.
  let cursor = fields.isFixedTime ? after - BACKWARD_SHIFT_MAX : after;
  let offset = zone.offsetAt(cursor);
  let match = nextLocalTime(fields, after + 1 + offset);

  for (let transitions = 0; transitions < TRANSITIONS_MAX; ) {
    // No zone changes its offset twice in two days, so equal offsets at both ends mean that there is no transition.
    const candidate = match - offset;
    const horizon = Math.min(candidate, cursor + 2 * DAY_SECONDS);
    if (zone.offsetAt(horizon) === offset) {
      if (horizon === candidate || candidate === Infinity) return candidate;
      // No offset changes by two days, so transitions that are far from both ends cannot matter.
      cursor = Math.max(horizon, candidate - 2 * DAY_SECONDS);
      offset = zone.offsetAt(cursor);
      continue;
    }

    const transition = findTransition(zone, offset, cursor, horizon);
    const shift = zone.offsetAt(transition) - offset;
    const isCompensated = fields.isFixedTime && shift <= FORWARD_SHIFT_MAX && -shift <= BACKWARD_SHIFT_MAX;
    if (isCompensated && transition > after && candidate < transition + shift) return transition;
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
