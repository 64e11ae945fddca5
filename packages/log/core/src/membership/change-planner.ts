/**
 * Plans membership changes for the leader: turns a request such as "add replica 4" into a sequence of configurations
 * (member lists), each with its fault tolerance, or gives the reason for refusing it. No I/O. For example, adding a
 * voter takes two steps: add it as a learner, then promote it once it has caught up.
 *
 * A member is a voter, a learner (does not vote), or a witness (votes but keeps no state). A learner's
 * `promoteTo` is the role that it will get, and its `replaces` is the member to be removed in the same step. A member
 * that lost its disk returns with a new incarnation (the id of its data directory) and must be readmitted.
 * A *non-member* is a connected replica that the configuration does not list, or lists with another incarnation.
 *
 * Functions named `why…` return a reason for the operator, or '' if nothing is wrong.
 */
import {
  type Configuration,
  nextConfiguration,
  type Identity,
  type Member,
  withPromotion,
  type ReplicaId,
  faultToleranceOf,
  votersOf,
  whyInvalid,
  withMember,
  withoutRemovedMember,
} from '@kvd/paxos';
import type { MemberChange, PlanStep, Tolerance } from '@kvd/protocol';
import type { OperatorHints } from '../service.js';
import type { ProgressTracker, NonMember } from './progress-tracker.js';

export interface MembershipStep extends PlanStep {
  readonly configuration: Configuration;
}

export type ChangePlan =
  /** There is nothing to change. */
  | { readonly type: 'nothing'; readonly message: string }
  | { readonly type: 'refused'; readonly message: string }
  /** The change cannot be decided yet, for instance because a replica has not reported its progress. */
  | { readonly type: 'later'; readonly message: string }
  /** The first step is proposed now. The leader takes the others automatically when they become possible. */
  | { readonly type: 'steps'; readonly steps: readonly MembershipStep[] }
  /** A leadership transfer to `successor`. `to` is the requested target, or 0 to let the leader choose. */
  | { readonly type: 'hand-over'; readonly to: ReplicaId; readonly successor: ReplicaId };

const noChange = (message: string): ChangePlan => ({ type: 'nothing', message });
const refused = (message: string): ChangePlan => ({ type: 'refused', message });

/** Plans a requested change, starting from the latest configuration. */
export function planChange(
  change: Exclude<MemberChange, { type: 'prefer-leader' | 'finalize-upgrade' }>,
  progress: ProgressTracker,
  hints: OperatorHints,
): ChangePlan {
  const { configuration } = progress.latest;
  const { members } = configuration;
  if (change.type === 'accept-quorum') return planQuorumChange(change.size, progress);
  const member = members.find(({ replicaId }) => replicaId === change.replicaId);
  if (change.type === 'add') return planAdd(change, member, progress, hints);
  if (change.type === 'move-leader') return planLeadershipTransfer(change.replicaId, member, progress);
  if (member === undefined) {
    const message = `replica ${change.replicaId} is not a member`;
    return change.type === 'remove' ? noChange(message) : refused(message);
  }
  const name = `replica ${member.replicaId}`;
  switch (change.type) {
    case 'remove':
      return planSteps(progress, [[`remove ${name}`, withoutRemovedMember(members, member.replicaId)]]);
    case 'promote':
      if (member.role !== 'learner') return noChange(`${name} is already a ${member.role}`);
      return promote(member, members, progress);
    case 'demote':
      if (member.role === 'witness' || member.promoteTo === 'witness')
        return refused(`${name} is a witness, which has no state to serve; it can only be removed`);
      if (member.role === 'learner' && member.promoteTo === undefined)
        return noChange(`${name} is already a learner`);
      return planSteps(progress, [[`make ${name} a learner`, withMember(members, asLearner(member))]]);
    case 'readmit':
      return planReadmission(member, members, progress);
  }
}

/**
 * The fault tolerance of a configuration. `reachable` counts the voters that can vote now. `crashesNow` is how many
 * more of them may fail; it is negative if there is no quorum even now.
 */
export function toleranceOf(
  configuration: Configuration,
  whyCannotVote: ProgressTracker['whyCannotVote'],
): Tolerance {
  const base = faultToleranceOf(configuration);
  const reachable = votersOf(configuration).filter((member) => whyCannotVote(member) === '').length;
  return { ...base, reachable, crashesNow: reachable - Math.max(base.acceptQuorum, base.prepareQuorum) };
}

function asLearner({ replicaId, incarnation, address }: Member): Member {
  return { replicaId, incarnation, address, role: 'learner' };
}

