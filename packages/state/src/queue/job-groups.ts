/**
 * Indexes the groups of one queue (WORKFLOWS.md, "Groups").
 *
 * A job of a group has the key `group/ID` for its whole life. While it has no state key (such as `ready/POSITION`), it
 * is *blocked*. The dispatcher *admits* it by writing one. From then until it is done or has failed, it is *active*,
 * and occupies one of its group's slots.
 */
import { compareText } from '@kvd/storage';
import type { BlockedJob, IndexedJob } from './indexed-job.js';
import { compareBigInts } from './queue-position.js';
import { SortedSet } from './sorted-set.js';

interface Member extends BlockedJob {
  /** How the member is currently counted in its group. */
  countedAs: 'blocked' | 'active' | 'nothing';
}

/** The first blocked job of a group, and how many jobs of that group are active. */
interface Candidate {
  readonly job: BlockedJob;
  readonly activeCount: number;
}

export class JobGroups {
  private readonly members = new Map<string, Member>();
  private readonly blockedJobs = new SortedSet<BlockedJob>(
    (a, b) => compareText(a.group, b.group) || bySequence(a, b),
  );
  /** Has no entry for a group without active jobs. */
  private readonly activeCounts = new Map<string, number>();
  private readonly candidateByGroup = new Map<string, Candidate>();
  /** Ordered so that the first can be admitted if any can, whatever the limit per group is. */
  private readonly candidates = new SortedSet<Candidate>(
    (a, b) => a.activeCount - b.activeCount || bySequence(a.job, b.job),
  );
  /** Members whose state keys have changed. They are counted lazily, because a move deletes a key and adds another. */
  private readonly outdated = new Set<Member>();

  /** @param stateOf returns the job's state according to its state key, or undefined if it has none */
  constructor(private readonly stateOf: (id: string) => IndexedJob['state'] | undefined) {}

  /** The number of jobs that belong to a group. */
  get size(): number {
    return this.members.size;
  }

  /** Ordered by group, and within a group in the order in which they were added. */
  get blocked(): SortedSet<BlockedJob> {
    this.refresh();
    return this.blockedJobs;
  }

  /** Returns the job's key `group/ID`, whether or not the job is blocked. */
  memberOf(id: string): BlockedJob | undefined {
    return this.members.get(id);
  }

  /** Returns a job that may be admitted if each group has this many slots. */
  nextToAdmit(slots: number): BlockedJob | undefined {
    this.refresh();
    const candidate = this.candidates.first;
    return candidate !== undefined && candidate.activeCount < slots ? candidate.job : undefined;
  }

  /** The highest sequence number among the group's blocked jobs, or 0. */
  lastSequenceOf(group: string): bigint {
    const last = this.blocked.lastWhile((job) => job.group <= group);
    return last?.group === group ? last.position.sequence : 0n;
  }

  /** Indexes the key `group/ID`. Null means that it was deleted. */
  set(id: string, job: BlockedJob | null): void {
    const previous = this.members.get(id);
    if (previous !== undefined) {
      this.count(previous, 'nothing');
      this.outdated.delete(previous);
      this.members.delete(id);
    }
    if (job === null) return;
    const { state, group, position, dueMs } = job;
    const member: Member = { state, id, group, position, dueMs, countedAs: 'nothing' };
    this.members.set(id, member);
    this.outdated.add(member);
  }

  onStateChanged(id: string | undefined): void {
    const member = id === undefined || this.members.size === 0 ? undefined : this.members.get(id);
    if (member !== undefined) this.outdated.add(member);
  }

  private refresh(): void {
    if (this.outdated.size === 0) return;
    for (const member of this.outdated) {
      const state = this.stateOf(member.id);
      if (state === undefined) this.count(member, 'blocked');
      else this.count(member, state === 'done' || state === 'failed' ? 'nothing' : 'active');
    }
    this.outdated.clear();
  }

  private count(member: Member, countedAs: Member['countedAs']): void {
    const { group, countedAs: before } = member;
    if (countedAs === before) return;
    member.countedAs = countedAs;
    if (before === 'blocked') this.blockedJobs.delete(member);
    if (countedAs === 'blocked') this.blockedJobs.add(member);

    const activeCount =
      (this.activeCounts.get(group) ?? 0) + Number(countedAs === 'active') - Number(before === 'active');
    if (activeCount === 0) this.activeCounts.delete(group);
    else this.activeCounts.set(group, activeCount);
    this.updateCandidate(group, activeCount);
  }

  private updateCandidate(group: string, activeCount: number): void {
    const previous = this.candidateByGroup.get(group);
    if (previous !== undefined) {
      this.candidates.delete(previous);
      this.candidateByGroup.delete(group);
    }
    const job = this.blockedJobs.firstAfter((each) => each.group < group);
    if (job?.group !== group) return;
    const candidate = { job, activeCount };
    this.candidates.add(candidate);
    this.candidateByGroup.set(group, candidate);
  }
}

function bySequence(a: BlockedJob, b: BlockedJob): number {
  return compareBigInts(a.position.sequence, b.position.sequence) || compareText(a.id, b.id);
}
