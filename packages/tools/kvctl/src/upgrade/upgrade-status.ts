/**
 * Determines how far an upgrade has progressed, from the status of the replicas (GET /v1/status). Replicas
 * serve that status to any token, with or without a leader. No I/O.
 */
import type { JsonFields } from '@kvd/store-protocol';
import { objectsIn } from '../http.js';
import { leaderOf, numberOf, type ReplicaReport, textOf } from '../replicas.js';

export type UpgradePhase =
  /** The cluster is at the highest version that any member supports. */
  | 'complete'
  /** Some members run an older release, or cannot be reached. */
  | 'rolling'
  /** All members are upgraded, and the cluster version stays until the upgrade is finalized. */
  | 'held'
  /** The cluster version is about to rise, because nothing holds the upgrade or it was finalized. */
  | 'finalizing';

/** As in all JSON output, a cluster version is called `level`. */
export interface MemberUpgrade {
  readonly id: number;
  readonly address: string;
  readonly leader: boolean;
  /** Whether the member responded to kvctl. */
  readonly reachable: boolean;
  /** The build that it runs. Null if it did not respond. */
  readonly version: string | null;
  /** The highest cluster version that it supports. Null if no replica knows. */
  readonly ownLevel: number | null;
  /** The cluster version that a release must support to open its data directory. Null if it does not report that. */
  readonly dataLevel: number | null;
  /** Whether it was started with --hold-upgrade. Null if no replica knows. */
  readonly holdsUpgrade: boolean | null;
}

export interface UpgradeStatus {
  readonly phase: UpgradePhase;
  /** The cluster version. */
  readonly level: number;
  /** The highest cluster version that any member supports. */
  readonly targetLevel: number;
  /** True if a member was started with --hold-upgrade, so that the cluster version does not rise automatically. */
  readonly held: boolean;
  /** True if the upgraded members can still return to a release that supports only `level`. */
  readonly canRollBack: boolean;
  /** What prevents finalizing the upgrade now. */
  readonly blockers: readonly string[];
  readonly members: readonly MemberUpgrade[];
}

/** Returns null if no replica knows the members. `reports` must belong to one cluster. */
export function upgradeStatusOf(reports: readonly ReplicaReport[]): UpgradeStatus | null {
  const leader = leaderOf(reports);
  const views = viewsIn(reports, leader);
  const [listed] = views;
  if (listed === undefined) return null;
  const members = listed.map((member) => memberUpgradeOf(member, reports, views, leader));
  const level = Math.max(...reports.map((report) => numberOf(report, 'level')));
  const targetLevel = Math.max(level, ...members.map(({ ownLevel }) => ownLevel ?? 0));
  const held = members.some(({ holdsUpgrade }) => holdsUpgrade === true);
  if (level === targetLevel)
    return { phase: 'complete', level, targetLevel, held, canRollBack: false, blockers: [], members };

  // A replica records the new version in its data directory as soon as it accepts the proposal to raise it.
  const canRollBack = members.every(({ dataLevel }) => (dataLevel ?? level) <= level);
  const blockers = members.flatMap(({ id, ownLevel }, index) => {
    if (ownLevel === null) return [`replica ${id} cannot be reached`];
    if (ownLevel < targetLevel) return [`replica ${id} runs an older release`];
    const isCutOff = leader !== 0 && listed[index]?.['connected'] === false;
    return isCutOff ? [`replica ${id} is not connected to the leader`] : [];
  });
  const isRolling = blockers.length > 0;
  const phase = isRolling ? 'rolling' : held && canRollBack ? 'held' : 'finalizing';
  if (leader === 0) blockers.push('no leader can be reached');
  return { phase, level, targetLevel, held, canRollBack, blockers, members };
}

/** The member list of each replica that has one: the leader's first, and then by how recent they are. */
function viewsIn(reports: readonly ReplicaReport[], leader: number): (readonly JsonFields[])[] {
  const rankOf = (report: ReplicaReport): number =>
    report.id === leader ? Number.MAX_SAFE_INTEGER : numberOf(report, 'configurationSlot');
  return reports
    .toSorted((a, b) => rankOf(b) - rankOf(a))
    .map(({ status }) => objectsIn(status['members']))
    .filter((members) => members.length > 0);
}

/** Prefers what the member says about itself. Otherwise uses what it has announced to a replica connected to it. */
function memberUpgradeOf(
  listed: JsonFields,
  reports: readonly ReplicaReport[],
  views: readonly (readonly JsonFields[])[],
  leader: number,
): MemberUpgrade {
  const id = Number(listed['id']);
  const common = { id, address: String(listed['address']), leader: id === leader };
  const own = reports.find((report) => report.id === id && report.reachable);
  if (own !== undefined) {
    const { dataLevel, holdsUpgrade } = own.status;
    return {
      ...common,
      reachable: true,
      version: textOf(own, 'version'),
      ownLevel: numberOf(own, 'ownLevel'),
      dataLevel: typeof dataLevel === 'number' ? dataLevel : null,
      holdsUpgrade: holdsUpgrade === true,
    };
  }
  const announced = views.flat().find((member) => member['id'] === id && member['connected'] === true);
  const { level, holdsUpgrade } = announced ?? {};
  return {
    ...common,
    reachable: false,
    version: null,
    ownLevel: typeof level === 'number' ? level : null,
    dataLevel: null,
    holdsUpgrade: typeof holdsUpgrade === 'boolean' ? holdsUpgrade : null,
  };
}
