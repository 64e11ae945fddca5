/**
 * Import and export. `kvctl load` imports entries from a file or from etcd, and `kvctl dump` prints entries in a format
 * that load reads.
 */
import {
  DEFAULT_KEEP_REVISIONS,
  bytesField,
  decodeText,
  LEASE_TTL_MS_MAX,
  leaseField,
} from '@kvd/store-protocol';
import { readFileSync, statSync } from 'node:fs';
import { AUTO, KEY_WRITE_OPTIONS, KEY_READ_OPTIONS } from '../cli/define/globals.js';
import { flag, lease, optionalText, number, oneOf } from '../cli/option-kinds.js';
import { type Args, command, toKebabCase, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { EXIT, type ExitCode, fsErrorReason, usage } from '../errors.js';
import { pluralWithoutCommas } from '../io/bytes.js';
import { checkInput } from '../io/input.js';
import { stopwatch, withProgress } from '../io/progress.js';
import { FORMATS } from '../load/formats.js';
import { anyStatus } from '../replicas.js';

/** Options that apply only to loading a file. ETCD_OPTIONS apply only to migrating from etcd with --from. */
const FILE_OPTIONS = ['format', 'under', 'lease', 'fromLine'] as const;
const ETCD_OPTIONS = ['fromUser', 'fromCa', 'fromCert', 'fromKey', 'prefix', 'delete'] as const;
const DAY_MS = 24 * 60 * 60 * 1_000;
const LINES_MAX = 2 ** 31 - 1;

/** The default timeout of each request to kvd during a migration from etcd. */
const MIGRATION_TIMEOUT_MS = 60_000;

const loadOptions = {
  file: optionalText('the file; - reads stdin'),
  format: oneOf(FORMATS, `read the file as ${FORMATS.join(', ')} [auto: by its extension, else JSON]`, AUTO),
  under: optionalText('store all keys under this prefix, followed by a slash'),
  lease: lease('attach this lease to keys that had a lease [such keys are skipped]'),
  'from-line': number('skip entries that begin before this line [1]', 1, LINES_MAX),
  'skip-erased': flag('skip keys that have ever been erased, which is the default'),
  'include-erased': flag('also store keys that have been erased, which can bring erased values back'),
  from: optionalText('migrate keys and leases from the etcd at this address, http://HOST:2379'),
  prefix: optionalText('with --from: only keys with this prefix [all]'),
  delete: flag('with --from: delete keys that etcd does not have'),
  'from-user': optionalText('etcd user name; the password is read from KVCTL_FROM_PASSWORD'),
  'from-ca': optionalText("CA file for verifying etcd's certificate"),
  'from-cert': optionalText('client certificate file for etcd'),
  'from-key': optionalText('private key file of that client certificate'),
};

export const LOAD_COMMANDS: CommandRows = {
  'load [file]': command({
    summary: 'import entries from a file or from etcd',
    globalOptions: KEY_WRITE_OPTIONS,
    options: loadOptions,
    epilogue:
      'docs/reference/FILE-FORMATS.md describes the formats. In the JSON output, "erased" counts the keys' +
      ' that were skipped because they have been erased.',
    run: async (context, args) => {
      const { file, from } = args;
      if ((file === undefined) === (from === undefined))
        throw usage('load takes a file (- is stdin), or the address of an etcd with --from');
      if (args.skipErased && args.includeErased)
        throw usage('--skip-erased and --include-erased cannot be combined');
      // Find an option of the other mode that was given. An omitted option is undefined, false, or 'auto' (--format).
      const unusedOption = (file === undefined ? FILE_OPTIONS : ETCD_OPTIONS).find(
        (name) => args[name] !== undefined && args[name] !== (name === 'format' ? 'auto' : false),
      );
      if (unusedOption !== undefined)
        throw usage(
          `--${toKebabCase(unusedOption)} can only be used with ${file === undefined ? 'a file' : '--from'}`,
        );
      return file === undefined ? migrateFromEtcd(context, args) : loadFile(context, file, args);
    },
  }),

  'dump [prefix]': command({
    summary: 'export entries as JSON lines for load',
    globalOptions: KEY_READ_OPTIONS,
    options: { prefix: optionalText('print keys with this prefix [all keys]') },
    run: async (context, { prefix }) => {
      const range = defined({ prefix: context.bytes(prefix), signal: context.stop });
      let leasedCount = 0;
      let isEmpty = true;
      await context.withClient(async (client) => {
        for await (const { keyBytes, value, lease, expiresMs } of client.scan(range)) {
          isEmpty = false;
          // A leased key is marked with a `lease` field. Otherwise `kvctl load` would import it as a permanent key.
          const line = {
            ...bytesField('key', keyBytes),
            ...bytesField('value', value),
            ...leaseField(lease),
            ...defined({ expiresMs }),
          };
          if (lease !== 0) leasedCount++;
          await context.out.json(line);
        }
      });
      // `kvctl dump out.json` treats out.json as a prefix. Say so, or the user would assume that a file was written.
      if (isEmpty && prefix) context.out.log(`kvctl: no key begins with '${prefix}'; a dump goes to stdout`);
      if (leasedCount > 0)
        context.out.log(
          `kvctl: keys with a lease: ${leasedCount}, marked with "lease"; kvctl load skips them, or attaches them to --lease`,
        );
    },
  }),
};

/**
 * A rough minimum of the bytes that one key takes in a file. Used to estimate the revisions that a load creates, one
 * per key.
 */
const BYTES_PER_KEY_MIN = 20;
/** For smaller files, the history check is not worth a request to the cluster. */
const HISTORY_CHECK_BYTES_MIN = 256 * 1024;

/**
 * Warns if loading a file of this size may push older revisions out of the cluster's history of changes. The
 * history is limited by size (`bytesMax`, of which `bytes` are used), and by a policy's `keepRevisions`. 0 means no limit. The
 * check is an estimate, which assumes that the history grows by twice the size of the file.
 */
async function warnIfHistoryEvicted(context: Context, fileBytes: number): Promise<void> {
  if (fileBytes < HISTORY_CHECK_BYTES_MIN) return;
  const { history = {} } = await anyStatus(context);
  const { bytes = 0, bytesMax = 0, keepRevisions = 0 } = history as Record<string, number>;
  const exceedsSize = bytesMax > 0 && bytes + 2 * fileBytes > bytesMax;
  // Under the default policy, revisions beyond this number are kept until they are old.
  const isCounted = keepRevisions > 0 && (bytesMax === 0 || keepRevisions !== DEFAULT_KEEP_REVISIONS);
  const mayEvict = exceedsSize || (isCounted && fileBytes / BYTES_PER_KEY_MIN > keepRevisions);
  const retention = exceedsSize
    ? `${bytesMax / 2 ** 20} MiB (kvd --history-mib)`
    : `${keepRevisions} revisions (kvctl compact)`;
  if (mayEvict)
    context.out.log(
      `kvctl: the history keeps ${retention}, so this load may evict older changes, which then cannot be undone`,
    );
}

async function loadFile(
  context: Context,
  file: string,
  { format, under, lease, fromLine, includeErased }: Args<typeof loadOptions>,
): Promise<void> {
  const { encoding, changeOptions, stop, out } = context;
  // In a script, an empty prefix usually comes from an unset variable.
  if (under === '') throw usage('--under needs a non-empty prefix');
  await checkInput(file);
  const elapsed = stopwatch();
  // The size of stdin is unknown. 0 turns off the warning and the progress bar.
  const fileBytes = file === '-' ? 0 : statSync(file).size;
  const { FileLoad } = await import('../load/file-load.js');
  const fileLoad = new FileLoad(
    file,
    defined({ format, under, lease, fromLine, includeErased, encoding, note: changeOptions, stop }),
  );
  let bytesRead = 0;
  try {
    await withProgress('loading', '', async (show) => {
      // What is wrong with the file is reported even if the cluster cannot be reached.
      await fileLoad.open((bytes) => show((bytesRead += bytes), fileBytes));
      await warnIfHistoryEvicted(context, fileBytes);
      await context.withClient((client) => fileLoad.run(client));
    });
  } finally {
    await fileLoad.close();
    for (const notice of fileLoad.notices()) out.log(`kvctl: ${notice}`);
  }
  const { loaded, skippedCount, erasedCount } = fileLoad;
  const [ms, elapsedText] = elapsed();
  await out.result(
    {
      loaded,
      ...(skippedCount > 0 && { leftOut: skippedCount }),
      ...(erasedCount > 0 && { erased: erasedCount }),
      ms,
    },
    `loaded ${loaded} entries in ${elapsedText}`,
  );
}

/** Migrates the keys and leases of an etcd cluster, then compares the two stores. */
async function migrateFromEtcd(
  context: Context,
  { from: url = '', fromUser: user = '', ...args }: Args<typeof loadOptions>,
): Promise<ExitCode> {
  const { out, changeOptions } = context;
  const { EtcdGateway } = await import('../load/etcd-gateway.js');
  const { EtcdMigration } = await import('../load/etcd-migration.js');
  const { ErasedKeys } = await import('../load/erased-keys.js');
  const tls = {
    ca: readPem('ca', args.fromCa),
    cert: readPem('cert', args.fromCert),
    key: readPem('key', args.fromKey),
  };
  // The password comes from the environment, because command lines are visible to every user of the machine.
  const password = process.env.KVCTL_FROM_PASSWORD ?? '';
  const etcd = new EtcdGateway({ url, user, password, tls }, context.stop);
  const elapsed = stopwatch();
  // Use a longer timeout than other commands do: the cluster may be busy, and a migration takes long anyway.
  const requestOptions = { ...changeOptions, timeoutMs: context.args.timeout ?? MIGRATION_TIMEOUT_MS };
  const options = { prefix: context.bytes(args.prefix), deletes: args.delete, requestOptions };
  // `keys` counts etcd's keys at `revision`, and `moved` counts those that this run wrote to kvd. `different` and
  // `extra` come from the final comparison: keys that are missing or differ in kvd, and keys that only kvd has.
  const { revision, keys, moved, leases, deleted, erased, tooLarge, different, extra, shortenedLeases } =
    await withProgress('migrating', 'keys', (onPage) =>
      context.withClient(async (client) => {
        const erasedKeys = new ErasedKeys(client, args.includeErased);
        try {
          return await new EtcdMigration(etcd, client, {
            ...options,
            onPage,
            erasedKeys,
          }).run();
        } finally {
          for (const notice of erasedKeys.notices()) out.log(`kvctl: ${notice}`);
        }
      }),
    ).finally(() => etcd.close());
  if (tooLarge.count > 0)
    out.log(`kvctl: skipped, because kvd accepts keys up to 4 KiB and values up to 1 MiB: ${tooLarge.text}`);
  for (const id of shortenedLeases)
    out.log(
      `kvctl: the TTL of lease ${id.toString(16)} is shortened to ${LEASE_TTL_MS_MAX / DAY_MS} days, the longest in kvd; its keys are deleted then, unless it is renewed`,
    );
  if (different.count > 0) out.log(`kvctl: different from etcd: ${different.text}; run this again`);
  if (extra.count > 0) out.log(`kvctl: only in kvd: ${extra.text}; --delete removes such keys`);
  const isEqual = different.count + tooLarge.count === 0;
  const [ms, elapsedText] = elapsed();
  const verdict =
    isEqual && erased === 0 ? `all ${keys} keys of etcd are in kvd` : `${keys} keys are in etcd`;
  await out.result(
    {
      revision,
      keys,
      moved,
      leases,
      ...(shortenedLeases.size > 0 && { shortenedLeases: shortenedLeases.size }),
      deleted,
      ...(erased > 0 && { erased }),
      tooLarge: tooLarge.count,
      different: different.count,
      onlyHere: extra.count,
      ms,
    },
    `migrated ${pluralWithoutCommas(moved, 'key')} and ${pluralWithoutCommas(leases, 'lease')} in ${elapsedText}; ${verdict} as of revision ${revision}`,
  );
  return isEqual ? EXIT.done : EXIT.negative;
}

function readPem(name: string, file: string | undefined): string | undefined {
  try {
    return file === undefined ? undefined : decodeText(readFileSync(file));
  } catch (error) {
    throw usage(`--from-${name}: ${file}: ${fsErrorReason(error)}`);
  }
}
