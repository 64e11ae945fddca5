/**
 * History retention: decides up to which revision the leader compacts the history of keys. No I/O.
 *
 * If an operator has set a retention (`kvctl compact`: keep N revisions, or a period), it replaces this replica's bound
 * on age. The replica's bounds apply separately to user keys and to system keys (kvd's own keys below `kvd/`, such as
 * those of queues and locks).
 *
 * Ages and sizes come from history marks: samples that the state machine takes, each with a revision, its time, and
 * running totals of revisions and bytes. Times are in cluster time, the replicated clock that the leader advances.
 */
import {
  type ClusterMs,
  DEFAULT_HISTORY_BYTES,
  DEFAULT_HISTORY_MS,
  DEFAULT_KEEP_MS,
  DEFAULT_KEEP_REVISIONS,
  rangeOfKey,
  type Revision,
} from '@kvd/store-protocol';
import type { HistoryMark, KvStateMachine } from '../ports.js';

/** How much history is kept, by age and by size. The age applies only until an operator sets a retention. */
export interface HistoryBounds {
  readonly ms: number;
  /** The maximum size of the history of user keys. The history of system keys may be as large again. */
  readonly bytes: number;
}

export const DEFAULT_HISTORY_BOUNDS: HistoryBounds = { ms: DEFAULT_HISTORY_MS, bytes: DEFAULT_HISTORY_BYTES };

/** How much history is retained, and its limits. */
export interface RetainedHistory {
  /** The history reaches back at least this far, in cluster time. */
  readonly ms: number;
  readonly bytes: number;
  /** 0 if there is no size limit. */
  readonly bytesMax: number;
  readonly keepRevisions: number;
  /** The history of the system keys (below kvd/) is compacted through this revision. */
  readonly programsCompactRevision: Revision;
}

/** A range of one system key, used to ask the state for the compaction revision of the system keyspace. */
export const SYSTEM_KEYSPACE_RANGE = rangeOfKey(Buffer.from('kvd/'));

/** The revisions to compact through; 0 means that nothing is to be compacted. */
export interface CompactionTargets {
  /** For all keys. */
  readonly all: Revision;
  /** For system keys. */
  readonly system: Revision;
}

/**
 * Slack keeps compactions from being frequent and tiny. The history may exceed `keepRevisions` by this fraction, but by
 * at most SLACK_MAX revisions, before it is compacted.
 */
const SLACK_FRACTION = 0.1;
const SLACK_MAX = 1_000;
/** The slack under the default bounds: compaction waits until this many history marks can be dropped. */
const SLACK_MARKS = 4;

/** Computes the revisions through which the history should be compacted now. */
export function compactionTargets(
  state: KvStateMachine,
  nowMs: ClusterMs,
  bounds: HistoryBounds,
): CompactionTargets {
  if (!isSizeLimited(state)) return { all: targetByRetention(state, nowMs), system: 0 };
  const { user, system } = state.marks;
  if (hasCustomRetention(state)) {
    const sizeOnly = { ...bounds, ms: Number.POSITIVE_INFINITY };
    return {
      all: Math.max(targetByRetention(state, nowMs), targetByBounds(user, nowMs, sizeOnly)),
      system: targetByBounds(system, nowMs, sizeOnly),
    };
  }
  return {
    all: targetByBounds(user, nowMs, bounds),
    system: targetByBounds(system, nowMs, { ...bounds, ms: DEFAULT_KEEP_MS }),
  };
}

/** For GET /v1/status. */
export function describeHistory(
  state: KvStateMachine | null,
  bounds = DEFAULT_HISTORY_BOUNDS,
): RetainedHistory {
  // A witness keeps no history.
  if (state === null) return { ms: 0, bytes: 0, bytesMax: 0, keepRevisions: 0, programsCompactRevision: 0 };
  const [first, last] = [state.marks.user[0], state.marks.user.at(-1)];
  return {
    ms: state.clusterMs - (first?.clusterMs ?? state.clusterMs),
    bytes: (last?.bytes ?? 0) - (first?.bytes ?? 0),
    bytesMax: isSizeLimited(state) ? bounds.bytes : 0,
    keepRevisions: state.retention.keepRevisions,
    programsCompactRevision: state.compactRevisionOf(SYSTEM_KEYSPACE_RANGE),
  };
}

function isSizeLimited(state: KvStateMachine): boolean {
  return !hasCustomRetention(state) || state.isRetentionSizeLimited;
}

/** True if a retention other than the default has been set. */
function hasCustomRetention({ retention }: KvStateMachine): boolean {
  return retention.keepRevisions !== DEFAULT_KEEP_REVISIONS || retention.keepMs !== DEFAULT_KEEP_MS;
}

/** The revision through which neither `keepRevisions` nor `keepMs` requires the history to be kept. */
function targetByRetention(state: KvStateMachine, nowMs: ClusterMs): Revision {
  const { revision, compactRevision, marks, retention } = state;
  const { keepRevisions, keepMs } = retention;
  const targets: Revision[] = [];
  if (keepRevisions > 0) {
    const slack = Math.min(SLACK_MAX, Math.ceil(keepRevisions * SLACK_FRACTION));
    const target = revision - keepRevisions;
    targets.push(target - compactRevision >= slack ? target : 0);
  }
  if (keepMs > 0) {
    const lastExpiredRevision = (keyspaceMarks: readonly HistoryMark[]): Revision =>
      keyspaceMarks.findLast(({ clusterMs }) => clusterMs <= nowMs - keepMs)?.revision ?? 0;
    targets.push(Math.max(lastExpiredRevision(marks.user), lastExpiredRevision(marks.system)));
  }
  return targets.length === 0 ? 0 : Math.min(...targets);
}

/**
 * The revision to compact through under the default bounds, or 0 for none. Keeps the last DEFAULT_KEEP_REVISIONS
 * revisions or those of the last `ms`, whichever are more, but no more than fit into `bytes`.
 */
function targetByBounds(
  marks: readonly HistoryMark[],
  nowMs: ClusterMs,
  { ms, bytes }: HistoryBounds,
): Revision {
  const latestMark = marks.at(-1);
  if (latestMark === undefined) return 0;
  const lastExpiredIndex = marks.findLastIndex(
    (mark) => mark.clusterMs <= nowMs - ms && latestMark.revisions - mark.revisions >= DEFAULT_KEEP_REVISIONS,
  );
  const firstIndexWithinSize = marks.findIndex((mark) => latestMark.bytes - mark.bytes <= bytes);
  // Stop before the last mark, so that the latest change is always kept.
  const targetIndex = Math.min(Math.max(lastExpiredIndex, firstIndexWithinSize), marks.length - 2);
  return targetIndex < SLACK_MARKS ? 0 : (marks[targetIndex]?.revision ?? 0);
}
