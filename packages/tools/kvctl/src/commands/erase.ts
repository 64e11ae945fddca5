/**
 * `kvctl erase`, `queue erase` and `journal erase` delete data together with all its past values. `kvctl erasures`
 * lists the erasures, and shows which replicas have purged them from their files. See docs/guide/PERSONAL-DATA.md.
 */
import { type EraseOptions, type EraseResult, type KvdClient, KvdError } from '@kvd/client';
import {
  type Erasure,
  erasureStatusJson,
  type ErasureTarget,
  erasureTargetJson,
  FORGET_ERASURES_MAX,
  pendingMembers,
  pendingMembersText,
  type PurgeProgress,
  TIMEOUT_MS_MAX,
  timeJson,
} from '@kvd/store-protocol';
import { readSavedErasures, saveErasures } from '../backup/erasures-file.js';
import { type Args, command, type CommandRows } from '../cli/command-table.js';
import { CONNECTION_OPTIONS, KEY_WRITE_OPTIONS, WRITE_OPTIONS } from '../cli/define/globals.js';
import {
  flag,
  NUMBER_MAX,
  optionalText,
  parsedOr,
  parseInteger,
  read,
  secondsAsMs,
  single,
  text,
  timeOption,
} from '../cli/option-kinds.js';
import { type Context, defined } from '../context.js';
import { EXIT, type ExitCode, refused, usage } from '../errors.js';
import { plural, printable } from '../io/bytes.js';
import { requestCluster } from '../replicas.js';

const ERASE_OPTIONS = {
  'dry-run': flag('only count the keys that would be deleted'),
  wait: read('wait up to this many seconds until every replica has purged its files', (input, option) =>
    secondsAsMs(option, input, 1, TIMEOUT_MS_MAX),
  ),
};
const EPILOGUE =
  'This cannot be undone. Names and the reason stay on record. Exits with 1 when --wait ends before the purge does.';

export const ERASE_COMMANDS: CommandRows = {
  'erase [key]': command({
    summary: 'delete keys with all their past values',
    globalOptions: KEY_WRITE_OPTIONS,
    options: {
      key: optionalText('the key'),
      prefix: single(optionalText('erase all keys with this prefix')),
      ...ERASE_OPTIONS,
    },
    epilogue: EPILOGUE,
    run: async (context, { key, prefix, ...args }) => {
      if ((key === undefined) === (prefix === undefined)) throw usage('erase needs either KEY or --prefix P');
      // In a script, an empty prefix usually comes from an unset variable.
      if (prefix === '') throw usage('--prefix needs at least one byte');
      const target: ErasureTarget =
        key === undefined
          ? { type: 'prefix', prefix: context.bytes(prefix) }
          : { type: 'key', key: context.key(key) };
      return runErase(context, target, args);
    },
  }),

  erasures: command({
    summary: 'list erasures, and who has purged them',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      save: single(optionalText('add the erasures to this file, which --erasures takes in a restore')),
      'forget-before': timeOption(
        "with --save: then remove the cluster's records of erasures before this time",
      ),
    },
    epilogue: [
      '--save adds to the file atomically. If the cluster is down, or the token may not see all erasures, ' +
        'it fails and leaves the file as it was. --forget-before needs an admin token. It keeps the records ' +
        'that the history still needs. It also keeps all records from the last purged erasure on. Once their ' +
        'records are removed, erased entries at the start of a journal count as trimmed.',
      [
        'Why a purge can be outstanding:',
        '  a replica is down      Start it. If it will not return, remove it and',
        '                         destroy its disk.',
        '  a replica is behind    The others keep their log while it catches up. They',
        '                         stop waiting when it has been unreachable for ten',
        '                         seconds, or has made no progress for a minute.',
        '  an archiver is behind  The replicas wait for it for up to ten minutes.',
        '  a data voter is down   In a cluster with a witness, start or replace that',
        '                         voter. The others must keep their log until then, or',
        '                         acknowledged writes could be lost.',
        '  a rewrite has failed   Fix the reported cause, such as a full disk. The',
        '                         replica then tries again.',
      ].join('\n'),
    ].join('\n\n'),
    run: async (context, { save: file, forgetBefore }) => {
      if (file === '' || file === '-') throw usage('--save needs the name of a file');
      if (file === undefined && forgetBefore !== undefined) throw usage('--forget-before needs --save FILE');
      if (file !== undefined) await readSavedErasures(file);
      return context.withClient((client) =>
        file === undefined
          ? printErasures(context, client)
          : saveAndForget(context, client, file, forgetBefore),
      );
    },
  }),
};

