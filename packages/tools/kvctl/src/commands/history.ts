/**
 * Commands for the history. kvd keeps past revisions of keys, as etcd does, and also records the time, author and
 * reason of each revision.
 *
 * `kvctl log` and `blame` show what was done to keys, by whom and why. `explain` shows when each replica accepted and
 * applied a change. `outcome` tells whether a write whose response was lost was applied. `compact` deletes old history,
 * or sets how much is retained.
 *
 * Each command is keyed by its usage string. Brackets at the end of an option's help text give its default, and
 * `number(help, min, max)` declares a numeric option. `context.out.result(json, text)` prints one of the two forms,
 * depending on --output. `defined()` drops the fields of an object that are undefined.
 */
import { type HistoryOptions, type HistoryRevision, type KvdClient, KvdError } from '@kvd/client';
import { historySentence } from '@kvd/diagnostics';
import {
  DEFAULT_KEEP_MS,
  DEFAULT_KEEP_REVISIONS,
  type JsonFields,
  parseOperationId,
} from '@kvd/store-protocol';
import { CONNECTION_OPTIONS, KEY_CONNECTION_OPTIONS, KEY_READ_OPTIONS } from '../cli/define/globals.js';
import { timeOption, flag, HOUR_MS, HOURS_MAX, optionalText, number, text } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { type SlotCommand, type SlotReport, timelineText } from '../explain/slot-timeline.js';
import { objectsIn } from '../http.js';
import { percentEncode } from '../io/bytes.js';
import {
  entryFields,
  eventFields,
  eventText,
  revisionMetadataFields,
  revisionMetadataText,
  outcomeFields,
} from '../io/entries.js';
import { anyStatus, requestCluster } from '../replicas.js';
import { RESTORE_COMMANDS } from './restore.js';

/** `log --last` holds this many revisions in memory. */
const LAST_MAX = 100_000;

/**
 * The exit code and the explanation for each status that `kvctl outcome` can report. A client numbers its writes within
 * a session, and the cluster keeps each write's result until the client confirms receiving it (`answered`) or the
 * session expires (`forgotten`).
 */
const OUTCOMES = {
  applied: [EXIT.done, 'the operation was applied exactly once'],
  never: [EXIT.negative, 'the operation was not applied, and never will be'],
  answered: [
    EXIT.done,
    'the operation was applied, and its client received the result, which is no longer kept',
  ],
  forgotten: [
    EXIT.unknown,
    'its session has expired; it cannot be applied any more, and kvctl log shows whether it was',
  ],
} as const;

/** Special values that tell the cluster to go back to the retention set by kvd's command-line options. */
const DEFAULT_RETENTION = { keepRevisions: DEFAULT_KEEP_REVISIONS, keepMs: DEFAULT_KEEP_MS };

