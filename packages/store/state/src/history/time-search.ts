/**
 * Finds the last change before a point in time in a long log without reading all of it. The caller divides the log into
 * parts, such as the segments of a backup archive or ranges of revisions. The search reads the first timestamp of each
 * part, and then all timestamps of the parts around that time. A timestamp (stamp) pairs the leader's wall clock with
 * cluster time, a clock in the log that never jumps. time-index.ts compares the two to correct for wrong wall clocks.
 */
import type { Revision } from '@kvd/store-protocol';
import { TimeIndex, type ClockStamp } from './time-index.js';

/** A log divided into parts, in ascending order. */
interface StampedParts<S extends ClockStamp> {
  readonly count: number;
  /** Returns undefined if the part has no timestamp. */
  first(part: number): Promise<S | undefined>;
  all(part: number): Promise<PartStamps<S>>;
}

interface PartStamps<S extends ClockStamp> {
  readonly stamps: readonly S[];
  /** The reading of an independent clock, such as the archive's, at the end of the part, if known. */
  readonly other?: ClockStamp | undefined;
}

/** The timestamps found around the requested time. */
interface TimeSearchResult<S extends ClockStamp> {
  /** In ascending order. Far from the requested time, most are omitted. */
  readonly stamps: readonly S[];
  /** For each element of `stamps`, when its change was made, corrected for wrong wall clocks. */
  readonly timesMs: readonly number[];
  /**
   * The index in `stamps` of the last change up to the requested time, or -1 if there is none. Holds several indexes if
   * the answer is ambiguous.
   */
  readonly found: readonly number[];
}

/**
 * Finds the last change up to the wall-clock time `atMs`.
 * @param now the client's current clock reading. If undefined, only the parts' own readings (`other`) are used
 */
export async function searchByTime<S extends ClockStamp>(
  parts: StampedParts<S>,
  now: ClockStamp | undefined,
  atMs: number,
): Promise<TimeSearchResult<S>> {
  // For each part, its first timestamp, or an empty list if it has none.
  const firstStampByPart: (readonly S[])[] = [];
  for (let part = 0; part < parts.count; part += 1) {
    const first = await parts.first(part);
    firstStampByPart.push(first === undefined ? [] : [first]);
  }
  // Read the last part in full, then each part that the answer falls in, until the answer needs no unread part.
  const loadedParts = new Map<number, PartStamps<S>>();
  let partsToLoad = parts.count === 0 ? [] : [parts.count - 1];
  for (;;) {
    for (const part of partsToLoad) if (!loadedParts.has(part)) loadedParts.set(part, await parts.all(part));
    const stampsByPart = firstStampByPart.map((first, part) => loadedParts.get(part)?.stamps ?? first);
    const stamps = stampsByPart.flat();
    const timeIndex = new TimeIndex(stamps, independentReadings(loadedParts, now));
    const found = timeIndex.changesAt(atMs);
    const partByStampIndex = stampsByPart.flatMap((partStamps, part) => partStamps.map(() => part));
    partsToLoad = found
      .map((stampIndex) => partByStampIndex[stampIndex] ?? 0)
      // Also read the following part, which shows how long the pause after the change lasted.
      .flatMap((part) => [part, part + 1])
      .filter((part) => part < parts.count && !loadedParts.has(part));
    if (partsToLoad.length === 0) return { stamps, timesMs: timeIndex.timesMs, found };
  }
}

/** The readings of clocks other than the leader's, oldest first: those of the loaded parts, then the client's. */
function independentReadings(
  loadedParts: ReadonlyMap<number, PartStamps<ClockStamp>>,
  now: ClockStamp | undefined,
): ClockStamp[] {
  const partsInOrder = [...loadedParts].sort(([a], [b]) => a - b);
  const readings = partsInOrder.flatMap(([, { other }]) => other ?? []);
  return now === undefined ? readings : [...readings, now];
}

/**
 * Builds the message that the time is ambiguous between these revisions. `madeMs` is when a revision was created, or
 * null if that is unknown.
 */
export function ambiguousTimeMessage(
  atMs: number,
  candidates: readonly { readonly revision: Revision; readonly madeMs: number | null }[],
): string {
  const names = candidates.map(
    ({ revision, madeMs }) => `revision ${revision}${madeMs === null ? '' : ` (made ${timeText(madeMs)})`}`,
  );
  return `the time ${timeText(atMs)} is ambiguous: a clock was wrong then, or the cluster was down. Choose ${names.join(' or ')}`;
}

/** The latest time that a JavaScript Date can hold. */
const DATE_MS_MAX = 8.64e15;

export const timeText = (ms: number): string => new Date(Math.min(ms, DATE_MS_MAX)).toISOString();
