/**
 * The table of all kvctl commands, in the order in which --help lists them.
 *
 * To add a command:
 * 1. Add its row to a table in ../commands, or add a new table here. Import slow-loading modules only when the command
 *   runs.
 * 2. Describe it in docs/KVCTL.md.
 * 3. Add rows for its options to test/options.test.ts, which fails without them.
 */
import { ARCHIVE } from '../commands/archive.js';
import { ACCESS } from '../commands/auth.js';
import { CERT } from '../commands/cert.js';
import { CHAOS } from '../commands/chaos.js';
import { CLUSTER } from '../commands/cluster.js';
import { HISTORY } from '../commands/history.js';
import { KEY_COMMANDS } from '../commands/kv.js';
import { LOAD } from '../commands/load.js';
import { LEASES } from '../commands/lease.js';
import { LOCKS } from '../commands/lock.js';
import { RECOVERY } from '../commands/recover.js';
import { SCRIPTS } from '../commands/run.js';
import { SNAPSHOT } from '../commands/snapshot.js';
import { JOURNAL } from '../commands/journal.js';
import { WATCH } from '../commands/watch.js';
import { readVersion } from '../paths.js';
import { COMPLETION, ownShell, SHELL_NAMES } from './completion-scripts.js';
import { CONNECTS } from './define/globals.js';
import { MEMBER } from './define/member.js';
import { QUEUE } from './define/queue.js';
import { TRIALS } from './define/test-commands.js';
import { oneOf } from './option-kinds.js';
import { type AnyCommandRow, command, commandName, type CommandRows } from './command-table.js';

export const COMMANDS: CommandRows = {
  ...KEY_COMMANDS,
  ...WATCH,
  ...LEASES,
  ...LOCKS,
  ...HISTORY,
  ...JOURNAL,
  ...QUEUE,
  ...SCRIPTS,
  ...LOAD,
  status: command({
    about: 'show the status of every replica',
    uses: CONNECTS,
    more: 'Exits with 3 when no leader can be reached.',
    run: async (context) => (await import('../commands/status.js')).status(context),
  }),
  ...MEMBER,
  ...SNAPSHOT,
  ...ARCHIVE,
  ...CERT,
  ...ACCESS,
  ...CHAOS,
  ...CLUSTER,
  ...TRIALS,
  ...RECOVERY,
  version: command({
    about: 'show the version',
    uses: [],
    more: 'kvctl status shows the versions of the replicas.',
    run: async ({ out }) => {
      const version = readVersion();
      await out.result({ version }, version);
    },
  }),
  'completion [shell]': command({
    about: 'print a completion script for the shell',
    uses: [],
    has: {
      shell: oneOf<(typeof SHELL_NAMES)[number] | ''>(
        SHELL_NAMES,
        `one of ${SHELL_NAMES.join(', ')} [$SHELL]`,
        {},
      ),
    },
    more: 'A comment at the top of the script explains how to install it.',
    run: async ({ out }, { shell }) => {
      await out.write(COMPLETION[shell || ownShell()]);
    },
  }),
};

/** Help text for each command group (commands with the same first word). */
export const GROUPS: Readonly<Record<string, string>> = {
  lease: 'grant, renew, show and revoke leases',
  journal: 'append to ordered logs, and read and trim them',
  queue: 'add, process and inspect jobs',
  member: 'list members and change the membership',
  snapshot: 'save, check and restore backups',
  archive: 'archive a cluster for point-in-time recovery',
  cert: 'create, renew and show TLS certificates',
  auth: 'enable and disable authentication',
  token: 'create, list and revoke tokens',
  chaos: 'inject faults into running replicas',
  cluster: 'run a cluster on this machine',
  drill: 'inject faults into a test cluster and check it',
  recover: 'rebuild a cluster that lost its majority',
};

/** Commands by name. A default command is also listed under its group: `kvctl chaos` is `kvctl chaos show`. */
const ROWS: ReadonlyMap<string, readonly [words: string, row: AnyCommandRow]> = new Map(
  Object.entries(COMMANDS).flatMap(([words, row]) =>
    [commandName(words), ...(row.isDefault ? [words.split(' ', 1)[0] ?? ''] : [])].map((name) => [
      name,
      [words, row],
    ]),
  ),
);

/** The names of all commands, of one or two words. */
export const COMMAND_NAMES: readonly string[] = [...ROWS.keys()];

/** Returns the usage string and the table row of a command. */
export const commandNamed = (name: string): readonly [words: string, row: AnyCommandRow] | undefined =>
  ROWS.get(name);
