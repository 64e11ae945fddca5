/**
 * Decides where a replay begins and ends, before the machine is called. The commands are numbered from each base up to the
 * next, which shows what each base can reach, and which index a time stands for.
 */
import type { Slot } from '@kvd/paxos';
import { type ErrorCode, KvdError } from '@kvd/protocol';
import { type AppliedSlot, commandsOf } from '../command-index/index-records.js';
import type { Head, Metadata } from '../metadata/metadata.js';
import { type Base, type Bases, intactMetadataOf } from './bases.js';
import { ALL, at as only, IndexSet } from '../outcomes/index-set.js';
import type { SkipList } from './skip.js';
import { isHole, numberedSlots, outcomesIn, type SlotSource } from './source.js';

export type ReplayTarget =
  | { readonly type: 'index'; readonly index: number }
  | { readonly type: 'time'; readonly timeMs: number }
  | { readonly type: 'end' };

/** A state that a replay can reach. */
export interface ReplayPlan {
  readonly base: Base;
  readonly index: number;
  readonly version: number;
  /** The last slot to apply. */
  readonly slot: Slot;
  /** True if that slot has commands after `index`. */
  readonly isInsideBatch: boolean;
}

/** @throws KvdError KVD_COMPACTED, KVD_STORAGE or KVD_BAD_REQUEST if the target cannot be reached */
export async function planReplay(
  source: SlotSource,
  { bases, problems }: Bases,
  target: ReplayTarget,
  skip: SkipList,
): Promise<ReplayPlan> {
  const usable = bases.filter(({ head }) => head.index < skip.first);
  const [earliest] = bases;
  if (earliest !== undefined && usable.length === 0 && problems.length === 0)
    throw new KvdError(
      'KVD_COMPACTED',
      `the skipped command ${skip.first} is part of the earliest snapshot or backup, which has index ${earliest.head.index}; nothing was replayed: give an earlier backup or archive, or skip only later commands`,
    );
  const latest = usable.findLastIndex(({ head }) => follows(target, head));
  const search = new Search(source, target, skip, problems);
  // The first search spares most replays a pass over the whole log. An error needs that pass, to name all that can be reached.
  const plan =
    (await new Search(source, target, skip, problems).run(usable.slice(Math.max(0, latest)), 'target')) ??
    (await search.run(usable, 'end'));
  if (plan === null) throw search.error();
  skip.check(plan.index);
  return plan;
}

/** True if no earlier base can be a better one. That may be so if a migration follows this one's last command. */
function follows(target: ReplayTarget, { index, timeMs, preparedVersion }: Head): boolean {
  switch (target.type) {
    case 'index':
      return target.index > index;
    case 'time':
      return target.timeMs >= timeMs && preparedVersion === 0;
    case 'end':
      return true;
  }
}

/** Goes through the states in the order of their slots, and keeps the last one that is not past the target. */
class Search {
  private best: ReplayPlan | null = null;
  /** The lowest index that is known to be followed only by commands past the target. */
  private limit: number;
  /** The last state so far. */
  private head: Head | null = null;
  private readonly reachable = new IndexSet();
  private readonly damage: Set<string>;

  constructor(
    private readonly source: SlotSource,
    private readonly target: ReplayTarget,
    private readonly skip: SkipList,
    problems: readonly string[],
  ) {
    this.limit = target.type === 'index' ? target.index : Number.POSITIVE_INFINITY;
    this.damage = new Set([source.whyIncomplete ?? [], problems].flat());
  }

  /** Returns null if the target cannot be reached from these bases. */
  async run(bases: readonly Base[], until: 'target' | 'end'): Promise<ReplayPlan | null> {
    const { source, skip } = this;
    const isDone = (): boolean => until === 'target' && (this.head?.index ?? 0) > this.limit;
    // The metadata is that of the last slot that was applied to the base.
    let current: Awaited<ReturnType<Search['begin']>> = null;
    for (const [at, base] of bases.entries()) {
      if (isDone()) break;
      // The slots after a damaged base are applied to the one before it.
      current = (await this.begin(base)) ?? current;
      if (current === null || current.metadata.head.slot < Math.max(base.head.slot, source.truncatedThrough))
        continue;
      const { head } = current.metadata;
      let indexBefore = head.index;
      for await (const found of numberedSlots(source, current.metadata, bases[at + 1]?.head.slot)) {
        if (isHole(found)) {
          if (found.isDamage) this.damage.add(found.reason);
          break;
        }
        const { applied } = found;
        this.onSlot(current.base, indexBefore, applied, head);
        if (applied !== null && applied.lastIndex >= skip.first)
          skip.onPlanned(applied, await outcomesIn(source, found, applied.firstIndex));
        if (isDone()) break;
        indexBefore = head.index;
      }
    }
    const isFound =
      this.best?.index === this.limit || (this.limit === Number.POSITIVE_INFINITY && this.endsAtTarget);
    return isFound ? this.best : null;
  }

