/** Looks up time zones in this runtime's time zone database, and suggests IANA names for abbreviations. */
import { boundedCache } from './bounded-cache.js';

export interface TimeZone {
  /** The runtime's own spelling. */
  readonly name: string;
  /** Seconds that local time is ahead of UTC at an instant, which is given in seconds since 1970. */
  offsetAt(instant: number): number;
}

const UTC: TimeZone = { name: 'UTC', offsetAt: () => 0 };

/** More than there are names in the IANA database. */
const CACHED_ZONES_MAX = 1024;
const NAME_LENGTH_MAX = 128;

/**
 * Abbreviations that several zones use, with the IANA names to suggest. ICU, the library behind `Intl`, accepts them
 * but may pick an unexpected zone: it reads BST as Bangladesh, and AST as Alaska.
 */
const AMBIGUOUS_ABBREVIATIONS: ReadonlyMap<string, string> = new Map([
  ['ACT', 'Australia/Darwin, Australia/Sydney or America/Rio_Branco'],
  ['ART', 'America/Argentina/Buenos_Aires or Africa/Cairo'],
  ['AST', 'America/Halifax, Asia/Riyadh or America/Anchorage'],
  ['BET', 'America/Sao_Paulo or America/Adak'],
  ['BST', 'Europe/London or Asia/Dhaka'],
  ['CST', 'America/Chicago, Asia/Shanghai or America/Havana'],
  ['ECT', 'America/Guayaquil or Europe/Paris'],
  ['IST', 'Asia/Kolkata, Europe/Dublin or Asia/Jerusalem'],
  ['MIT', 'Pacific/Marquesas or Pacific/Apia'],
  ['NST', 'America/St_Johns or Pacific/Auckland'],
  ['PST', 'America/Los_Angeles or Asia/Manila'],
  ['SST', 'Pacific/Pago_Pago, Asia/Singapore or Pacific/Guadalcanal'],
  ['VST', 'America/Caracas or Asia/Ho_Chi_Minh'],
]);

/** Common abbreviations that ICU does not accept. */
const OTHER_ABBREVIATIONS: ReadonlyMap<string, string> = new Map([
  ['AEDT', 'Australia/Sydney'],
  ['AEST', 'Australia/Sydney or Australia/Brisbane'],
  ['CDT', 'America/Chicago'],
  ['CEST', 'Europe/Berlin'],
  ['EDT', 'America/New_York'],
  ['EEST', 'Europe/Athens'],
  ['KST', 'Asia/Seoul'],
  ['MDT', 'America/Denver'],
  ['MSK', 'Europe/Moscow'],
  ['PDT', 'America/Los_Angeles'],
  ['SGT', 'Asia/Singapore'],
]);

const loadCached = boundedCache(CACHED_ZONES_MAX, (name): TimeZone | null => {
  let format: Intl.DateTimeFormat;
  try {
    format = new Intl.DateTimeFormat('en-US', {
      timeZone: name,
      year: 'numeric',
      timeZoneName: 'longOffset',
    });
  } catch {
    return null;
  }
  return {
    name: format.resolvedOptions().timeZone,
    offsetAt(instant) {
      // The text ends in GMT, GMT+05:30 or GMT-00:44:30.
      const match = /GMT([+−-])(\d+):(\d+)(?::(\d+))?/.exec(format.format(instant * 1000));
      if (match === null) return 0;
      const seconds = Number(match[2]) * 3600 + Number(match[3]) * 60 + Number(match[4] ?? 0);
      return match[1] === '+' ? seconds : -seconds;
    },
  };
});

/** A missing or empty name means UTC. Returns null if this runtime does not recognize the name. */
export function findTimeZone(name: string | undefined): TimeZone | null {
  if (!name || name === 'UTC') return UTC;
  return name.length > NAME_LENGTH_MAX ? null : loadCached(name);
}

export function isAmbiguousTimeZone(name: string): boolean {
  return AMBIGUOUS_ABBREVIATIONS.has(name.toUpperCase());
}

/** Suggests a replacement for a rejected name. */
export function timeZoneAdvice(name: string): string {
  const upper = name.toUpperCase();
  const names = AMBIGUOUS_ABBREVIATIONS.get(upper) ?? OTHER_ABBREVIATIONS.get(upper) ?? 'Europe/Berlin';
  return `use an IANA name such as ${names}`;
}
