/**
 * Commands for the key history (audit log). `kvctl log` and `blame` show what was done to keys, by whom and why.
 * `explain` traces a change through the replicas. `outcome` reports whether an operation was applied. `compact`
 * compacts the history or sets its retention.
 */
import { type HistoryOptions, type HistoryRevision, type KvdClient, KvdError } from '@kvd/client';
import { historySentence } from '@kvd/health';
import { DEFAULT_KEEP_MS, DEFAULT_KEEP_REVISIONS, type JsonFields, parseOperationId } from '@kvd/protocol';
import { CONNECTS, CONNECTS_KEYS, READS_KEYS } from '../cli/define/globals.js';
import { at, flag, HOUR_MS, HOURS_MAX, maybe, number, text } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { type Change, type SlotLine, timelineText } from '../explain/slot-timeline.js';
import { objectsIn } from '../http.js';
import { percent } from '../io/bytes.js';
import { entryFields, eventFields, eventText, noteFields, noteText, outcomeFields } from '../io/entries.js';
import { anyStatus, requestCluster } from '../replicas.js';
import { RESTORE } from './restore.js';

/** `log --last` holds this many revisions in memory. */
const LAST_MAX = 100_000;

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

const KEEP_DEFAULT = { keepRevisions: DEFAULT_KEEP_REVISIONS, keepMs: DEFAULT_KEEP_MS };