/** `member` is the existing member with this id, if any. `replaces` is the id of a member to remove, or 0. */
function planAdd(
  { replicaId, promote: shouldPromote, replaces }: Extract<MemberChange, { type: 'add' }>,
  member: Member | undefined,
  progress: ProgressTracker,
  hints: OperatorHints,
): ChangePlan {
  const { members } = progress.latest.configuration;
  const name = `replica ${replicaId}`;
  if (replaces === replicaId) return refused(`${name} cannot replace itself; use readmit instead`);
  const replacesMember = members.some((other) => other.replicaId === replaces);
  if (member !== undefined) {
    if (member.role === 'learner' && shouldPromote) return promote(member, members, progress, replaces);
    if (replacesMember)
      // The new member was added earlier, so only the removal is left to do.
      return planSteps(progress, [[`remove replica ${replaces}`, withoutRemovedMember(members, replaces)]]);
    return noChange(`${name} is already a ${member.role}`);
  }
  if (replaces > 0 && !replacesMember)
    return refused(`replica ${replaces}, which it is to replace, is not a member`);
  const [nonMember, duplicate] = progress.nonMembersWithId(replicaId);
  if (nonMember === undefined)
    return refused(`${name} is not connected: ${hints.howToStart(replicaId)}, and try again`);
  if (duplicate !== undefined) return refused(`two processes claim to be ${name}; stop one of them`);
  const { identity, address, witness } = nonMember;
  // Whether the replica is a witness is unknown until its first progress report.
  if (witness === null) return { type: 'later', message: `${name} has not reported yet` };
  if (witness && !shouldPromote)
    return refused(`${name} was formatted as a witness, and cannot be a learner`);
  const learner: Member = { ...identity, address, role: 'learner' };
  if (!shouldPromote)
    return planSteps(progress, [[`add ${name} as a learner`, withMember(members, learner)]]);
  const candidate = withPromotionTarget(learner, witness ? 'witness' : 'voter', replaces);
  return planSteps(progress, [
    [`add ${name} as a learner`, withMember(members, candidate)],
    [describePromotion(candidate), withPromotion(members, candidate)],
  ]);
}

function withPromotionTarget(learner: Member, promoteTo: 'voter' | 'witness', replaces: ReplicaId): Member {
  return { ...asLearner(learner), promoteTo, ...(replaces > 0 && { replaces }) };
}

/** Describes the promotion step to the operator. */
function describePromotion({ replicaId, promoteTo, replaces }: Member): string {
  const replaced = replaces === undefined ? '' : ` and remove replica ${replaces}`;
  return `make replica ${replicaId} a ${promoteTo}${replaced}, once it has caught up`;
}

/** The intended promotion is first recorded in the configuration, so that a later leader can also complete it. */
function promote(
  member: Member,
  members: readonly Member[],
  progress: ProgressTracker,
  replaces: ReplicaId = member.replaces ?? 0,
): ChangePlan {
  const isWitness = progress.isWitness(member);
  if (isWitness === null)
    return { type: 'later', message: `replica ${member.replicaId} has not reported yet` };
  const candidate = withPromotionTarget(member, isWitness ? 'witness' : 'voter', replaces);
  const promotion = [describePromotion(candidate), withPromotion(members, candidate)] as const;
  const isPromotionRecorded = member.promoteTo !== undefined && (member.replaces ?? 0) === replaces;
  if (isPromotionRecorded && progress.whyBehind(member) !== '') {
    return noChange(
      `replica ${member.replicaId} will be a ${member.promoteTo}: ${progress.whyBehind(member)}`,
    );
  }
  if (isPromotionRecorded) return planSteps(progress, [promotion]);
  return planSteps(progress, [
    [
      `mark replica ${member.replicaId} for promotion to ${candidate.promoteTo}`,
      withMember(members, candidate),
    ],
    promotion,
  ]);
}

function planReadmission(member: Member, members: readonly Member[], progress: ProgressTracker): ChangePlan {
  const name = `replica ${member.replicaId}`;
  const [nonMember, duplicate] = progress.nonMembersWithId(member.replicaId);
  if (nonMember === undefined)
    return progress.isReachable(member)
      ? noChange(`${name} is connected, and has not lost its disk`)
      : refused(`${name} is not connected`);
  if (duplicate !== undefined) return refused(`two processes claim to be ${name}; stop one of them`);
  const reason = progress.whyNotReadmitted(member, nonMember);
  if (reason !== '') return refused(`${name} cannot be readmitted: ${reason}`);
  const waitReason = progress.whyReadmissionMustWait(nonMember) || progress.whyBehind(nonMember.identity);
  if (waitReason !== '') return { type: 'later', message: `${name} cannot be readmitted: ${waitReason}` };
  return planSteps(progress, [[`readmit ${name}`, withMember(members, readmitted(member, nonMember))]]);
}

