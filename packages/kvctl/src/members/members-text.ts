/**
 * Formats the output of `kvctl member`: the member table, the fault tolerance of the cluster, and the plan of a
 * membership change (a dry run that lists its steps). A witness is a member that votes but stores no keys. No I/O.
 */
import type { MemberChange, MemberReport, MembersReport, PlanStep, Tolerance } from '@kvd/protocol';
import Table from 'cli-table3';

const INDENT = '   ';

export function membersText(report: MembersReport): string {
  const head = ['id', 'address', 'role', 'reachable', 'lag', 'note'];
  const table = new Table({ head, style: { head: [], border: [], compact: true } });
  for (const member of report.members) {
    const { id, address, reachable, lag, note } = member;
    table.push([String(id), address, roleText(member), reachable ? 'yes' : 'NO', lagText(lag), note]);
  }
  for (const { id, address, witness, lag } of report.waiting) {
    const note = `waiting to be added: kvctl member add ${id}`;
    table.push([String(id), address, witness ? 'waiting (witness)' : 'waiting', 'yes', lagText(lag), note]);
  }
  return [table.toString(), ...quorumSummaryText(report)].join('\n');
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

export function planText(report: MembersReport): string {
  const { steps, message } = report;
  const now = `now: ${toleranceText(report.tolerance)}`;
  const lines = steps.flatMap((step, index) => stepLines(step, index + 1));
  return [now, ...lines, ...(message === '' ? [] : [message])].join('\n');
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
      return `the leader preference is ${change.sites.join(',') || 'none'}`;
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

/**
 * A restored or recovered cluster numbers its log slots from above this value. So a replica whose lag (in slots) is
 * this large has no data yet, and its lag is shown as `all`.
 */
const ALL_SLOTS = 1_000_000_000;

export function lagText(lag: number | null): string {
  if (lag === null) return '?';
  return lag < ALL_SLOTS ? String(lag) : 'all';
}