export const HISTORY_COMMANDS: CommandRows = {
  'log [key]': command({
    summary: 'show the history of keys; also log submit|query|entries|events',
    globalOptions: KEY_READ_OPTIONS,
    options: {
      key: optionalText('show the history of this key [all keys]'),
      prefix: optionalText('show all keys with this prefix'),
      'from-revision': number('start at this revision [the oldest kept]'),
      since: timeOption('start at this time, such as 2026-01-31T12:00:00Z', 'from-revision'),
      limit: number('print at most this many revisions, the oldest ones [all]'),
      last: number('print only this many revisions, the newest ones [all]', 1, LAST_MAX),
    },
    epilogue:
      'The oldest revision comes first.\n\nThe subcommands submit, query, entries and events call a kvd/log cluster. For a key with one of these names, write kvctl log -- KEY.',
    run: async (context, { key, prefix, fromRevision, since, limit, last }) => {
      if (key !== undefined && prefix !== undefined) throw usage('log takes KEY or --prefix P, not both');
      if (limit !== undefined && last !== undefined) throw usage('--limit and --last are mutually exclusive');
      const range = key === undefined ? { prefix: context.bytes(prefix) } : { key: context.key(key) };
      await context.withClient(async (client) => {
        // Start at the first revision created at or after `since` (in ms): the one after the last earlier revision.
        if (since !== undefined) fromRevision = (await client.revisionAt(since - 1)).revision + 1;
        const query = { ...range, ...defined({ fromRevision, limit, signal: context.stop }) };
        const revisions =
          last === undefined ? client.history(query) : await readLastRevisions(client, query, last);
        await printRevisions(context, revisions);
      });
    },
  }),

  'blame <key>': command({
    summary: 'show who set the value of a key, and why',
    globalOptions: KEY_READ_OPTIONS,
    options: { key: text('the key'), all: flag('show every value that the history still has') },
    epilogue: 'Exits with 1 when there is no such key, or its history is compacted.',
    run: async (context, { key, all }) => {
      const bytes = context.key(key);
      return context.withClient((client) => (all ? blameAll : blameCurrent)(context, client, bytes));
    },
  }),

  'explain [key]': command({
    summary: 'trace a change through the replicas',
    globalOptions: KEY_CONNECTION_OPTIONS,
    options: {
      key: optionalText('explain the last change of this key'),
      slot: number('explain this slot of the log'),
      revision: number('explain the change that created this revision'),
      operation: optionalText('explain the operation with this id'),
    },
    run: async (context, { slot, revision, operation, ...args }) => {
      const key = args.key === undefined ? undefined : context.key(args.key);
      // Exactly one of the four selectors must be given. Its [name, value] pair becomes the URL query.
      const selectors = Object.entries(
        defined({ key: key && percentEncode(key), slot, revision, operation }),
      );
      const [selector] = selectors;
      if (selector === undefined || selectors.length > 1)
        throw usage('explain takes one of KEY, --slot N, --revision N and --operation ID');
      validateOperationId(operation);
      const slotReport = await requestCluster(
        context,
        (body) => JSON.parse(body) as SlotReport,
        'GET',
        `/v1/slots?${selector.join('=')}`,
      );
      // A slot of the Paxos log holds a batch of commands. Pick the requested operation, or the last command that
      // changed the key.
      const requestedChange = slotReport.commands.findLast((slotCommand) =>
        key ? changesKey(slotCommand, key) : operation !== undefined && slotCommand.operation === operation,
      );
      await context.out.result(slotReport, timelineText(slotReport, requestedChange ?? null));
    },
  }),

  'outcome [operation]': command({
    summary: 'find out whether an operation was applied',
    globalOptions: KEY_CONNECTION_OPTIONS,
    // `form` gives the global options that each way of calling accepts: --hex and --base64 need --idempotency-key.
    form: ({ idempotencyKey }) =>
      idempotencyKey === undefined
        ? ['OPERATION', CONNECTION_OPTIONS]
        : ['--idempotency-key', KEY_CONNECTION_OPTIONS],
    options: {
      operation: optionalText('the operation id from the error message'),
      'idempotency-key': optionalText('look up the HTTP request with this Idempotency-Key'),
    },
    epilogue:
      'Exits with 0 if it was applied, and with 1 if not; in that case it never will be.' +
      ' Ask within ten minutes: it exits with 5 if the cluster no longer remembers.',
    run: async (context, { operation, idempotencyKey }) => {
      const hasExactlyOne = (operation === undefined) !== (idempotencyKey === undefined);
      if (!hasExactlyOne) throw usage('outcome needs an OPERATION, or --idempotency-key K');
      validateOperationId(operation);
      return context.withClient(async (client) => {
        const outcome = await client.outcome(operation ?? { idempotencyKey: idempotencyKey ?? '' });
        const [exitCode, meaning] = OUTCOMES[outcome.status];
        await context.out.result(outcomeFields(outcome), `${outcome.status}: ${meaning}`);
        return exitCode;
      });
    },
  }),
  ...RESTORE_COMMANDS,

  'compact [revision]': command({
    summary: 'compact the history, or set its retention',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      revision: number('delete the history up to this revision'),
      'keep-revisions': number('keep this many revisions, within the size limit; 0 disables this bound', 0),
      'keep-ms': number('keep the history of this many milliseconds, within the size limit', 0),
      'keep-hours': number('keep the history of this many hours, within the size limit', 0, HOURS_MAX),
      'keep-default': flag("reset the retention to the one set by kvd's options"),
    },
    run: async (context, { revision, keepRevisions, keepMs, keepHours, keepDefault }) => {
      if (keepMs !== undefined && keepHours !== undefined)
        throw usage('--keep-ms and --keep-hours are mutually exclusive');
      const hasRetentionBound = (keepRevisions ?? keepMs ?? keepHours) !== undefined;
      const modes = [revision !== undefined, hasRetentionBound, keepDefault];
      if (modes.filter(Boolean).length !== 1)
        throw usage(
          'compact needs a REVISION, or --keep-revisions N, --keep-ms MS, --keep-hours H, or --keep-default',
        );
      const retention = keepDefault
        ? DEFAULT_RETENTION
        : { keepRevisions: keepRevisions ?? 0, keepMs: keepMs ?? (keepHours ?? 0) * HOUR_MS };
      await context.withClient(async (client) => {
        await (revision === undefined
          ? client.setRetention(retention, context.changeOptions)
          : client.compact(revision));
        await context.out.result(
          { status: 'ok' },
          revision === undefined ? retentionText(retention) : `compacted to revision ${revision}`,
        );
      });
    },
  }),
};

