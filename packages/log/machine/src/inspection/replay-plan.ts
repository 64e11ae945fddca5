/**
 * Decides where a replay begins and ends, before the machine is called. A *base* is a state from which it can begin: the
 * initial one, the directory's snapshot, or a backup. The commands are numbered from each base up to the next, which
 * shows what each base can reach, which index a time stands for, and whether the bases are of one history.
 */
import type { Slot } from '@kvd/paxos';
import { type ErrorCode, KvdError } from '@kvd/protocol';
import { createNumberer } from '../recovery/offline-applier.js';
import type { Head, Metadata } from '../state/metadata.js';
import { type ClosedReplica, isGap, SKIPPED } from './closed-replica.js';
import type { StoredSnapshot } from './stored-snapshot.js';

export type ReplayTarget =
  | { readonly type: 'index'; readonly index: number }
  | { readonly type: 'time'; readonly timeMs: number }
  | { readonly type: 'end' };

export interface ReplayBase {
  readonly type: 'initial' | 'snapshot' | 'backup';
  readonly head: Head;
  /** Null for the initial state. */
  readonly snapshot: StoredSnapshot | null;
  /** Each call returns a new copy. */
  readMetadata(): Promise<Metadata>;
}

/** A state that a replay can reach. */
export interface ReplayPlan {
  readonly base: ReplayBase;
  readonly index: number;
  readonly version: number;
  /** The last slot to apply. */
  readonly slot: Slot;
  /** True if that slot has commands after `index`. */
  readonly isInsideBatch: boolean;
}

/** The states that follow from one base, up to the next base or the first slot that cannot be read. */
interface Span {
  readonly base: ReplayBase;
  /** As of its last slot. */
  readonly metadata: Metadata;
  /** Why it ends early, or null. */
  readonly problem: string | null;
}

/**
 * @param problems why the directory offers less than it should
 * @throws KvdError KVD_WRONG_CLUSTER; KVD_COMPACTED, KVD_STORAGE or KVD_BAD_REQUEST if the target cannot be reached
 */
export async function planReplay(
  replica: ClosedReplica | null,
  bases: readonly ReplayBase[],
  target: ReplayTarget,
  problems: readonly string[],
): Promise<ReplayPlan> {
  // This spares most replays a pass over the whole history. An error needs that pass, to name all that can be reached.
  const stored = bases.filter(({ type }) => type !== 'initial');
  const maySkipInitial =
    stored.length < bases.length &&
    stored.some(({ type, head }) => type === 'snapshot' && follows(target, head));
  let found = await search(replica, maySkipInitial ? stored : bases, target, problems);
  if (found instanceof KvdError && maySkipInitial) found = await search(replica, bases, target, problems);
  if (found instanceof KvdError) throw found;
  return found;
}

function follows(target: ReplayTarget, { index }: Head): boolean {
  return target.type === 'end' || (target.type === 'index' && target.index > index);
}

/** Returns an error if the target cannot be reached from these bases. @throws KvdError KVD_WRONG_CLUSTER */
async function search(
  replica: ClosedReplica | null,
  bases: readonly ReplayBase[],
  target: ReplayTarget,
  problems: readonly string[],
): Promise<ReplayPlan | KvdError> {
  const sorted = bases.toSorted((a, b) => a.head.slot - b.head.slot);
  const finder = new TargetFinder(target);
  const ranges: IndexRange[] = [];
  const damage = new Set(problems);
  let isBackupVerified = false;
  let lastSlot = -1;
  for (const [at, base] of sorted.entries()) {
    const next = sorted[at + 1];
    const span = await follow(replica, base, next?.head.slot ?? Number.POSITIVE_INFINITY, finder);
    const { index, slot } = span.metadata.head;
    addRange(ranges, { first: base.head.index, last: index });
    if (span.problem !== null) damage.add(span.problem);
    if (next?.head.slot === slot && (base.type === 'backup' || next.type === 'backup')) {
      await checkSameHistory(span, next);
      isBackupVerified = true;
    }
    lastSlot = slot;
  }
  const backup = bases.find(({ type }) => type === 'backup');
  if (replica !== null && backup !== undefined && !isBackupVerified) checkSameCluster(replica, backup);
  const isEndKnown = replica === null || (replica.logDamage === null && lastSlot >= replica.committedThrough);
  return finder.result(isEndKnown) ?? unreachable(target, ranges, isEndKnown, [...damage]);
}

async function follow(
  replica: ClosedReplica | null,
  base: ReplayBase,
  throughSlot: Slot,
  finder: TargetFinder,
): Promise<Span> {
  const metadata = await base.readMetadata();
  const { head } = metadata;
  finder.onBase(base);
  if (replica === null || head.slot < replica.truncatedThrough) return { base, metadata, problem: null };
  const number = createNumberer(metadata, replica.files);
  for await (const found of replica.slots(head.slot + 1, Math.min(throughSlot, replica.committedThrough))) {
    if (isGap(found)) return { base, metadata, problem: found.reason === SKIPPED ? null : found.reason };
    const indexBefore = head.index;
    number(found);
    finder.onSlot(base, indexBefore, head);
  }
  return { base, metadata, problem: null };
}

