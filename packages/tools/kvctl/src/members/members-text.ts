/**
 * Formats the output of `kvctl member`: the member table, the fault tolerance of the cluster, and the plan of a
 * membership change (a dry run that lists its steps). A witness is a member that votes but stores no keys. No I/O.
 */
import { lagText } from '@kvd/protocol';
import type { MemberChange, MemberReport, MembersReport, PlanStep, Tolerance } from '@kvd/store-protocol';
import { tableOf } from '../io/fitted-table.js';
import {
  durationText,
  layoutLines,
  layoutWarningLines,
  leaderPlacementLines,
  leaderPlacementOf,
  pinnedLeaderText,
  predictionLines,
  preferenceText,
} from './sites-text.js';

const INDENT = '   ';

export function membersText(report: MembersReport): string {
  const { layout } = report;
  const ifSites = (...cells: string[]): string[] => (layout === undefined ? [] : cells);
  const head = ['id', 'address', 'role', ...ifSites('site', 'to leader'), 'reachable', 'lag', 'note'];
  const table = tableOf(head, []);
  for (const member of report.members) {
    const { id, address, leader, site = '', roundTripMs, reachable, lag, note } = member;
    const siteCells = ifSites(site, leader ? '' : durationText(roundTripMs));
    table.push([
      String(id),
      address,
      roleText(member),
      ...siteCells,
      reachable ? 'yes' : 'NO',
      lagText(lag),
      note,
    ]);
  }
  for (const { id, address, witness, lag } of report.waiting) {
    const note = `waiting to be added: kvctl member add ${id}`;
    const role = witness ? 'waiting (witness)' : 'waiting';
    table.push([String(id), address, role, ...ifSites('', ''), 'yes', lagText(lag), note]);
  }
  return [
    table.toString(),
    ...quorumSummaryText(report),
    ...layoutLines(layout),
    ...leaderPlacementLines(leaderPlacementOf(report)),
    ...layoutWarningLines(layout),
  ].join('\n');
}

/**
 * Describes the quorum and the fault tolerance of the cluster. The latest configuration, stored in log slot `slot`,
 * first takes effect (`inForce`), and then becomes known to a quorum (`done`).
 */
export function quorumSummaryText({ tolerance, slot, inForce, done, readmit }: MembersReport): string[] {
  const state = done
    ? ''
    : `; the configuration of slot ${slot} is ${inForce ? 'not done' : 'not in effect'} yet`;
  const manual = readmit === 'manual' ? ['replicas that lose their disk wait for kvctl member readmit'] : [];
  return [`${quorumText(tolerance)}${state}`, toleranceText(tolerance), ...manual];
}

export function quorumText({ voters, acceptQuorum, prepareQuorum }: Tolerance): string {
  const members = voters === 1 ? '1 voting member' : `${voters} voting members`;
  return `${members}: ${acceptQuorum} to accept, ${prepareQuorum} to elect`;
}

/**
 * Says how many crashes and lost disks the cluster tolerates, and how many crashes it tolerates right now if that
 * differs.
 */
export function toleranceText({ crashes, lostDisks, crashesNow }: Tolerance): string {
  const disks = lostDisks === 1 ? '1 disk' : `${atLeast0(lostDisks)} disks`;
  const all = `tolerates the crash of ${atLeast0(crashes)}, the loss of ${disks}`;
  if (crashesNow < 0) return `${all}; now: NO QUORUM can be reached`;
  return crashesNow === crashes ? all : `${all}; now: the crash of ${crashesNow}`;
}

/** Negative counts mean that a quorum is missing. The text says so elsewhere. */
function atLeast0(count: number): number {
  return Math.max(0, count);
}

/**
 * False for a step that is impossible even with --force; the fault tolerance in its `after` is then meaningless.
 * `refused` is the reason why the leader would reject the step, or empty.
 */
export function isFeasible({ refused, forceable }: PlanStep): boolean {
  return refused === '' || forceable;
}

