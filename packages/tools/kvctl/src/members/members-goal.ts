/**
 * Determines from the leader's report whether a membership change is complete, and what it is waiting for. `kvctl
 * member` polls the report and shows this progress. A change is complete when the member list matches the request, the
 * new configuration governs the next log slot (`inForce`), and a quorum knows it (`done`). No I/O.
 */
import type { MemberChange, MemberReport, MembersReport } from '@kvd/store-protocol';
import { lagText } from './members-text.js';

export interface ChangeProgress {
  readonly isDone: boolean;
  /** What the change waits for. The text changes only when the change waits for something else. */
  readonly stage: string;
  /** Progress within the stage, which changes constantly. May be empty. */
  readonly detail: string;
}

/** `leaderBefore` is the replica that was leader when the change was requested. */
export function progressOf(
  change: MemberChange,
  report: MembersReport,
  leaderBefore: number,
): ChangeProgress {
  const pending = pendingStep(change, report, leaderBefore);
  if (pending !== null) return { isDone: false, detail: '', ...pending };
  const configuration = `the configuration of slot ${report.slot}`;
  if (change.type === 'move-leader') return { isDone: true, stage: '', detail: '' };
  if (!report.inForce) return { isDone: false, stage: `${configuration} takes effect`, detail: '' };
  if (!report.done) return { isDone: false, stage: `${configuration} becomes known to a quorum`, detail: '' };
  return { isDone: true, stage: '', detail: '' };
}

interface PendingStep {
  readonly stage: string;
  readonly detail?: string;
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
  if (memberOf(report, replicaId) === undefined) return { stage: `replica ${replicaId} becomes a member` };
  if (promote) {
    const pending = pendingPromotion(replicaId, report);
    if (pending !== null) return pending;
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
    detail: [lag, member.note].filter((text) => text !== '').join('; '),
  };
}

function memberOf(report: MembersReport, id: number): MemberReport | undefined {
  return report.members.find((member) => member.id === id);
}