/** The member's entry after it has returned with a new data directory, and so with a new incarnation. */
export function readmitted(member: Member, { identity, address }: NonMember): Member {
  return { ...member, incarnation: identity.incarnation, address };
}

/** Sets the size of the phase 2 quorum, as in Flexible Paxos. 0 means a majority. */
function planQuorumChange(size: number, progress: ProgressTracker): ChangePlan {
  const { configuration } = progress.latest;
  const sizeText = size === 0 ? 'a majority' : `${size}`;
  if (configuration.acceptQuorum === size) return noChange(`the accept quorum is already ${sizeText}`);
  return planSteps(progress, [[`set the accept quorum to ${sizeText}`, configuration.members, size]]);
}

/** Plans a leadership transfer. If `to` is 0, the leader picks its successor. */
function planLeadershipTransfer(
  to: ReplicaId,
  member: Member | undefined,
  progress: ProgressTracker,
): ChangePlan {
  if (to === 0) {
    const { successor } = progress;
    return successor === null
      ? refused('no other voter can take over leadership now')
      : { type: 'hand-over', to, successor };
  }
  if (member === undefined) return refused(`replica ${to} is not a member`);
  if (member.role !== 'voter') return refused(`replica ${to} is a ${member.role}, and only a voter can lead`);
  if (to === progress.selfId) return noChange(`replica ${to} is already the leader`);
  const cannotVote = progress.whyCannotVote(member);
  if (cannotVote !== '') return refused(`replica ${to} ${cannotVote}`);
  const lagReason = progress.whyBehind(member);
  if (lagReason !== '') return { type: 'later', message: `replica ${to} has not caught up: ${lagReason}` };
  return { type: 'hand-over', to, successor: to };
}

/** `what` describes the step to the operator. */
type StepDraft = readonly [what: string, members: readonly Member[], acceptQuorum?: number];

/**
 * Builds each step's configuration on that of the previous step. A configuration records the slot of its predecessor.
 * For steps after the first, that slot is not known yet, so the current configuration's slot stands in.
 */
function planSteps(progress: ProgressTracker, drafts: readonly StepDraft[]): ChangePlan {
  const plannedSteps: MembershipStep[] = [];
  let previous = progress.latest;
  for (const [what, members, acceptQuorum] of drafts) {
    const configuration = nextConfiguration(previous, members, acceptQuorum);
    plannedSteps.push(assessStep(what, previous.configuration, configuration, progress));
    previous = { slot: previous.slot, configuration };
  }
  return { type: 'steps', steps: plannedSteps };
}

/**
 * Computes the fault tolerance during and after a step. An invalid configuration is always refused. One that would
 * leave no working quorum is refused unless the operator forces it.
 */
export function assessStep(
  what: string,
  before: Configuration,
  after: Configuration,
  progress: ProgressTracker,
): MembershipStep {
  const whyCannotVote = (identity: Identity): string => progress.whyCannotVote(identity);
  const toleranceBefore = toleranceOf(before, whyCannotVote);
  const toleranceAfter = toleranceOf(after, whyCannotVote);
  const invalidReason = whyInvalid(after);
  const quorumLoss =
    toleranceAfter.crashesNow < 0
      ? `it would leave no quorum: ${toleranceAfter.reachable} of ${toleranceAfter.voters} voters can vote now, ${toleranceAfter.voters - toleranceAfter.crashes} are needed`
      : '';
  const during: Tolerance = {
    ...toleranceBefore,
    crashes: Math.min(toleranceBefore.crashes, toleranceAfter.crashes),
    lostDisks: Math.min(toleranceBefore.lostDisks, toleranceAfter.lostDisks),
    crashesNow: Math.min(toleranceBefore.crashesNow, toleranceAfter.crashesNow),
  };
  const warnings = after.members
    .filter((member) => member.role !== 'learner')
    .flatMap((member) => {
      const cannotVote = progress.whyCannotVote(member);
      if (cannotVote !== '') return [`replica ${member.replicaId} ${cannotVote}`];
      const lagReason = progress.whyBehind(member);
      return lagReason === '' ? [] : [`replica ${member.replicaId} lags: ${lagReason}`];
    });
  return {
    what,
    configuration: after,
    during,
    after: toleranceAfter,
    refused: invalidReason || quorumLoss,
    forceable: invalidReason === '' && quorumLoss !== '',
    warnings,
  };
}
