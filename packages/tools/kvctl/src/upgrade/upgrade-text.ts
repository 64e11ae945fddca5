/** Formats the output of `kvctl upgrade status`. No I/O. */
import Table from 'cli-table3';
import type { UpgradeStatus } from './upgrade-status.js';

const UNKNOWN = '?';

export function upgradeText(status: UpgradeStatus): string {
  const head = ['id', 'address', 'build', 'supports', 'holds upgrade'];
  const table = new Table({ head, style: { head: [], border: [], compact: true } });
  for (const { id, address, leader, version, ownLevel, holdsUpgrade } of status.members) {
    const hold = holdsUpgrade === null ? UNKNOWN : holdsUpgrade ? 'yes' : 'no';
    table.push([
      leader ? `${id} (leader)` : id,
      address,
      version ?? 'UNREACHABLE',
      ownLevel ?? UNKNOWN,
      hold,
    ]);
  }
  return [
    table.toString(),
    `cluster version: ${status.level}`,
    `upgrade: ${phaseText(status)}`,
    `rollback: ${rollbackText(status)}`,
    ...status.blockers.map((blocker) => `cannot be finalized yet: ${blocker}`),
  ].join('\n');
}

function phaseText({ phase, targetLevel, held }: UpgradeStatus): string {
  switch (phase) {
    case 'complete':
      return held ? 'none in progress; the next one will be held' : 'none in progress';
    case 'rolling':
      return held
        ? `in progress and held; the cluster version rises to ${targetLevel} only with kvctl upgrade finalize`
        : `in progress and not held; the cluster version rises to ${targetLevel} as soon as all members support it`;
    case 'held':
      return `held; run kvctl upgrade finalize to raise the cluster version to ${targetLevel}`;
    case 'finalizing':
      return held
        ? `being finalized; if the cluster version does not rise to ${targetLevel}, run kvctl upgrade finalize again`
        : `not held; the cluster version is about to rise to ${targetLevel}`;
  }
}

function rollbackText({ canRollBack, level, targetLevel }: UpgradeStatus): string {
  return canRollBack
    ? `possible, to a release that supports cluster version ${level}`
    : `not possible; a release that does not support cluster version ${targetLevel} needs an earlier backup`;
}
