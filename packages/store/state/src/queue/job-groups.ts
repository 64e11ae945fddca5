/**
 * Indexes the groups of one queue (WORKFLOWS.md, "Groups").
 *
 * A job of a group has the key `group/ID` for its whole life. It is *blocked* until the dispatcher *admits* it, by
 * writing its sequence number in the queue into that key, or by writing a key under `later/`. From then until it is done or has
 * failed, it is *active*, and occupies one of its group's slots. A state key such as `running/ID` takes precedence over
 * what `group/ID` says.
 */
import type { Revision } from '@kvd/store-protocol';
import { compareText } from '../kv/compare-text.js';
import type { AdmittedJob, BlockedJob, GroupMember, IndexedJob } from './indexed-job.js';
import type { Ready, ReadyJobs } from './job-lists.js';
import { compareBigInts } from './queue-position.js';
import { SortedSet } from './sorted-set.js';

interface Member extends BlockedJob {
  /** The job's entry among the ready jobs, which applies while it has no state key. Null unless it was admitted. */
  readonly admitted: Ready<AdmittedJob> | null;
  /** How the member is currently counted in its group. `ready` is an active job that is listed among the ready jobs. */
  countedAs: 'blocked' | 'ready' | 'active' | 'nothing';
  isOutdated: boolean;
}

interface Group {
  activeCount: number;
  blockedCount: number;
  /** The group's first blocked job. */
  next: BlockedJob | undefined;
}

export class JobGroups {
  private readonly members = new Map<string, Member>();
  /** Has no entry for a group without active or blocked jobs. */
  private readonly groups = new Map<string, Group>();
  private readonly blockedJobs = new SortedSet<BlockedJob>(
    (a, b) => compareText(a.group, b.group) || bySequence(a, b),
  );
  /** The groups with blocked jobs. The first can admit one if any can, whatever the limit per group is. */
  private readonly candidates = new SortedSet<Group>(
    (a, b) => a.activeCount - b.activeCount || bySequence(a.next as BlockedJob, b.next as BlockedJob),
  );
  /** Members whose state keys have changed. They are counted lazily, because a move deletes a key and adds another. */
  private readonly outdated: Member[] = [];

  /** @param stateOf returns the job's state according to its state key, or undefined if it has none */
  constructor(
    private readonly ready: ReadyJobs,
    private readonly stateOf: (id: string) => IndexedJob['state'] | undefined,
  ) {}

  /** The number of jobs that belong to a group. */
  get size(): number {
    return this.members.size;
  }

  /** Ordered by group, and within a group in the order in which they were added. */
  get blocked(): SortedSet<BlockedJob> {
    this.refresh();
    return this.blockedJobs;
  }

  /** Returns the job's key `group/ID`, whatever state the job is in. */
  memberOf(id: string): GroupMember | undefined {
    return this.members.get(id);
  }

  /** Returns the job as it is if it has no state key. */
  jobOf(id: string): BlockedJob | AdmittedJob | undefined {
    const member = this.members.get(id);
    return member?.admitted ?? member;
  }

  /** Returns a job that may be admitted if each group has this many slots. */
  nextToAdmit(slots: number): BlockedJob | undefined {
    this.refresh();
    const group = this.candidates.first;
    return group !== undefined && group.activeCount < slots ? group.next : undefined;
  }

  /** The highest sequence number among the group's blocked jobs, or 0. */
  lastSequenceOf(group: string): bigint {
    const last = this.blocked.lastWhile((job) => job.group <= group);
    return last?.group === group ? last.position.sequence : 0n;
  }

  /** Indexes the key `group/ID`, which was written in `revision`. Null means that it was deleted. */
  set(id: string, record: GroupMember | null, revision: Revision): void {
    const previous = this.members.get(id);
    if (previous !== undefined) {
      this.count(previous, 'nothing');
      previous.isOutdated = false;
    }
    if (record === null) {
      this.members.delete(id);
      return;
    }
    const { group, position, dueMs, readyPosition } = record;
    const member: Member = {
      state: 'blocked',
      id,
      group,
      position,
      dueMs,
      readyPosition,
      admitted: readyPosition && { state: 'admitted', id, position: readyPosition, revision },
      countedAs: 'nothing',
      isOutdated: false,
    };
    this.members.set(id, member);
    this.markOutdated(member);
  }

  onStateChanged(id: string | undefined): void {
    const member = id === undefined || this.members.size === 0 ? undefined : this.members.get(id);
    if (member !== undefined) this.markOutdated(member);
  }

  /** Counts the outdated members. This also brings the admitted jobs among the ready jobs up to date. */
  refresh(): void {
    if (this.outdated.length === 0) return;
    for (const member of this.outdated) {
      if (!member.isOutdated) continue;
      member.isOutdated = false;
      const state = this.stateOf(member.id);
      if (state === undefined) this.count(member, member.admitted === null ? 'blocked' : 'ready');
      else this.count(member, state === 'done' || state === 'failed' ? 'nothing' : 'active');
    }
    this.outdated.length = 0;
  }

  private markOutdated(member: Member): void {
    if (!member.isOutdated) this.outdated.push(member);
    member.isOutdated = true;
  }

  private count(member: Member, countedAs: Member['countedAs']): void {
    const { countedAs: before, admitted } = member;
    if (countedAs === before) return;
    member.countedAs = countedAs;
    if (admitted !== null && before === 'ready') this.ready.delete(admitted);
    if (admitted !== null && countedAs === 'ready') this.ready.add(admitted);
    if (before === 'blocked') this.blockedJobs.delete(member);
    if (countedAs === 'blocked') this.blockedJobs.add(member);

    const activeChange = Number(isActive(countedAs)) - Number(isActive(before));
    const blockedChange = Number(countedAs === 'blocked') - Number(before === 'blocked');
    if (activeChange !== 0 || blockedChange !== 0)
      this.updateGroup(member.group, activeChange, blockedChange);
  }

  private updateGroup(name: string, activeChange: number, blockedChange: number): void {
    let group = this.groups.get(name);
    if (group === undefined) {
      group = { activeCount: 0, blockedCount: 0, next: undefined };
      this.groups.set(name, group);
    }
    // The group's fields are its sort key, so it has to leave the set while they change.
    if (group.next !== undefined) this.candidates.delete(group);
    group.activeCount += activeChange;
    group.blockedCount += blockedChange;
    if (blockedChange !== 0)
      group.next =
        group.blockedCount === 0 ? undefined : this.blockedJobs.firstAfter((job) => job.group < name);
    if (group.next !== undefined) this.candidates.add(group);
    else if (group.activeCount === 0) this.groups.delete(name);
  }
}

function isActive(countedAs: Member['countedAs']): boolean {
  return countedAs === 'ready' || countedAs === 'active';
}

function bySequence(a: BlockedJob, b: BlockedJob): number {
  return compareBigInts(a.position.sequence, b.position.sequence) || compareText(a.id, b.id);
}