export const QUEUE_ERASE_COMMANDS: CommandRows = {
  'queue erase <name> <id>': command({
    summary: "erase a job's data, steps, result and error",
    globalOptions: WRITE_OPTIONS,
    options: {
      name: text('the name of the queue'),
      id: text('the id of the job'),
      force: flag('erase it even if it has a compensation due'),
      ...ERASE_OPTIONS,
    },
    epilogue: EPILOGUE,
    run: (context, { name, id, ...args }) => runErase(context, { type: 'job', queue: name, id }, args),
  }),
};

export const JOURNAL_ERASE_COMMANDS: CommandRows = {
  'journal erase <name> <index>': command({
    summary: 'erase one entry, also from the history',
    globalOptions: WRITE_OPTIONS,
    options: {
      name: text('the name of the journal'),
      index: parsedOr('the index of the entry', undefined, (input) =>
        parseInteger('INDEX', input, 1, NUMBER_MAX),
      ),
      ...ERASE_OPTIONS,
    },
    epilogue: EPILOGUE,
    run: (context, { name, index, ...args }) =>
      runErase(context, { type: 'journal-entry', journal: name, index }, args),
  }),
};

/** Lists the erasures. `isPartial` is true if the token may not see some of them. */
async function readErasures({ stop }: Context, client: KvdClient) {
  const { erasureRecords } = client;
  const options = defined({ signal: stop });
  // The records are counted first, so that a concurrent erasure does not make the list seem partial.
  const table = await erasureRecords.check({}, options);
  const report = await client.erasures(options);
  return { ...report, isPartial: report.erasures.length < table.records };
}

async function printErasures(context: Context, client: KvdClient): Promise<void> {
  const { out } = context;
  const { cluster, erasures, members, isPartial } = await readErasures(context, client);
  if (isPartial) out.log('kvctl: warning: this token may not see all erasures, so the list is incomplete');
  if (erasures.length === 0) return out.hint('no erasures');
  for (const erasure of erasures)
    await out.result(erasureStatusJson(erasure, cluster, members), erasureText(erasure, members));
  if (out.format === 'text') for (const line of quarantineLines(members)) await out.write(`${line}\n`);
}

async function saveAndForget(
  context: Context,
  client: KvdClient,
  file: string,
  beforeMs: number | undefined,
): Promise<void> {
  const { out } = context;
  const { cluster, erasures, isPartial } = await readErasures(context, client);
  if (isPartial)
    throw refused(`this token may not see all erasures; use an admin's token. ${file} was not changed`);
  const counts = await saveErasures(file, cluster, erasures);
  const savedText = `${file} has ${plural(counts.erasures, 'erasure')}, ${counts.added} of them new`;
  if (beforeMs === undefined) return out.result({ file, ...counts }, savedText);

  const firstKept = erasures.findIndex(({ wallMs }) => wallMs >= beforeMs);
  const old = firstKept < 0 ? erasures : erasures.slice(0, firstKept);
  const through = old.at(-1)?.id ?? 0;
  for (let i = 0; i < old.length; i += FORGET_ERASURES_MAX) await client.erasureRecords.forget(through);
  const kept = (await client.erasures()).erasures.filter(({ id }) => id <= through).length;
  if (kept > 0)
    out.log(
      `kvctl: kept ${plural(kept, 'record')}: each stays until the history is compacted beyond it and a later erasure is purged`,
    );
  const forgotten = old.length - kept;
  await out.result(
    { file, ...counts, forgotten },
    `${savedText}; removed ${plural(forgotten, 'record')} from the cluster`,
  );
}

