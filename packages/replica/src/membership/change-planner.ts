/**
 * Plans membership changes: turns a requested change into steps from the current configuration, each with its fault
 * tolerance, or gives the reason why it is refused. Information about other replicas comes from the progress tracker.
 */
import {
  type Configuration,
  following,
  type Identity,
  type Member,
  promoted,
  type ReplicaId,
  survives,
  votersOf,
  whyImpossible,
  withMember,
  withoutRemovedMember,
} from '@kvd/paxos';
import type { MemberChange, PlanStep, Tolerance } from '@kvd/protocol';
import type { ProgressTracker, NonMember } from './progress-tracker.js';

export interface MembershipStep extends PlanStep {
  readonly configuration: Configuration;
}

export type Resolution =
  /** There is nothing to change. */
  | { readonly type: 'nothing'; readonly message: string }
  | { readonly type: 'refused'; readonly message: string }
  /** The change cannot be decided yet. */
  | { readonly type: 'later'; readonly message: string }
  /** The first step is proposed now. The leader takes the others automatically when they become possible. */
  | { readonly type: 'steps'; readonly steps: readonly MembershipStep[] }
  /** A leadership transfer to `successor`. `to` is the requested target, or 0 to let the leader choose. */
  | { readonly type: 'hand-over'; readonly to: ReplicaId; readonly successor: ReplicaId };

const nothing = (message: string): Resolution => ({ type: 'nothing', message });
const refused = (message: string): Resolution => ({ type: 'refused', message });

/** Plans a requested change, starting from the latest configuration. */
export function resolve(change: MemberChange, standing: ProgressTracker): Resolution {
  const { configuration } = standing.latest;
  const { members } = configuration;
  if (change.type === 'accept-quorum') return changeQuorum(change.size, standing);
  const member = members.find(({ replicaId }) => replicaId === change.replicaId);
  if (change.type === 'add') return add(change, member, standing);
  if (change.type === 'move-leader') return moveLeader(change.replicaId, member, standing);
  if (member === undefined) {
    const message = `replica ${change.replicaId} is no member`;
    return change.type === 'remove' ? nothing(message) : refused(message);
  }
  const name = `replica ${member.replicaId}`;
  switch (change.type) {
    case 'remove':
      return steps(standing, [[`remove ${name}`, withoutRemovedMember(members, member.replicaId)]]);
    case 'promote':
      if (member.role !== 'learner') return nothing(`${name} is a ${member.role} already`);
      return promote(member, members, standing);
    case 'demote':
      if (member.role === 'witness' || member.promoteTo === 'witness')
        return refused(`${name} is a witness, which has no state to serve; it can only be removed`);
      if (member.role === 'learner' && member.promoteTo === undefined)
        return nothing(`${name} is a learner already`);
      return steps(standing, [[`make ${name} a learner`, withMember(members, asLearner(member))]]);
    case 'readmit':
      return readmit(member, members, standing);
  }
}

export function toleranceOf(configuration: Configuration, whyMute: ProgressTracker['whyMute']): Tolerance {
  const base = survives(configuration);
  const reachable = votersOf(configuration).filter((member) => whyMute(member) === '').length;
  return { ...base, reachable, crashesNow: reachable - Math.max(base.acceptQuorum, base.prepareQuorum) };
}

function asLearner({ replicaId, incarnation, address }: Member): Member {
  return { replicaId, incarnation, address, role: 'learner' };
}

function add(
  { replicaId, promote: promotes, replaces }: Extract<MemberChange, { type: 'add' }>,
  member: Member | undefined,
  standing: ProgressTracker,
): Resolution {
  const { members } = standing.latest.configuration;
  const name = `replica ${replicaId}`;
  if (replaces === replicaId) return refused(`${name} cannot replace itself; readmit does that`);
  const leaving = members.some((other) => other.replicaId === replaces);
  if (member !== undefined) {
    if (member.role === 'learner' && promotes) return promote(member, members, standing, replaces);
    if (leaving)
      return steps(standing, [[`remove replica ${replaces}`, withoutRemovedMember(members, replaces)]]);
    return nothing(`${name} is a ${member.role} already`);
  }
  if (replaces > 0 && !leaving) return refused(`replica ${replaces}, which it is to replace, is no member`);
  const [nonMember, another] = standing.strangersOf(replicaId);
  if (nonMember === undefined)
    return refused(`${name} is not connected: start it with kvd --id ${replicaId} --join, and ask again`);
  if (another !== undefined) return refused(`two processes claim to be ${name}; stop one of them`);
  const { identity, address, witness } = nonMember;
  if (witness === null) return { type: 'later', message: `${name} has not reported yet` };
  if (witness && !promotes) return refused(`${name} was formatted as a witness, and cannot be a learner`);
  const learner: Member = { ...identity, address, role: 'learner' };
  if (!promotes) return steps(standing, [[`add ${name} as a learner`, withMember(members, learner)]]);
  const candidate = withPromotionTarget(learner, witness ? 'witness' : 'voter', replaces);
  return steps(standing, [
    [`add ${name} as a learner`, withMember(members, candidate)],
    [promotionOf(candidate), promoted(members, candidate)],
  ]);
}

function withPromotionTarget(learner: Member, promoteTo: 'voter' | 'witness', replaces: ReplicaId): Member {
  return { ...asLearner(learner), promoteTo, ...(replaces > 0 && { replaces }) };
}

