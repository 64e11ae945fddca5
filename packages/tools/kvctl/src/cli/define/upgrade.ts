/** Defines the `kvctl upgrade` commands. The handlers are in commands/upgrade.ts, which is imported when one runs. */
import { command, type CommandRows, lazy } from '../command-table.js';
import { flag } from '../option-kinds.js';
import { CONNECTION_OPTIONS } from './globals.js';
import { wait } from './member.js';

const upgrade = () => import('../../commands/upgrade.js');

export const UPGRADE_COMMANDS: CommandRows = {
  'upgrade status': command({
    summary: 'show the progress of an upgrade, and whether it can be rolled back',
    globalOptions: CONNECTION_OPTIONS,
    epilogue: [
      'Works with any valid token, and without a leader.',
      [
        'Phases:',
        '  rolling     some members run an older release or cannot be reached',
        '  held        all are upgraded, and the upgrade waits to be finalized',
        '  finalizing  the cluster version is about to rise',
        '  complete    no upgrade is in progress',
      ].join('\n'),
      [
        'Fields of -o json, in which an unknown value is null:',
        '  phase        one of the phases above',
        '  level        the cluster version',
        '  targetLevel  the highest cluster version that any member supports',
        '  held         whether a running member holds the upgrade',
        '  canRollBack  whether the upgraded members can still return to a release that',
        '               supports only the current cluster version',
        '  blockers     why the upgrade cannot be finalized now',
        '  members      for each: id, address, leader, reachable, holdsUpgrade, its',
        '               build (version), the highest cluster version that it supports',
        '               (ownLevel), and the one that its data requires (dataLevel)',
      ].join('\n'),
    ].join('\n\n'),
    run: lazy(upgrade, 'upgradeStatus'),
  }),
  'upgrade finalize': command({
    summary: 'raise the cluster version after an upgrade with kvd --hold-upgrade',
    globalOptions: CONNECTION_OPTIONS,
    options: { 'dry-run': flag('only check that the upgrade can be finalized'), wait },
    epilogue: [
      'Returns when the new version is in force. Afterward, the members cannot return to the previous ' +
        'release. If a member is down or runs an older release, the command names it, changes nothing, and ' +
        'exits with 4. It is safe to run this command again.',
      'A held cluster stays at the version that it has, unless that is below 13. A restored or recovered ' +
        'cluster starts at the version of its data, and the same holds for it. A new cluster always ' +
        'starts at the highest version that its members support. A replica that joins or replaces a failed ' +
        "disk adopts the cluster's version and format, so it can be rolled back like the others.",
    ].join('\n\n'),
    run: lazy(upgrade, 'upgradeFinalize'),
  }),
};