/** Prints the output of `kvctl log`: each revision with its time, author and reason, and then its changes. */
async function printRevisions(
  context: Context,
  revisions: AsyncIterable<HistoryRevision> | Iterable<HistoryRevision>,
): Promise<void> {
  let isEmpty = true;
  for await (const historyRevision of revisions) {
    const { revision, events } = historyRevision;
    isEmpty = false;
    const lines = events.map((event) => `\n  ${eventText(event, context.encoding)}`).join('');
    await context.out.result(
      { revision, ...revisionMetadataFields(historyRevision), events: events.map(eventFields) },
      `${revision}\t${revisionMetadataText(historyRevision)}${lines}`,
    );
  }
  if (isEmpty) await printOldestRetainedRevision(context);
}

function validateOperationId(id: string | undefined): void {
  if (id !== undefined && parseOperationId(id) === null)
    throw usage(`'${id}' is not a valid operation id: expected SESSION.NUMBER`);
}

/** True if the command names `key`, either in its own fields or in its list `keys`. */
function changesKey(slotCommand: SlotCommand, key: Uint8Array): boolean {
  const [asText, asBase64] = [Buffer.from(key).toString(), Buffer.from(key).toString('base64')];
  return [slotCommand, ...objectsIn(slotCommand.keys)].some(
    (fields) => fields['key'] === asText || fields['keyBase64'] === asBase64,
  );
}

/**
 * `log --last N` first reads the last N × LOOK_BACK revisions. While it has fewer than N changes of the requested keys,
 * it reads the chunk before that, each chunk LOOK_BACK times as long as the previous one.
 */
const LOOK_BACK = 4;

/**
 * Returns the last `count` revisions, oldest first. The history can only be read forward, so it is read in chunks,
 * working backward from the current revision.
 */