/** The output of `kvctl member plan` without a change. */
export function presentPlanText(report: MembersReport): string {
  return [membersText(report), ...predictionLines(report.layout, 'now')].join('\n');
}

export function planText(report: MembersReport): string {
  const { steps, message } = report;
  const now = `now: ${toleranceText(report.tolerance)}`;
  const lines = steps.flatMap((step, index) => stepLines(step, index + 1));
  return [now, ...lines, ...(message === '' ? [] : [message]), ...plannedLayoutLines(report)].join('\n');
}

/** The sites and latencies before and after a change. Only the layout that would result gets warnings. */
function plannedLayoutLines({ layout, steps }: MembersReport): string[] {
  const present = [...layoutLines(layout), ...predictionLines(layout, 'now')];
  const lastStep = steps.at(-1);
  if (lastStep === undefined || !steps.every(isFeasible)) return [...present, ...layoutWarningLines(layout)];
  return [
    ...present,
    ...layoutLines(lastStep.layout, 'after the change'),
    ...predictionLines(lastStep.layout, 'after the change'),
    ...layoutWarningLines(lastStep.layout),
  ];
}

function stepLines(step: PlanStep, number: number): string[] {
  const force = step.forceable ? ' (--force overrides this)' : '';
  const during = toleranceText(step.during);
  const after = toleranceText(step.after);
  return [
    `${number}. ${step.what}`,
    ...(during === after || !isFeasible(step) ? [] : [`${INDENT}meanwhile: ${during}`]),
    ...(isFeasible(step) ? [`${INDENT}after: ${after} (${quorumText(step.after)})`] : []),
    ...step.warnings.map((warning) => `${INDENT}note: ${warning}`),
    ...(step.refused === '' ? [] : [`${INDENT}REFUSED: ${step.refused}${force}`]),
  ];
}

/** Describes the cluster after a completed change: its fault tolerance, its leader's site, and any risks. */
export function aftermathLines(change: MemberChange, report: MembersReport): string[] {
  return [
    toleranceText(report.tolerance),
    ...displacedLeaderLines(change, report),
    ...layoutWarningLines(report.layout),
  ];
}

/** Says what happens next if a change of the leader, or of the preference, leaves the leader outside the best site. */
function displacedLeaderLines(change: MemberChange, report: MembersReport): string[] {
  const placement = leaderPlacementOf(report);
  const [preferred] = placement.preferredSites;
  if (preferred === undefined || preferred === placement.leaderSite) return [];
  if (change.type === 'move-leader') return [pinnedLeaderText(placement)];
  if (change.type !== 'prefer-leader') return [];
  return [`leadership moves to ${preferred} once a voter there has been healthy for the hold-down time`];
}

/** Describes a completed change. */
export function doneText(change: MemberChange, report: MembersReport): string {
  const id = 'replicaId' in change ? change.replicaId : 0;
  const role = report.members.find((member) => member.id === id)?.role ?? 'learner';
  switch (change.type) {
    case 'add':
      return change.replaces === 0
        ? `replica ${id} is a ${role}`
        : `replica ${id} is a ${role}, and replica ${change.replaces} is no longer a member`;
    case 'remove':
      return `replica ${id} is no longer a member`;
    case 'promote':
    case 'demote':
      return `replica ${id} is a ${role}`;
    case 'readmit':
      return `replica ${id} is a ${role} again`;
    case 'accept-quorum':
      return quorumText(report.tolerance);
    case 'move-leader':
      return `replica ${report.leader} is the leader`;
    case 'prefer-leader':
      return `the leader preference is ${preferenceText(change.sites)}`;
    case 'finalize-upgrade':
      return `the cluster is at version ${report.level ?? 0}`;
  }
}

/** For example `learner, to be voter, for 3`: a learner that will be promoted and then replace replica 3. */
function roleText({ role, leader, promoteTo, replaces }: MemberReport): string {
  if (leader) return 'leader';
  const instead = replaces === 0 ? '' : `, for ${replaces}`;
  return promoteTo === null ? role : `${role}, to be ${promoteTo}${instead}`;
}