async function runErase(
  context: Context,
  target: ErasureTarget,
  { dryRun, wait: waitMs, force = false }: Args<typeof ERASE_OPTIONS> & { readonly force?: boolean },
): Promise<ExitCode> {
  const { out } = context;
  if (dryRun && waitMs !== undefined) throw usage('--dry-run and --wait are mutually exclusive');
  if (dryRun) return showDryRun(context, target, force);
  return context.withClient(async (client) => {
    const { id, erased, revision, childrenUnknown } = await eraseTarget(
      client,
      target,
      context.changeOptions,
      force,
    );
    await out.result(
      defined({ id, revision, erased, childrenUnknown }),
      `erasure ${id}: erased ${plural(erased, 'key')}, revision ${revision}`,
    );
    if (childrenUnknown)
      out.log(
        'kvctl: the history may not show all child jobs; if a deleted job with this id has left some behind, or a child was retried, erase them by their own ids',
      );
    if (erased === 0 && target.type === 'key' && printable(target.key).endsWith('/'))
      out.hint('this erased only the key of exactly that name; use --prefix to erase the keys below it');
    if (waitMs === undefined) return EXIT.done;
    try {
      const members = await client.waitForPurge(id, defined({ timeoutMs: waitMs, signal: context.stop }));
      out.hint(`purged by ${replicasText(members)}`);
      for (const line of quarantineLines(members)) out.log(line);
      return EXIT.done;
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      // The exit codes of the errors themselves would say that nothing was done.
      return out.negative(error.code, `erasure ${id} was applied, but ${error.message}`);
    }
  });
}

function eraseTarget(
  client: KvdClient,
  target: ErasureTarget,
  options: EraseOptions,
  force: boolean,
): Promise<EraseResult> {
  switch (target.type) {
    case 'key':
      return client.erase({ key: target.key }, options);
    case 'prefix':
      return client.erase({ prefix: target.prefix }, options);
    case 'job':
      return client.queue(target.queue).erase(target.id, { ...options, force });
    case 'journal-entry':
      return client.journal(target.journal).erase(target.index, options);
  }
}

/** The replica does the dry run, because it also checks the token's permission to erase. */
async function showDryRun(context: Context, target: ErasureTarget, force: boolean): Promise<ExitCode> {
  const parse = (body: string) => JSON.parse(body) as { readonly wouldErase: number };
  const request = { ...erasureTargetJson(target), dry_run: true, ...(force && { force }) };
  const plan = await requestCluster(context, parse, 'POST', '/v1/erase', request);
  await context.out.result(
    plan,
    `would erase ${plural(plan.wouldErase, 'key')} with all past values, and the past values of matching keys that ` +
      'were deleted earlier; nothing was changed',
  );
  return EXIT.done;
}

/** Formats an erasure as a few lines: what and how many, who and when, why, and the state of the purge. */
function erasureText(erasure: Erasure, members: readonly PurgeProgress[]): string {
  const { id, revision, target, erased, principal, reason, wallMs, completedMs } = erasure;
  const pending = pendingMembers(erasure, members);
  const purged = members.filter((member) => !pending.includes(member));
  const lines = [
    `erasure ${id}: ${targetText(target)}, ${plural(erased, 'key')}, revision ${revision}`,
    `  erased:   ${timeJson(wallMs)}${principal === '' ? '' : ` by ${oneLine(principal)}`}`,
  ];
  if (reason !== '') lines.push(`  reason:   ${oneLine(reason)}`);
  if (purged.length > 0) lines.push(`  purged:   ${replicasText(purged)}`);
  for (const member of pending) lines.push(`  pending:  ${oneLine(pendingMembersText([member]))}`);
  lines.push(`  complete: ${completedMs === null ? 'not yet' : timeJson(completedMs)}`);
  return lines.join('\n');
}

function targetText(target: ErasureTarget): string {
  switch (target.type) {
    case 'key':
      return `key ${printable(target.key)}`;
    case 'prefix':
      return `prefix ${printable(target.prefix)}`;
    case 'job':
      return `job ${oneLine(target.id)} of queue ${oneLine(target.queue)}`;
    case 'journal-entry':
      return `entry ${target.index} of journal ${oneLine(target.journal)}`;
  }
}

function quarantineLines(members: readonly PurgeProgress[]): string[] {
  return members.flatMap(({ id, quarantined }) =>
    quarantined.map(
      (directory) =>
        `replica ${id} has the quarantined directory ${oneLine(directory)}, which may contain erased values; delete it by hand`,
    ),
  );
}

function replicasText(members: readonly PurgeProgress[]): string {
  return `${members.length === 1 ? 'replica' : 'replicas'} ${members.map(({ id }) => id).join(', ')}`;
}

/** Escapes line breaks and control characters, so that a reason cannot pass for other lines of the report. */
function oneLine(words: string): string {
  return printable(Buffer.from(words));
}