async function readLastRevisions(
  client: KvdClient,
  options: HistoryOptions,
  count: number,
): Promise<HistoryRevision[]> {
  const { fromRevision: oldestWanted = 1, signal } = options;
  let found: HistoryRevision[] = [];
  // The exclusive end of the next chunk. Revisions from there on have been read.
  let chunkEnd = (await client.revision(defined({ signal }))) + 1;
  // Reads one chunk and prepends it to `found`, keeping only the newest `count` revisions.
  const readChunk = async (chunkOptions: HistoryOptions): Promise<void> => {
    const chunk: HistoryRevision[] = [];
    for await (const historyRevision of client.history(chunkOptions)) {
      if (historyRevision.revision >= chunkEnd) break;
      chunk.push(historyRevision);
      if (chunk.length > count) chunk.shift();
    }
    found = [...chunk, ...found].slice(-count);
  };
  let chunkLength = count * LOOK_BACK;
  while (found.length < count && chunkEnd > oldestWanted) {
    const chunkStart = Math.max(chunkEnd - chunkLength, oldestWanted);
    try {
      await readChunk({ ...options, fromRevision: chunkStart });
    } catch (error) {
      if (!isCompacted(error) || chunkStart === options.fromRevision) throw error;
      // `chunkStart` has been compacted, and is not a start that the user gave. Read from the oldest retained revision.
      const { fromRevision: _, ...withoutStart } = options;
      await readChunk(withoutStart);
      break;
    }
    chunkEnd = chunkStart;
    chunkLength *= LOOK_BACK;
  }
  return found;
}

const isCompacted = (error: unknown): boolean => error instanceof KvdError && error.code === 'KVD_COMPACTED';

/** Shows who set the current value of the key. */
async function blameCurrent(context: Context, client: KvdClient, key: Uint8Array): Promise<ExitCode> {
  const entry = await client.get(key);
  if (entry === undefined)
    return context.out.negative(
      'KVD_NOT_FOUND',
      `no such key: ${context.display(key)} (--all shows who deleted it)`,
    );
  try {
    for await (const historyRevision of client.history({ key, fromRevision: entry.modRevision, limit: 1 })) {
      await printBlame(context, historyRevision, entryFields(entry), entry.value);
      return EXIT.done;
    }
  } catch (error) {
    if (!isCompacted(error)) throw error;
  }
  context.out.log(`kvctl: revision ${entry.modRevision} is compacted, so its author is unknown`);
  await printOldestRetainedRevision(context);
  return EXIT.negative;
}

/** Shows every retained value and deletion, oldest first. */
async function blameAll(context: Context, client: KvdClient, key: Uint8Array): Promise<ExitCode> {
  let hasHistory = false;
  for await (const historyRevision of client.history({ key })) {
    for (const event of historyRevision.events) {
      hasHistory = true;
      await printBlame(context, historyRevision, eventFields(event), event.value);
    }
  }
  if (hasHistory) return EXIT.done;
  context.out.log(`kvctl: the history has no changes of ${context.display(key)}`);
  await printOldestRetainedRevision(context);
  return EXIT.negative;
}

/** Called when nothing was found. If compaction may be the cause, reports how far back the history goes. */
async function printOldestRetainedRevision(context: Context): Promise<void> {
  const sentence = historySentence(await anyStatus(context));
  // Print the sentence only if it names a revision. Without a number it reports no compaction.
  if (/\d/.test(sentence)) context.out.log(`kvctl: ${sentence}`);
}

function printBlame(
  context: Context,
  historyRevision: HistoryRevision,
  fields: JsonFields,
  value?: Uint8Array,
): Promise<void> {
  return context.out.result(
    { ...fields, ...revisionMetadataFields(historyRevision) },
    `${historyRevision.revision}\t${revisionMetadataText(historyRevision)}\n  ${value ? context.display(value) : '(deleted)'}`,
  );
}

/** Describes the retention. 0 means no bound. A revision is kept while either bound keeps it. */
function retentionText(retention: typeof DEFAULT_RETENTION): string {
  if (retention === DEFAULT_RETENTION) return "using the retention set by kvd's options";
  const { keepRevisions, keepMs } = retention;
  const bounds = [
    ...(keepRevisions === 0 ? [] : [`the last ${keepRevisions} revisions`]),
    ...(keepMs === 0 ? [] : [`the last ${keepMs} ms`]),
  ];
  return bounds.length === 0 ? 'keeping everything' : `keeping ${bounds.join(', and ')}`;
}