/** Is shown the states in the order of their slots, and keeps the last one that is not past the target. */
class TargetFinder {
  private best: ReplayPlan | null = null;
  /** The lowest index that is known to be followed only by commands past the target. */
  private limit: number;

  constructor(private readonly target: ReplayTarget) {
    this.limit = target.type === 'index' ? target.index : Number.POSITIVE_INFINITY;
  }

  onBase(base: ReplayBase): void {
    const { index, slot, timeMs, version } = base.head;
    const { best, target } = this;
    const isLate = this.isAfterTarget(timeMs);
    if (isLate) this.limit = Math.min(this.limit, index);
    // The time of a snapshot may be that of a batch after its last command, so only the log can show that it is not late.
    const isPast = index > this.limit || (isLate && index > 0 && best?.index !== index);
    // A migration that follows a command is not part of the state after that command.
    const isMigrated = target.type !== 'end' && index > 0 && best?.index === index && best.version < version;
    if (!isPast && !isMigrated) this.best = { base, index, slot, version, isInsideBatch: false };
  }

  onSlot(base: ReplayBase, indexBefore: number, { index, slot, timeMs, version }: Head): void {
    if (this.isAfterTarget(timeMs)) this.limit = Math.min(this.limit, indexBefore);
    const { limit, target } = this;
    const hasWantedCommand = indexBefore < Math.min(index, limit);
    // The first configuration and the first version belong to index 0.
    if (hasWantedCommand || index === 0 || target.type === 'end')
      this.best = { base, index: Math.min(index, limit), slot, version, isInsideBatch: index > limit };
  }

  /** @param isEndKnown true if no committed command follows the states that were shown */
  result(isEndKnown: boolean): ReplayPlan | null {
    const isFound =
      this.best?.index === this.limit || (isEndKnown && this.limit === Number.POSITIVE_INFINITY);
    return isFound ? this.best : null;
  }

  private isAfterTarget(timeMs: number): boolean {
    return this.target.type === 'time' && timeMs > this.target.timeMs;
  }
}

/**
 * Rule: a backup is combined with a directory only if the log leads from one's state to the other's, or, where the log
 *   no longer connects them, if both are of one cluster.
 * Why safe: session ids are random, so histories that have parted have different sessions. The hash chain also covers
 *   sessions that have expired, but a recovery rewrites the configurations that went into it.
 */
async function checkSameHistory({ base, metadata }: Span, next: ReplayBase): Promise<void> {
  const other = await next.readMetadata();
  const hasOneChain = base.type !== 'initial' && clusterIdOf(base.head) === clusterIdOf(next.head);
  const summaryOf = ({ head: { index, clusterMs, timeMs, version }, sessions, history }: Metadata): string =>
    JSON.stringify([index, clusterMs, timeMs, version, sessions.all, hasOneChain && history?.toString()]);
  if (summaryOf(metadata) !== summaryOf(other))
    throw differentHistories(`they differ at index ${next.head.index}`);
}

function checkSameCluster({ clusterId }: ClosedReplica, { head }: ReplayBase): void {
  if (clusterId !== clusterIdOf(head))
    throw differentHistories(
      `the backup is of cluster ${clusterIdOf(head)}, and the directory of cluster ${clusterId}`,
    );
}

const clusterIdOf = ({ configurations }: Head): string =>
  configurations.at(-1)?.configuration.clusterId ?? '';

function differentHistories(evidence: string): KvdError {
  return new KvdError(
    'KVD_WRONG_CLUSTER',
    `the backup and the directory are of different histories: ${evidence}; nothing was replayed: use one of them alone`,
  );
}

interface IndexRange {
  readonly first: number;
  readonly last: number;
}

function addRange(ranges: IndexRange[], range: IndexRange): void {
  const previous = ranges.at(-1);
  if (previous === undefined || previous.last + 1 < range.first) ranges.push(range);
  else ranges[ranges.length - 1] = { first: previous.first, last: range.last };
}

function unreachable(
  target: ReplayTarget,
  ranges: readonly IndexRange[],
  isEndKnown: boolean,
  damage: readonly string[],
): KvdError {
  const listed = ranges.map(({ first, last }) => (first === last ? `${first}` : `${first} to ${last}`));
  const reach = listed.length === 0 ? 'no index can be reached' : `toIndex can be ${listed.join(', or ')}`;
  const refuse = (code: ErrorCode, reason: string): KvdError =>
    new KvdError(code, `${nameOf(target)} cannot be reached: ${reason}; nothing was replayed: ${reach}`);
  if (isEndKnown && target.type === 'index' && target.index > (ranges.at(-1)?.last ?? 0))
    return refuse('KVD_BAD_REQUEST', 'it follows the last committed command');
  if (damage.length > 0) return refuse('KVD_STORAGE', damage.join('; '));
  return refuse('KVD_COMPACTED', 'no snapshot or backup before it is followed by all commands up to it');
}

function nameOf(target: ReplayTarget): string {
  switch (target.type) {
    case 'index':
      return `index ${target.index}`;
    case 'time':
      return `the time ${target.timeMs}`;
    case 'end':
      return 'the end of the log';
  }
}
