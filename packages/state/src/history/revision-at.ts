/**
 * Finds the last revision at or before a given time. Each revision has a note with two timestamps: the leader's wall
 * clock, and cluster time, a clock in the log that never jumps. This file divides the retained history into segments
 * of `stride` revisions. time-search.ts reads the first timestamp of every segment (`first`), and then all timestamps
 * of the segments near the requested time (`all`). In the result, `madeMs` is when the revision was created.
 */
import { KvdError, type Revision, type RevisionAt, type RevisionAtRequest } from '@kvd/protocol';
import type { ClockReading } from '@kvd/replica';
import { asPromise, run } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import type { ClockStamp } from './time-index.js';
import { searchByTime, timeText, ambiguousTimeMessage } from './time-search.js';
import { RevisionPartReader } from './revision-parts.js';

/**
 * The first pass samples the revisions: at most `SAMPLES_MAX` samples, at least `SAMPLE_STRIDE_MIN` revisions apart.
 */
const SAMPLES_MAX = 128;
const SAMPLE_STRIDE_MIN = 512;
/** How far ahead the client's clock may be. */
const CLOCK_SKEW_MAX_MS = 60_000;

/** The result that accompanies an error, and the result for a time before the cluster's first change. */
export const NO_REVISION: RevisionAt = { type: 'revision-at', revision: 0, madeMs: 0 };

interface RevisionStamp extends ClockStamp {
  readonly revision: Revision;
}

/**
 * @param now the current clock readings, used if the client did not send its own time
 * @throws KvdError KVD_COMPACTED: the history does not reach back that far. KVD_BAD_REQUEST: the time is ambiguous
 *   between several revisions, or is in the future
 */
export async function revisionAt(
  model: StateModel,
  { atMs, nowMs }: Pick<RevisionAtRequest, 'atMs' | 'nowMs'>,
  { clusterMs, wallMs }: ClockReading,
): Promise<RevisionAt> {
  const { store, compactRevision, revision: newestRevision } = model;
  // `nowMs` is the client's wall clock, or 0 if the client did not send it.
  const now = { clusterMs, wallMs: nowMs || wallMs };
  if (atMs > now.wallMs + CLOCK_SKEW_MAX_MS)
    throw badRequest(`${timeText(atMs)} is in the future: now it is ${timeText(now.wallMs)}`);
  /** Reads the timestamps from a revision onward, until `visit` returns false. */
  const readStamps = (from: Revision, visit: (stamp: RevisionStamp) => boolean): Promise<void> => {
    const coroutine = new RevisionPartReader(model, from).read(
      ({ revision, note }) =>
        revision < from || visit({ revision, clusterMs: note.clusterMs ?? 0, wallMs: note.wallMs }),
    );
    return asPromise((done) => run(store, coroutine, done));
  };
  const stride = Math.max(SAMPLE_STRIDE_MIN, Math.ceil((newestRevision - compactRevision) / SAMPLES_MAX));
  const firstRevisionOf = (segment: number): Revision => compactRevision + 1 + segment * stride;
  const { found, stamps, timesMs } = await searchByTime<RevisionStamp>(
    {
      count: Math.ceil((newestRevision - compactRevision) / stride),
      first: async (segment) => {
        let first: RevisionStamp | undefined;
        await readStamps(firstRevisionOf(segment), (stamp) => {
          if (stamp.revision < firstRevisionOf(segment + 1)) first = stamp;
          return false;
        });
        return first;
      },
      all: async (segment) => {
        const stamps: RevisionStamp[] = [];
        await readStamps(firstRevisionOf(segment), (stamp) => {
          if (stamp.revision >= firstRevisionOf(segment + 1) || stamp.revision > newestRevision) return false;
          // Of the revisions that share a timestamp, keep only the last.
          if (stamps.at(-1)?.wallMs === stamp.wallMs) stamps.pop();
          stamps.push(stamp);
          return true;
        });
        return { stamps };
      },
    },
    now,
    atMs,
  );
  // `found` holds indexes into `stamps`: several if the time is ambiguous, and -1 if it precedes all of them.
  const candidates = found.flatMap((index) => {
    const { revision } = stamps[index] ?? {};
    return revision === undefined ? [] : [{ revision, madeMs: timesMs[index] ?? 0 }];
  });
  const [candidate] = candidates;
  if (candidate === undefined) {
    if (compactRevision === 0) return NO_REVISION;
    const [oldest] = stamps;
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

const badRequest = (message: string): KvdError => new KvdError('KVD_BAD_REQUEST', message);