export const HISTORY: CommandRows = {
  'log [key]': command({
    about: 'show the change history of keys, with authors',
    uses: READS_KEYS,
    has: {
      key: maybe('show the history of this key [all keys]'),
      prefix: maybe('show all keys with this prefix'),
      'from-revision': number('start at this revision [the oldest kept]'),
      since: at('start at this time, such as 2026-01-31T12:00:00Z', 'from-revision'),
      limit: number('print at most this many revisions, the oldest ones [all]'),
      last: number('print only this many revisions, the newest ones [all]', 1, LAST_MAX),
    },
    more: 'The oldest revision comes first.',
    run: async (context, { key, prefix, fromRevision, since, limit, last }) => {
      if (key !== undefined && prefix !== undefined) throw usage('log takes KEY or --prefix P, not both');
      if (limit !== undefined && last !== undefined) throw usage('--limit and --last are mutually exclusive');
      const range = key === undefined ? { prefix: context.bytes(prefix) } : { key: context.key(key) };
      await context.withClient(async (client) => {
        // Start after the last revision before that time.
        if (since !== undefined) fromRevision = (await client.revisionAt(since - 1)).revision + 1;
        const query = { ...range, ...defined({ fromRevision, limit, signal: context.stop }) };
        let isEmpty = true;
        for await (const done of last === undefined
          ? client.history(query)
          : await lastOf(client, query, last)) {
          const { revision, events } = done;
          isEmpty = false;
          const lines = events.map((event) => `\n  ${eventText(event, context.encoding)}`).join('');
          await context.out.result(
            { revision, ...noteFields(done), events: events.map(eventFields) },
            `${revision}\t${noteText(done)}${lines}`,
          );
        }
        if (isEmpty) await noteHistoryHorizon(context);
      });
    },
  }),

  'blame <key>': command({
    about: 'show who set the value of a key, and why',
    uses: READS_KEYS,
    has: { key: text('the key'), all: flag('show every value that the history still has') },
    more: 'Exits with 1 when there is no such key, or its history is compacted.',
    run: async (context, { key, all }) => {
      const bytes = context.key(key);
      return context.withClient((client) => (all ? blameAll : blameCurrent)(context, client, bytes));
    },
  }),

  'explain [key]': command({
    about: 'trace a change through the replicas',
    uses: CONNECTS_KEYS,
    has: {
      key: maybe('explain the last change of this key'),
      slot: number('explain this slot of the log'),
      revision: number('explain the change that created this revision'),
      operation: maybe('explain the operation with this id'),
    },
    run: async (context, { slot, revision, operation, ...args }) => {
      const key = args.key === undefined ? undefined : context.key(args.key);
      const [query, another] = Object.entries(
        defined({ key: key && percent(key), slot, revision, operation }),
      );
      if (query === undefined || another !== undefined)
        throw usage('explain takes one of KEY, --slot N, --revision N and --operation ID');
      checkOperation(operation);
      const line = await requestCluster(
        context,
        (body) => JSON.parse(body) as SlotLine,
        'GET',
        `/v1/slots?${query.join('=')}`,
      );
      // Of the commands in the slot, pick the requested operation, or the last one that changed the key.
      const about = line.commands.findLast((change) =>
        key ? changesKey(change, key) : operation !== undefined && change.operation === operation,
      );
      await context.out.result(line, timelineText(line, about ?? null));
    },
  }),

  'outcome [operation]': command({
    about: 'find out whether an operation was applied',
    uses: CONNECTS_KEYS,
    form: ({ idempotencyKey }) =>
      idempotencyKey === undefined ? ['OPERATION', CONNECTS] : ['--idempotency-key', CONNECTS_KEYS],
    has: {
      operation: maybe('the operation id from the error message'),
      'idempotency-key': maybe('look up the HTTP request with this Idempotency-Key'),
    },
    more: 'Exits with 0 if it was applied, and with 1 if not; in that case it never will be.',
    run: async (context, { operation, idempotencyKey }) => {
      if ((operation === undefined) === (idempotencyKey === undefined))
        throw usage('outcome needs an OPERATION, or --idempotency-key K');
      checkOperation(operation);
      return context.withClient(async (client) => {
        const outcome = await client.outcome(operation ?? { idempotencyKey: idempotencyKey ?? '' });
        const [exitCode, meaning] = OUTCOMES[outcome.status];
        await context.out.result(outcomeFields(outcome), `${outcome.status}: ${meaning}`);
        return exitCode;
      });
    },
  }),
  ...RESTORE,

  'compact [revision]': command({
    about: 'compact the history, or set its retention',
    uses: CONNECTS,
    has: {
      revision: number('delete the history up to this revision'),
      'keep-revisions': number('always keep this many revisions; 0 disables this bound', 0),
      'keep-ms': number('always keep the history of this many milliseconds', 0),
      'keep-hours': number('always keep the history of this many hours', 0, HOURS_MAX),
      'keep-default': flag("reset the retention to the one set by kvd's options"),
    },
    run: async (context, { revision, keepRevisions, keepMs, keepHours, keepDefault }) => {
      if (keepMs !== undefined && keepHours !== undefined)
        throw usage('--keep-ms and --keep-hours are mutually exclusive');
      const ways = [
        revision !== undefined,
        (keepRevisions ?? keepMs ?? keepHours) !== undefined,
        keepDefault,
      ];
      if (ways.filter(Boolean).length !== 1)
        throw usage(
          'compact needs a REVISION, or --keep-revisions N, --keep-ms MS, --keep-hours H, or --keep-default',
        );
      const keep = keepDefault
        ? KEEP_DEFAULT
        : { keepRevisions: keepRevisions ?? 0, keepMs: keepMs ?? (keepHours ?? 0) * HOUR_MS };
      await context.withClient(async (client) => {
        await (revision === undefined ? client.setRetention(keep, context.note) : client.compact(revision));
        await context.out.result(
          { status: 'ok' },
          revision === undefined ? keepText(keep) : `compacted to revision ${revision}`,
        );
      });
    },
  }),
};

function checkOperation(id: string | undefined): void {
  if (id !== undefined && parseOperationId(id) === null)
    throw usage(`'${id}' is not a valid operation id: expected SESSION.NUMBER`);
}

