/**
 * Finds the last revision at or before a given time. Each revision has a note with two timestamps: the leader's wall
 * clock, and cluster time, a clock in the log that never jumps. This file divides the retained history into segments of
 * equal length. time-search.ts reads the first stamp (pair of timestamps) of every segment, and then all stamps of the
 * segments near the requested time. In the result, `madeMs` is when the revision was created.
 */
import { KvdError, type Revision, type RevisionAt, type RevisionAtRequest } from '@kvd/store-protocol';
import type { ClockReading } from '@kvd/store-service';
import { asPromise, type Coroutine, run } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { readCompactedPart } from './compacted-revision.js';
import type { RevisionPart } from './history-records.js';
import type { ClockStamp } from './time-index.js';
import { searchByTime, timeText, ambiguousTimeMessage } from './time-search.js';
import { RevisionPartReader } from './revision-parts.js';

/** The history is divided into at most this many segments, each of at least this many revisions. */
const SEGMENTS_MAX = 128;
const SEGMENT_REVISIONS_MIN = 512;
/** How far ahead the client's clock may be. */
const CLOCK_SKEW_MAX_MS = 60_000;

/** The result that accompanies an error, and the result for a time before the cluster's first change. */
export const NO_REVISION: RevisionAt = { type: 'revision-at', revision: 0, madeMs: 0 };

interface RevisionStamp extends ClockStamp {
  readonly revision: Revision;
}

/**
 * The last parameter is this replica's clocks. Its wall clock is used only if the client did not send its own time.
 * @throws KvdError KVD_COMPACTED: the history does not reach back that far. KVD_BAD_REQUEST: the time is ambiguous
 *   between several revisions, or is in the future
 */
export async function revisionAt(
  model: StateModel,
  { atMs, nowMs }: Pick<RevisionAtRequest, 'atMs' | 'nowMs'>,
  { clusterMs, wallMs, isManual = false }: ClockReading,
): Promise<RevisionAt> {
  const { compactRevision } = model;
  // `nowMs` is the client's wall clock, or 0 if the client did not send it. It says nothing about a manual clock.
  const now = isManual ? { clusterMs: wallMs, wallMs } : { clusterMs, wallMs: nowMs || wallMs };
  if (atMs > now.wallMs + CLOCK_SKEW_MAX_MS)
    throw badRequest(`${timeText(atMs)} is in the future: now it is ${timeText(now.wallMs)}`);
  const { found, stamps, timesMs } = await searchByTime(segmentsOf(model, isManual), now, atMs);
  // `found` holds indexes into `stamps`: several if the time is ambiguous, and -1 if it precedes all of them.
  const candidates = found.flatMap((index) => {
    const { revision } = stamps[index] ?? {};
    return revision === undefined ? [] : [{ revision, madeMs: timesMs[index] ?? 0 }];
  });
  const [candidate] = candidates;
  if (candidate === undefined) {
    if (compactRevision === 0) return NO_REVISION;
    const [oldest] = stamps;
    const withoutNote = revisionsWithoutNote(model, now, isManual).find(
      ({ revision, madeMs }) => madeMs <= atMs && revision < (oldest?.revision ?? Number.POSITIVE_INFINITY),
    );
    if (withoutNote !== undefined) return { type: 'revision-at', ...withoutNote };
    const oldestHint =
      oldest && `: it begins with revision ${oldest.revision}, made ${timeText(timesMs[0] ?? 0)}`;
    throw new KvdError(
      'KVD_COMPACTED',
      `the history does not go back to ${timeText(atMs)}${oldestHint ?? ''}`,
    );
  }
  if (found.length > 1) throw badRequest(ambiguousTimeMessage(atMs, candidates));
  return { type: 'revision-at', ...candidate };
}

/**
 * The readable revisions that can be dated without their note, newest first. The note of the compact revision is missing
 * in a cluster that was restored from a backup, or if the revision changed only system keys. `madeMs` may be too late.
 * Why safe: cluster time never runs faster than real time, so the estimate is never too early.
 */
function revisionsWithoutNote(
  { revision, compactRevision, keySpace, loadedAt }: StateModel,
  now: ClockStamp,
  isClockManual: boolean,
): readonly Omit<RevisionAt, 'type'>[] {
  const sinceLoadMs = isClockManual ? 0 : Math.max(0, Math.floor(now.clusterMs - loadedAt.clusterMs));
  return [
    { revision, madeMs: keySpace.revisionMs },
    { revision: loadedAt.revision, madeMs: now.wallMs - sinceLoadMs },
  ].filter((each) => each.madeMs > 0 && each.revision >= compactRevision);
}

/** Passes the parts of the revisions from `from` onward to `visit`, until it returns false. */
function* readParts(model: StateModel, from: Revision, visit: (part: RevisionPart) => boolean): Coroutine {
  // The history is opened before the copy is read, so a part that the compactor moves meanwhile is in one of them.
  const history = new RevisionPartReader(model, from);
  try {
    const compacted = from === model.compactRevision ? readCompactedPart(model, from, 0) : undefined;
    if (compacted === undefined || visit(compacted)) yield* history.read(visit);
  } finally {
    history.close();
  }
}

/** The retained history as numbered segments, with functions that read the `first` stamp of one, or `all` of them. */
function segmentsOf(model: StateModel, isClockManual: boolean) {
  const { store, compactRevision, revision: newestRevision } = model;
  // The state at the compact revision itself can still be read.
  const oldestRevision = Math.max(compactRevision, 1);
  const retainedRevisions = newestRevision - oldestRevision + 1;
  const segmentRevisions = Math.max(SEGMENT_REVISIONS_MIN, Math.ceil(retainedRevisions / SEGMENTS_MAX));
  const firstRevisionOf = (segment: number): Revision => oldestRevision + segment * segmentRevisions;

  /** Reads the stamps from a revision onward, until `visit` returns false. */
  function readStamps(from: Revision, visit: (stamp: RevisionStamp) => boolean): Promise<void> {
    const coroutine = readParts(model, from, ({ revision, note }) => {
      // The reader may start before the requested revision.
      if (revision < from) return true;
      // The jumps of a manual clock are intended, so they must not be corrected by cluster time.
      const clusterMs = isClockManual ? note.wallMs : (note.clusterMs ?? 0);
      return visit({ revision, clusterMs, wallMs: note.wallMs });
    });
    return asPromise((done) => run(store, coroutine, done));
  }

  async function first(segment: number): Promise<RevisionStamp | undefined> {
    let firstStamp: RevisionStamp | undefined;
    await readStamps(firstRevisionOf(segment), (stamp) => {
      if (stamp.revision < firstRevisionOf(segment + 1)) firstStamp = stamp;
      return false;
    });
    return firstStamp;
  }

  async function all(segment: number): Promise<{ readonly stamps: readonly RevisionStamp[] }> {
    const stamps: RevisionStamp[] = [];
    await readStamps(firstRevisionOf(segment), (stamp) => {
      if (stamp.revision >= firstRevisionOf(segment + 1) || stamp.revision > newestRevision) return false;
      // Of the revisions that share a timestamp, keep only the last.
      if (stamps.at(-1)?.wallMs === stamp.wallMs) stamps.pop();
      stamps.push(stamp);
      return true;
    });
    return { stamps };
  }

  return { count: Math.ceil(retainedRevisions / segmentRevisions), first, all };
}

const badRequest = (message: string): KvdError => new KvdError('KVD_BAD_REQUEST', message);
