/**
 * Import and export. `kvctl load` imports entries from a file or from etcd, and `kvctl dump` prints entries in a format
 * that load reads.
 */
import { bytesField, leaseField } from '@kvd/protocol';
import { readFileSync, statSync } from 'node:fs';
import { AUTO, CHANGES_KEYS, READS_KEYS } from '../cli/define/globals.js';
import { flag, lease, maybe, number, oneOf } from '../cli/option-kinds.js';
import { type Args, command, dashed, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { EXIT, type ExitCode, reasonOf, usage } from '../errors.js';
import { counted } from '../io/bytes.js';
import { checkInput } from '../io/input.js';
import { stopwatch, withProgress } from '../io/progress.js';
import { FORMATS } from '../load/formats.js';
import { anyStatus } from '../replicas.js';

/** The options for loading a file, and those for --from. */
const OF_FILE = ['format', 'under', 'lease', 'fromLine'] as const;
const OF_FROM = ['fromUser', 'fromCa', 'fromCert', 'fromKey', 'prefix', 'delete'] as const;
const LINES_MAX = 2 ** 31 - 1;

const MIGRATION_TIMEOUT_MS = 60_000;

const has = {
  file: maybe('the file; - reads stdin'),
  format: oneOf(
    FORMATS,
    `read the file as ${FORMATS.join(', ')} [auto: by its extension, else by its content]`,
    AUTO,
  ),
  under: maybe('store all keys under this prefix, followed by a slash'),
  lease: lease('attach this lease to keys that had a lease [such keys are skipped]'),
  'from-line': number('skip entries that begin before this line [1]', 1, LINES_MAX),
  from: maybe('migrate keys and leases from the etcd at this address, http://HOST:2379'),
  prefix: maybe('with --from: only keys with this prefix [all]'),
  delete: flag('with --from: delete keys that etcd does not have'),
  'from-user': maybe('etcd user name; the password is read from KVCTL_FROM_PASSWORD'),
  'from-ca': maybe("CA file for verifying etcd's certificate"),
  'from-cert': maybe('client certificate file for etcd'),
  'from-key': maybe('private key file of that client certificate'),
};

export const LOAD: CommandRows = {
  'load [file]': command({
    about: 'import entries from a file or from etcd',
    uses: CHANGES_KEYS,
    has,
    run: async (context, args) => {
      const { file, from } = args;
      if ((file === undefined) === (from === undefined))
        throw usage('load takes a file (- is stdin), or the address of an etcd with --from');
      const unusedOption = (file === undefined ? OF_FILE : OF_FROM).find(
        (name) => args[name] !== undefined && args[name] !== (name === 'format' ? 'auto' : false),
      );
      if (unusedOption !== undefined)
        throw usage(
          `--${dashed(unusedOption)} can only be used with ${file === undefined ? 'a file' : '--from'}`,
        );
      return file === undefined ? loadFrom(context, args) : load(context, file, args);
    },
  }),

  'dump [prefix]': command({
    about: 'export entries as JSON lines for load',
    uses: READS_KEYS,
    has: { prefix: maybe('print keys with this prefix [all keys]') },
    run: async (context, { prefix }) => {
      const range = defined({ prefix: context.bytes(prefix), signal: context.stop });
      let leased = 0;
      let isEmpty = true;
      await context.withClient(async (client) => {
        for await (const { keyBytes, value, lease } of client.scan(range)) {
          isEmpty = false;
          // The `lease` field keeps load from making the key permanent.
          const line = {
            ...bytesField('key', keyBytes),
            ...bytesField('value', value),
            ...leaseField(lease),
          };
          if (lease !== 0) leased++;
          await context.out.write(`${JSON.stringify(line)}\n`);
        }
      });
      // A user who passes a file name here would otherwise assume that the file was written.
      if (isEmpty && prefix) context.out.note(`kvctl: no key begins with '${prefix}'; a dump goes to stdout`);
      if (leased > 0)
        context.out.note(
          `kvctl: keys with a lease: ${leased}, marked with "lease"; kvctl load skips them, or attaches them to --lease`,
        );
    },
  }),
};

/** Each loaded key creates a revision. One key takes roughly at least this many bytes of a file. */
const KEY_BYTES_MIN = 20;
/** For smaller files, the history check is not worth a request to the cluster. */
const LARGE_BYTES = 256 * 1024;

/** Warns in advance if loading a file of this size may evict older changes from the history. */
async function warnOfHistory(context: Context, length: number): Promise<void> {
  if (length < LARGE_BYTES) return;
  const { history = {} } = await anyStatus(context);
  const { bytes = 0, bytesMax = 0, keepRevisions = 0 } = history as Record<string, number>;
  const isTooMuch =
    bytesMax > 0
      ? bytes + 2 * length > bytesMax
      : keepRevisions > 0 && length / KEY_BYTES_MIN > keepRevisions;
  const kept =
    bytesMax > 0
      ? `${bytesMax / 2 ** 20} MiB (kvd --history-mib)`
      : `${keepRevisions} revisions (kvctl compact)`;
  if (isTooMuch)
    context.out.note(
      `kvctl: the history keeps ${kept}, so this load may evict older changes, which then cannot be undone`,
    );
}

async function load(
  context: Context,
  file: string,
  { format, under, lease, fromLine }: Args<typeof has>,
): Promise<void> {
  const { encoding, note, stop, out } = context;
  // In a script, an empty name usually comes from an unset variable.
  if (under === '') throw usage('--under needs a non-empty prefix');
  await checkInput(file);
  const took = stopwatch();
  const length = file === '-' ? 0 : statSync(file).size;
  await warnOfHistory(context, length);
  const { FileLoad } = await import('../load/file-load.js');
  const loading = new FileLoad(file, defined({ format, under, lease, fromLine, encoding, note, stop }));
  let read = 0;
  try {
    await withProgress('loading', '', (show) =>
      context.withClient((client) => loading.run(client, (bytes) => show((read += bytes), length))),
    );
  } finally {
    for (const remark of loading.remarks()) out.note(`kvctl: ${remark}`);
  }
  const { loaded, leftOut } = loading;
  const [ms, time] = took();
  await out.result({ loaded, ...(leftOut > 0 && { leftOut }), ms }, `loaded ${loaded} entries in ${time}`);
}

/** Migrates the keys and leases of an etcd cluster, then compares the two stores. */
async function loadFrom(
  context: Context,
  { from: url = '', fromUser: user = '', ...args }: Args<typeof has>,
): Promise<ExitCode> {
  const { out, note } = context;
  const { EtcdGateway } = await import('../load/etcd-gateway.js');
  const { EtcdMigration } = await import('../load/etcd-migration.js');
  const tls = {
    ca: readPem('ca', args.fromCa),
    cert: readPem('cert', args.fromCert),
    key: readPem('key', args.fromKey),
  };
  // Not an option, because command lines are visible to every user of the machine.
  const password = process.env.KVCTL_FROM_PASSWORD ?? '';
  const etcd = new EtcdGateway({ url, user, password, tls }, context.stop);
  const took = stopwatch();
  // A busy cluster may need more time, and moving many keys takes long anyway.
  const asking = { ...note, timeoutMs: context.args.timeout ?? MIGRATION_TIMEOUT_MS };
  const options = { prefix: context.bytes(args.prefix), deletes: args.delete, asking };
  const { revision, keys, moved, leases, deleted, tooLarge, different, extra } = await withProgress(
    'migrating',
    'keys',
    (onPage) => context.withClient((client) => new EtcdMigration(etcd, client, { ...options, onPage }).run()),
  ).finally(() => etcd.close());
  if (tooLarge.count > 0)
    out.note(`kvctl: skipped, because kvd accepts keys up to 4 KiB and values up to 1 MiB: ${tooLarge.text}`);
  if (different.count > 0) out.note(`kvctl: different from etcd: ${different.text}; run this again`);
  if (extra.count > 0) out.note(`kvctl: only in kvd: ${extra.text}; --delete removes such keys`);
  const isEqual = different.count + tooLarge.count === 0;
  const [ms, time] = took();
  const verdict = isEqual ? `all ${keys} keys of etcd are in kvd` : `${keys} keys are in etcd`;
  await out.result(
    {
      revision,
      keys,
      moved,
      leases,
      deleted,
      tooLarge: tooLarge.count,
      different: different.count,
      onlyHere: extra.count,
      ms,
    },
    `migrated ${counted(moved, 'key')} and ${counted(leases, 'lease')} in ${time}; ${verdict} as of revision ${revision}`,
  );
  return isEqual ? EXIT.done : EXIT.negative;
}

function readPem(name: string, file: string | undefined): string | undefined {
  try {
    return file === undefined ? undefined : readFileSync(file, 'utf8');
  } catch (error) {
    throw usage(`--from-${name}: ${file}: ${reasonOf(error)}`);
  }
}