  error(): KvdError {
    const { target, reachable, skip } = this;
    const listed = reachable
      .rangesIn(ALL)
      .map(({ first, end }) => (first + 1 === end ? `${first}` : `${first} to ${end - 1}`));
    const reach = listed.length === 0 ? 'no index can be reached' : `toIndex can be ${listed.join(', or ')}`;
    const refuse = (code: ErrorCode, reason: string): KvdError =>
      new KvdError(code, `${nameOf(target)} cannot be reached: ${reason}; nothing was replayed: ${reach}`);
    if (this.isEndKnown && target.type === 'index' && target.index > Math.max(0, reachable.end - 1))
      return refuse('KVD_BAD_REQUEST', 'it follows the last committed command');
    if (this.isEndKnown && target.type === 'time' && target.timeMs > this.completeThroughMs)
      return refuse(
        'KVD_BAD_REQUEST',
        `the source ends at ${nameOfTime(this.completeThroughMs)}, and cannot show that no command has followed`,
      );
    if (this.damage.size > 0) return refuse('KVD_STORAGE', [...this.damage].join('; '));
    const before = skip.isEmpty ? 'it' : `the skipped command ${skip.first}`;
    return refuse(
      'KVD_COMPACTED',
      `no snapshot or backup before ${before} is followed by all commands up to it`,
    );
  }

  /** True if the source has no committed command after the last state. */
  private get isEndKnown(): boolean {
    const { source, head } = this;
    return source.whyIncomplete === null && head !== null && head.slot >= source.committedThrough;
  }

  private get completeThroughMs(): number {
    return Math.max(this.source.completeThroughMs, this.head?.timeMs ?? 0);
  }

  private get endsAtTarget(): boolean {
    const { target } = this;
    return this.isEndKnown && (target.type !== 'time' || target.timeMs <= this.completeThroughMs);
  }

  /** Null if the base is damaged. */
  private async begin(base: Base): Promise<{ readonly base: Base; readonly metadata: Metadata } | null> {
    const damage = (await base.snapshot?.verify()) ?? null;
    if (damage !== null) {
      this.damage.add(damage);
      return null;
    }
    const { index, slot, timeMs, version } = base.head;
    const { best, target } = this;
    const isLate = this.isAfterTarget(timeMs);
    if (isLate) this.limit = Math.min(this.limit, index);
    // The time of a snapshot may be that of a batch after its last command, so only the log can show that it is not late.
    const isPast = index > this.limit || (isLate && index > 0 && best?.index !== index);
    // A migration that follows a command is not part of the state after that command.
    const isMigrated = target.type !== 'end' && index > 0 && best?.index === index && best.version < version;
    if (!isPast && !isMigrated) this.best = { base, index, slot, version, isInsideBatch: false };
    this.reachable.add(only(index));
    const metadata = await intactMetadataOf(base);
    this.head = metadata.head;
    return { base, metadata };
  }

  private onSlot(base: Base, indexBefore: number, applied: AppliedSlot | null, head: Head): void {
    const { index, slot, timeMs, version } = head;
    if (this.isAfterTarget(timeMs)) this.limit = Math.min(this.limit, indexBefore);
    const { limit, target } = this;
    if (applied !== null) this.reachable.add(commandsOf(applied));
    const hasWantedCommand = applied !== null && applied.firstIndex <= limit;
    // The first configuration and the first version belong to index 0.
    if (hasWantedCommand || index === 0 || target.type === 'end')
      this.best = { base, index: Math.min(index, limit), slot, version, isInsideBatch: index > limit };
  }

  private isAfterTarget(timeMs: number): boolean {
    return this.target.type === 'time' && timeMs > this.target.timeMs;
  }
}

/** Has the number, which `toTimeMs` takes, and the date, which a person can read. */
function nameOfTime(timeMs: number): string {
  const date = new Date(timeMs);
  return Number.isNaN(date.getTime()) ? `the time ${timeMs}` : `the time ${timeMs} (${date.toISOString()})`;
}

function nameOf(target: ReplayTarget): string {
  switch (target.type) {
    case 'index':
      return `index ${target.index}`;
    case 'time':
      return nameOfTime(target.timeMs);
    case 'end':
      return 'the end of the log';
  }
}
