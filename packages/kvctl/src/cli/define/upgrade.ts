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
    epilogue: 'Works with any valid token, and without a leader.',
    run: lazy(upgrade, 'upgradeStatus'),
  }),
  'upgrade finalize': command({
    summary: 'raise the cluster version after an upgrade with kvd --hold-upgrade',
    globalOptions: CONNECTION_OPTIONS,
    options: { 'dry-run': flag('only check that the upgrade can be finalized'), wait },
    epilogue:
      'All members must be running the new release. Afterward, they cannot return to the previous one. ' +
      'It is safe to run this command again.',
    run: lazy(upgrade, 'upgradeFinalize'),
  }),
};
