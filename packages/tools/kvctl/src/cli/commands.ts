/**
 * The table of all kvctl commands, in the order in which --help lists them.
 *
 * To add a command:
 * 1. Add its row to a table in ../commands, or add a new table here. Import slow-loading modules only when the command
 *   runs.
 * 2. Run `npm run docs:reference`, which adds it to docs/reference/COMMANDS.md.
 * 3. Add rows for its options to test/options.nightly.test.ts, which fails without them.
 */
import { ARCHIVE_COMMANDS } from '../commands/archive.js';
import { AUTH_COMMANDS } from '../commands/auth.js';
import { CERT_COMMANDS } from '../commands/cert.js';
import { CHAOS_COMMANDS } from '../commands/chaos.js';
import { CLUSTER_COMMANDS } from '../commands/cluster.js';
import { ERASE_COMMANDS, JOURNAL_ERASE_COMMANDS, QUEUE_ERASE_COMMANDS } from '../commands/erase.js';
import { HISTORY_COMMANDS } from '../commands/history.js';
import { INSPECT_COMMANDS } from '../commands/inspect.js';
import { KEY_COMMANDS } from '../commands/kv.js';
import { LOAD_COMMANDS } from '../commands/load.js';
import { LEASE_COMMANDS } from '../commands/lease.js';
import { LOCK_COMMANDS } from '../commands/lock.js';
import { LOG_CLIENT_COMMANDS } from '../commands/log-client.js';
import { RECOVER_COMMANDS } from '../commands/recover.js';
import { SCRIPT_COMMANDS } from '../commands/run.js';
import { SNAPSHOT_COMMANDS } from '../commands/snapshot.js';
import { JOURNAL_COMMANDS } from '../commands/journal.js';
import { WATCH_COMMANDS } from '../commands/watch.js';
import { readVersion } from '../paths.js';
import { COMPLETION, userShell, SHELL_NAMES } from './completion-scripts.js';
import { CONNECTION_OPTIONS } from './define/globals.js';
import { MEMBER_COMMANDS } from './define/member.js';
import { QUEUE_COMMANDS } from './define/queue.js';
import { TEST_COMMANDS } from './define/test-commands.js';
import { UPGRADE_COMMANDS } from './define/upgrade.js';
import { oneOf } from './option-kinds.js';
import { type AnyCommandRow, command, commandName, type CommandRows } from './command-table.js';

/** Each key is a usage string, such as `put <key> <value>`. Each value, a row, has the help, options and handler. */
export const COMMANDS: CommandRows = {
  ...KEY_COMMANDS,
  ...WATCH_COMMANDS,
  ...LEASE_COMMANDS,
  ...LOCK_COMMANDS,
  ...HISTORY_COMMANDS,
  ...LOG_CLIENT_COMMANDS,
  ...ERASE_COMMANDS,
  ...JOURNAL_COMMANDS,
  ...JOURNAL_ERASE_COMMANDS,
  ...QUEUE_COMMANDS,
  ...QUEUE_ERASE_COMMANDS,
  ...SCRIPT_COMMANDS,
  ...LOAD_COMMANDS,
  status: command({
    summary: 'show the status of every replica',
    globalOptions: CONNECTION_OPTIONS,
    epilogue:
      'Exits with 3 when no leader can be reached. For a kvd/log cluster, it also shows the index of each replica, and the newest version of its machine.',
    run: async (context) => (await import('../commands/status.js')).status(context),
  }),
  ...MEMBER_COMMANDS,
  ...UPGRADE_COMMANDS,
  ...SNAPSHOT_COMMANDS,
  ...ARCHIVE_COMMANDS,
  ...CERT_COMMANDS,
  ...AUTH_COMMANDS,
  ...CHAOS_COMMANDS,
  ...CLUSTER_COMMANDS,
  ...TEST_COMMANDS,
  ...INSPECT_COMMANDS,
  ...RECOVER_COMMANDS,
  version: command({
    summary: 'show the version',
    globalOptions: [],
    epilogue: 'kvctl status shows the versions of the replicas.',
    run: async ({ out }) => {
      const version = readVersion();
      await out.result({ version }, version);
    },
  }),
  'completion [shell]': command({
    summary: 'print a completion script for the shell',
    globalOptions: [],
    options: {
      shell: oneOf<(typeof SHELL_NAMES)[number] | ''>(
        SHELL_NAMES,
        `one of ${SHELL_NAMES.join(', ')} [$SHELL]`,
        {},
      ),
    },
    epilogue: 'A comment at the top of the script explains how to install it.',
    run: async ({ out }, { shell }) => {
      await out.write(COMPLETION[shell || userShell()]);
    },
  }),
};

/** Help text for each command group (commands with the same first word). */
export const GROUPS: Readonly<Record<string, string>> = {
  lease: 'grant, renew, show and revoke leases',
  journal: 'append to ordered logs, and read and trim them',
  queue: 'add, process and inspect jobs',
  member: 'list members and change the membership',
  upgrade: 'show and finalize a rolling upgrade',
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

/**
 * The commands and groups that a parser needs for the command with these words. `log` is both a command of the store and the
 * first word of those of kvd/log, and yargs can have only one of them.
 */
export function tablesFor(words: readonly string[]): [CommandRows, typeof GROUPS] {
  const isLogClient = words[0] === 'log' && words.length > 1;
  const rows = Object.entries(COMMANDS).filter(
    ([usage]) => !usage.startsWith('log ') || usage in LOG_CLIENT_COMMANDS === isLogClient,
  );
  return [Object.fromEntries(rows), isLogClient ? { ...GROUPS, log: 'call a kvd/log cluster' } : GROUPS];
}

/**
 * Usage string (`words`) and row by command name. A default command is also listed under its group's name, because
 * `kvctl chaos` runs `kvctl chaos show`.
 */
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