function changesKey(change: Change, key: Uint8Array): boolean {
  const [asText, asBase64] = [Buffer.from(key).toString(), Buffer.from(key).toString('base64')];
  return [change, ...objectsIn(change.keys)].some(
    (fields) => fields['key'] === asText || fields['keyBase64'] === asBase64,
  );
}

/**
 * The first read goes back this many revisions for each one requested. Each further read multiplies the distance by
 * this factor.
 */
const LOOK_BACK = 4;

/**
 * Returns the last `count` revisions, oldest first. The history can only be read forward, so it is read in chunks,
 * working backward from the current revision.
 */
async function lastOf(client: KvdClient, options: HistoryOptions, count: number): Promise<HistoryRevision[]> {
  const { fromRevision: oldest = 1, signal } = options;
  let found: HistoryRevision[] = [];
  let end = (await client.revision(defined({ signal }))) + 1;
  const readToEnd = async (from: HistoryOptions): Promise<void> => {
    const part: HistoryRevision[] = [];
    for await (const done of client.history(from)) {
      if (done.revision >= end) break;
      if (part.push(done) > count) part.shift();
    }
    found = [...part, ...found].slice(-count);
  };
  for (let step = count * LOOK_BACK; found.length < count && end > oldest; step *= LOOK_BACK) {
    const start = Math.max(end - step, oldest);
    try {
      await readToEnd({ ...options, fromRevision: start });
    } catch (error) {
      if (!isCompacted(error) || start === options.fromRevision) throw error;
      // The history is compacted past that point. Read everything that is retained.
      const { fromRevision: _, ...all } = options;
      await readToEnd(all);
      break;
    }
    end = start;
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
      `no such key: ${context.shown(key)} (--all shows who deleted it)`,
    );
  try {
    for await (const done of client.history({ key, fromRevision: entry.modRevision, limit: 1 })) {
      await printBlame(context, done, entryFields(entry), entry.value);
      return EXIT.done;
    }
  } catch (error) {
    if (!isCompacted(error)) throw error;
  }
  context.out.note(`kvctl: revision ${entry.modRevision} is compacted, so its author is unknown`);
  await noteHistoryHorizon(context);
  return EXIT.negative;
}

/** Shows every retained value and deletion, oldest first. */
async function blameAll(context: Context, client: KvdClient, key: Uint8Array): Promise<ExitCode> {
  let isKnown = false;
  for await (const done of client.history({ key })) {
    for (const event of done.events) {
      isKnown = true;
      await printBlame(context, done, eventFields(event), event.value);
    }
  }
  if (isKnown) return EXIT.done;
  context.out.note(`kvctl: the history has no changes of ${context.shown(key)}`);
  await noteHistoryHorizon(context);
  return EXIT.negative;
}

/** Called when nothing was found. If compaction may be the cause, reports how far back the history goes. */
async function noteHistoryHorizon(context: Context): Promise<void> {
  const sentence = historySentence(await anyStatus(context));
  if (/\d/.test(sentence)) context.out.note(`kvctl: ${sentence}`);
}

function printBlame(
  context: Context,
  done: HistoryRevision,
  fields: JsonFields,
  value?: Uint8Array,
): Promise<void> {
  return context.out.result(
    { ...fields, ...noteFields(done) },
    `${done.revision}\t${noteText(done)}\n  ${value ? context.shown(value) : '(deleted)'}`,
  );
}

/** Describes the retention. 0 means no bound. A revision is kept while either bound keeps it. */
function keepText(keep: typeof KEEP_DEFAULT): string {
  if (keep === KEEP_DEFAULT) return "using the retention set by kvd's options";
  const { keepRevisions, keepMs } = keep;
  const bounds = [
    ...(keepRevisions === 0 ? [] : [`the last ${keepRevisions} revisions`]),
    ...(keepMs === 0 ? [] : [`the last ${keepMs} ms`]),
  ];
  return bounds.length === 0 ? 'keeping everything' : `keeping ${bounds.join(', and ')}`;
}
