/**
 * Determines from the leader's report whether a membership change is complete, and what it is waiting for. `kvctl
 * member` and the calls of `kvd/log` both wait with waitForChange(). A change is complete when the member list matches the request, the
 * new configuration governs the next log slot (`inForce`), and a quorum knows it (`done`). No I/O.
 */
import type { MemberChange, MemberReport, MembersReport } from './members.js';

/**
 * A restored or recovered cluster numbers its log slots from above this value. So a replica whose lag (in slots) is
 * this large has no data yet, and its lag is shown as `all`.
 */
const ALL_SLOTS = 1_000_000_000;

export interface ChangeProgress {
  readonly isDone: boolean;
  /** False while the report shows no trace of the change, which must then be requested, or requested again. */
  readonly hasBegun: boolean;
  /** What the change waits for. The text changes only when the change waits for something else. */
  readonly stage: string;
  /** Progress within the stage, which changes constantly. May be empty. */
  readonly detail: string;
}

export interface ChangeWait {
  readonly change: MemberChange;
  /** The replica that was leader when the change was requested. */
  readonly leaderBefore: number;
  /** Acts on what the change waits for, and gets the next report. Null gives up. */
  readonly nextReport: (progress: ChangeProgress) => Promise<MembersReport | null>;
  /** A further condition for a change that is complete. */
  readonly isSettled?: (report: MembersReport) => boolean;
}

/** Polls the leader's report until it shows that the change is complete. Returns the last report. */
export async function waitForChange(
  firstReport: MembersReport,
  { change, leaderBefore, nextReport, isSettled }: ChangeWait,
): Promise<{ readonly isDone: boolean; readonly report: MembersReport }> {
  for (let report = firstReport; ;) {
    const progress = progressOf(change, report, leaderBefore);
    if (progress.isDone && isSettled?.(report) !== false) return { isDone: true, report };
    const next = await nextReport(progress);
    if (next === null) return { isDone: false, report };
    report = next;
  }
}

/** `leaderBefore` is the replica that was leader when the change was requested. */
export function progressOf(
  change: MemberChange,
  report: MembersReport,
  leaderBefore: number,
): ChangeProgress {
  const pending = pendingStep(change, report, leaderBefore);
  if (pending !== null) return { isDone: false, hasBegun: false, detail: '', ...pending };
  const isDone = change.type === 'move-leader' || (report.inForce && report.done);
  const stage = `the configuration of slot ${report.slot} ${report.inForce ? 'becomes known to a quorum' : 'takes effect'}`;
  return { isDone, hasBegun: true, stage: isDone ? '' : stage, detail: '' };
}

interface PendingStep {
  readonly stage: string;
  readonly detail?: string;
  readonly hasBegun?: boolean;
}

/** Returns the step that the change is still waiting for, or null if the membership matches the request. */
function pendingStep(change: MemberChange, report: MembersReport, leaderBefore: number): PendingStep | null {
  switch (change.type) {
    case 'add':
      return pendingAdd(change, report);
    case 'remove':
      return pendingRemoval(change.replicaId, report);
    case 'promote':
      return pendingPromotion(change.replicaId, report);
    case 'demote': {
      const member = memberOf(report, change.replicaId);
      // `promoteTo` is the role that a learner gets once it has caught up, or null if it stays a learner.
      const isLearner = member?.role === 'learner' && member.promoteTo === null;
      return isLearner ? null : { stage: `replica ${change.replicaId} becomes a learner` };
    }
    case 'readmit': {
      const member = memberOf(report, change.replicaId);
      // Readmission takes back a replica that lost its disk. Until then, `stranger` holds the identity of its new data
      // directory (its incarnation), which uses the member's id but is not the member.
      if (member !== undefined && member.stranger === '') return pendingPromotion(change.replicaId, report);
      return { stage: `replica ${change.replicaId} is admitted again`, detail: member?.note ?? '' };
    }
    case 'accept-quorum':
      return report.acceptQuorum === change.size ? null : { stage: 'the quorum changes' };
    case 'prefer-leader':
      return report.preferredSites?.join() === change.sites.join()
        ? null
        : { stage: 'the leader preference changes' };
    // The leader responds once the new cluster version is chosen.
    case 'finalize-upgrade':
      return null;
    case 'move-leader': {
      const { leader } = report;
      // Replica id 0 means "any other replica" in the request, and "no leader" in the report.
      const hasMoved =
        change.replicaId === 0 ? leader !== 0 && leader !== leaderBefore : leader === change.replicaId;
      return hasMoved ? null : { stage: 'leadership is transferred' };
    }
  }
}

function pendingAdd(
  change: MemberChange & { readonly type: 'add' },
  report: MembersReport,
): PendingStep | null {
  const { replicaId, promote, replaces } = change;
  const member = memberOf(report, replicaId);
  if (member === undefined) return { stage: `replica ${replicaId} becomes a member` };
  if (promote) {
    const pending = pendingPromotion(replicaId, report);
    if (pending !== null) return pending;
    // It has lost its disk, and the leader is about to readmit it.
    if (member.stranger !== '' && !member.reachable)
      return { stage: `replica ${replicaId} is admitted again`, detail: member.note, hasBegun: true };
  }
  // `replaces` is the member that the new replica replaces, or 0 for none.
  return replaces === 0 ? null : pendingRemoval(replaces, report);
}

function pendingRemoval(id: number, report: MembersReport): PendingStep | null {
  return memberOf(report, id) === undefined ? null : { stage: `replica ${id} leaves` };
}

/** Returns null if the replica is a voter and no role change is pending. */
function pendingPromotion(id: number, report: MembersReport): PendingStep | null {
  const member = memberOf(report, id);
  if (member === undefined) return { stage: `replica ${id} is no longer a member` };
  if (member.role !== 'learner' && member.promoteTo === null) return null;
  const lag =
    member.lag === null ? '' : `${lagText(member.lag)} ${member.lag === 1 ? 'slot' : 'slots'} behind`;
  return {
    stage: `replica ${id} catches up`,
    hasBegun: member.promoteTo !== null,
    detail: [lag, member.note].filter((text) => text !== '').join('; '),
  };
}

export function lagText(lag: number | null): string {
  if (lag === null) return '?';
  return lag < ALL_SLOTS ? String(lag) : 'all';
}

function memberOf(report: MembersReport, id: number): MemberReport | undefined {
  return report.members.find((member) => member.id === id);
}