function promotionOf({ replicaId, promoteTo, replaces }: Member): string {
  const leaving = replaces === undefined ? '' : ` and remove replica ${replaces}`;
  return `make replica ${replicaId} a ${promoteTo}${leaving}, once it has caught up`;
}

/** The intended promotion is first recorded in the configuration, so that a later leader can also complete it. */
function promote(
  member: Member,
  members: readonly Member[],
  standing: ProgressTracker,
  replaces: ReplicaId = member.replaces ?? 0,
): Resolution {
  const isWitness = standing.isWitness(member);
  if (isWitness === null)
    return { type: 'later', message: `replica ${member.replicaId} has not reported yet` };
  const candidate = withPromotionTarget(member, isWitness ? 'witness' : 'voter', replaces);
  const promotion = [promotionOf(candidate), promoted(members, candidate)] as const;
  const isPromotionRecorded = member.promoteTo !== undefined && (member.replaces ?? 0) === replaces;
  if (isPromotionRecorded && standing.whyBehind(member) !== '') {
    return nothing(
      `replica ${member.replicaId} will be a ${member.promoteTo}: ${standing.whyBehind(member)}`,
    );
  }
  if (isPromotionRecorded) return steps(standing, [promotion]);
  return steps(standing, [
    [
      `note that replica ${member.replicaId} is to become a ${candidate.promoteTo}`,
      withMember(members, candidate),
    ],
    promotion,
  ]);
}

function readmit(member: Member, members: readonly Member[], standing: ProgressTracker): Resolution {
  const name = `replica ${member.replicaId}`;
  const [nonMember, another] = standing.strangersOf(member.replicaId);
  if (nonMember === undefined)
    return standing.isReachable(member)
      ? nothing(`${name} is connected, and has not lost its disk`)
      : refused(`${name} is not connected`);
  if (another !== undefined) return refused(`two processes claim to be ${name}; stop one of them`);
  const reason = standing.whyNotReadmitted(member, nonMember);
  if (reason !== '') return refused(`${name} is not admitted again: ${reason}`);
  const notYet = standing.whyNotYet(nonMember) || standing.whyBehind(nonMember.identity);
  if (notYet !== '') return { type: 'later', message: `${name} is not admitted again: ${notYet}` };
  return steps(standing, [[`admit ${name} again`, withMember(members, readmitted(member, nonMember))]]);
}

export function readmitted(member: Member, { identity, address }: NonMember): Member {
  return { ...member, incarnation: identity.incarnation, address };
}

function changeQuorum(size: number, standing: ProgressTracker): Resolution {
  const { configuration } = standing.latest;
  const what = size === 0 ? 'a majority' : `${size}`;
  if (configuration.acceptQuorum === size) return nothing(`the accept quorum is ${what} already`);
  return steps(standing, [[`make the accept quorum ${what}`, configuration.members, size]]);
}

function moveLeader(to: ReplicaId, member: Member | undefined, standing: ProgressTracker): Resolution {
  if (to === 0) {
    const { successor } = standing;
    return successor === null
      ? refused('no other voter could lead now')
      : { type: 'hand-over', to, successor };
  }
  if (member === undefined) return refused(`replica ${to} is not a member`);
  if (member.role !== 'voter') return refused(`replica ${to} is a ${member.role}, and only a voter can lead`);
  if (to === standing.self) return nothing(`replica ${to} leads already`);
  const mute = standing.whyMute(member);
  if (mute !== '') return refused(`replica ${to} ${mute}`);
  const behind = standing.whyBehind(member);
  if (behind !== '') return { type: 'later', message: `replica ${to} has not caught up: ${behind}` };
  return { type: 'hand-over', to, successor: to };
}

type StepDraft = readonly [what: string, members: readonly Member[], acceptQuorum?: number];

/** Each step builds on the previous one. The slots for their `replaces` fields are not known yet. */
function steps(standing: ProgressTracker, drafts: readonly StepDraft[]): Resolution {
  const result: MembershipStep[] = [];
  let before = standing.latest;
  for (const [what, members, acceptQuorum] of drafts) {
    const configuration = following(before, members, acceptQuorum);
    result.push(assessStep(what, before.configuration, configuration, standing));
    before = { slot: before.slot, configuration };
  }
  return { type: 'steps', steps: result };
}

function assessStep(
  what: string,
  before: Configuration,
  after: Configuration,
  standing: ProgressTracker,
): MembershipStep {
  const whyMute = (identity: Identity): string => standing.whyMute(identity);
  const now = toleranceOf(before, whyMute);
  const then = toleranceOf(after, whyMute);
  const impossible = whyImpossible(after);
  const lost =
    then.crashesNow < 0
      ? `it would leave no quorum: ${then.reachable} of ${then.voters} voters can vote now, ${then.voters - then.crashes} are needed`
      : '';
  const during: Tolerance = {
    ...now,
    crashes: Math.min(now.crashes, then.crashes),
    lostDisks: Math.min(now.lostDisks, then.lostDisks),
    crashesNow: Math.min(now.crashesNow, then.crashesNow),
  };
  const warnings = after.members
    .filter((member) => member.role !== 'learner')
    .flatMap((member) => {
      const mute = standing.whyMute(member);
      if (mute !== '') return [`replica ${member.replicaId} ${mute}`];
      const behind = standing.whyBehind(member);
      return behind === '' ? [] : [`replica ${member.replicaId} lags: ${behind}`];
    });
  return {
    what,
    configuration: after,
    during,
    after: then,
    refused: impossible || lost,
    forceable: impossible === '' && lost !== '',
    warnings,
  };
}
