/**
 * Decides up to which revision the history may be compacted. It goes by what somebody has set (`kvctl compact`), or else by
 * the bounds of this replica. Pure.
 */
import {
  type ClusterMs,
  DEFAULT_HISTORY_BYTES,
  DEFAULT_HISTORY_MS,
  DEFAULT_KEEP_MS,
  DEFAULT_KEEP_REVISIONS,
  HISTORY_LEVEL,
  rangeOfKey,
  type Revision,
} from '@kvd/protocol';
import type { HistoryMark, StateMachine } from '../ports.js';

/** How much history is kept while nobody has set anything. Both hold for the keys of programs, too. */
export interface HistoryBounds {
  readonly ms: number;
  /** At most; the same again for the keys of programs. */
  readonly bytes: number;
}

export const HISTORY_BOUNDS: HistoryBounds = { ms: DEFAULT_HISTORY_MS, bytes: DEFAULT_HISTORY_BYTES };

/** What is kept of the history, and how much may be. */
export interface HistoryKept {
  /** It goes back at least so far, by the time of the cluster. */
  readonly ms: number;
  readonly bytes: number;
  /** 0: somebody has set a retention, which has no bound on the size. */
  readonly bytesMax: number;
  readonly keepRevisions: number;
  /** The history of the keys below kvd/ is compacted through this revision. */
  readonly programsCompactRevision: Revision;
}

/** Any key of programs. */
export const OF_PROGRAMS = rangeOfKey(Buffer.from('kvd/'));

/** 0: nothing is to be compacted. */
export interface Targets {
  readonly all: Revision;
  /** For the keys of programs. */
  readonly programs: Revision;
}

/**
 * The history grows beyond a bound by this share of it, and at most by SLACK_MAX revisions, before it is
 * compacted.
 */
const SLACK_SHARE = 0.1;
const SLACK_MAX = 1_000;
/** The same, for what goes by marks. */
const SLACK_MARKS = 4;

/** @param level the level of the cluster */
export function targetsAt(
  state: StateMachine,
  nowMs: ClusterMs,
  level: number,
  bounds: HistoryBounds,
): Targets {
  if (isSet(state) || level < HISTORY_LEVEL) return { all: targetAsSet(state, nowMs), programs: 0 };
  const { others, programs } = state.marks;
  return {
    all: targetWithin(others, nowMs, bounds),
    programs: targetWithin(programs, nowMs, { ...bounds, ms: DEFAULT_KEEP_MS }),
  };
}

/** For GET /v1/status. */
export function describeHistory(state: StateMachine, bounds = HISTORY_BOUNDS): HistoryKept {
  const [first, last] = [state.marks.others[0], state.marks.others.at(-1)];
  return {
    ms: state.clusterMs - (first?.clusterMs ?? state.clusterMs),
    bytes: (last?.bytes ?? 0) - (first?.bytes ?? 0),
    bytesMax: isSet(state) ? 0 : bounds.bytes,
    keepRevisions: state.retention.keepRevisions,
    programsCompactRevision: state.compactRevisionOf(OF_PROGRAMS),
  };
}

/** Has somebody set a retention? */
function isSet({ retention }: StateMachine): boolean {
  return retention.keepRevisions !== DEFAULT_KEEP_REVISIONS || retention.keepMs !== DEFAULT_KEEP_MS;
}

/** The revision through which neither bound wants to keep the history. */
function targetAsSet(state: StateMachine, nowMs: ClusterMs): Revision {
  const { revision, compactRevision, marks, retention } = state;
  const { keepRevisions, keepMs } = retention;
  const targets: Revision[] = [];
  if (keepRevisions > 0) {
    const slack = Math.min(SLACK_MAX, Math.ceil(keepRevisions * SLACK_SHARE));
    const target = revision - keepRevisions;
    targets.push(target - compactRevision >= slack ? target : 0);
  }
  if (keepMs > 0) {
    const madeBefore = (each: readonly HistoryMark[]): Revision =>
      each.findLast(({ clusterMs }) => clusterMs <= nowMs - keepMs)?.revision ?? 0;
    targets.push(Math.max(madeBefore(marks.others), madeBefore(marks.programs)));
  }
  return targets.length === 0 ? 0 : Math.min(...targets);
}

/** Keeps the last revisions and those of a time, whichever are more, as far as they fit. The latest one always stays. */
function targetWithin(
  marks: readonly HistoryMark[],
  nowMs: ClusterMs,
  { ms, bytes }: HistoryBounds,
): Revision {
  const last = marks.at(-1);
  if (last === undefined) return 0;
  const old = marks.findLastIndex(
    (mark) => mark.clusterMs <= nowMs - ms && last.revisions - mark.revisions >= DEFAULT_KEEP_REVISIONS,
  );
  const fits = marks.findIndex((mark) => last.bytes - mark.bytes <= bytes);
  const through = Math.min(Math.max(old, fits), marks.length - 2);
  return through < SLACK_MARKS ? 0 : (marks[through]?.revision ?? 0);
}
