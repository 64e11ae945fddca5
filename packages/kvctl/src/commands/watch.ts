/** `kvctl watch` and `kvctl journal`. Both print a line, or run a program, for each event or entry as it arrives. */
import { journalEntryJson, type JsonFields } from '@kvd/protocol';
import { isUtf8 } from 'node:buffer';
import { setTimeout as sleep } from 'node:timers/promises';
import { CONNECTS, CONNECTS_KEYS, CHANGES, CHANGES_KEYS } from '../cli/define/globals.js';
import { flag, HOUR_MS, HOURS_MAX, maybe, number, program, text } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/table.js';
import { type Context, defined } from '../context.js';
import { EXIT, type ExitCode, unavailable, usage } from '../errors.js';
import { escaped, printable } from '../io/bytes.js';
import { eventFields, eventText, timeOf } from '../io/entries.js';
import { runProgram } from '../program/program.js';
import type { Stop } from '../stop.js';
import { readValue } from './kv.js';

/** Longer values might not fit into the environment of a process. */
const ENV_VALUE_BYTES_MAX = 64 * 1024;

const journal = text('the name of the journal');

export const WATCH: CommandRows = {
  'watch [key] [program]': command({
    about: 'print changes of keys as they happen',
    uses: CONNECTS_KEYS,
    has: {
      key: maybe('watch this key [all keys]'),
      program,
      prefix: maybe('watch all keys with this prefix'),
      from: maybe('begin at this key'),
      to: maybe('end before this key'),
      'from-revision': number('begin at this revision, which may be in the past [now]'),
      previous: flag('show the previous value, too'),
      limit: number('end after this many events [never]'),
      'keep-going': flag('go on when the program fails'),
    },
    more: 'With a program (kvctl watch KEY -- CMD …) it runs that for each event.',
    run: async (context, { key, fromRevision, previous, ...args }) => {
      const given = context.range(args);
      if (key !== undefined && Object.keys(given).length > 0)
        throw usage('watch takes KEY, or --prefix, --from and --to');
      // Without a range it watches all keys.
      const range = key === undefined ? { prefix: '', ...given } : { key: context.key(key) };
      if (args.keepGoing && args.program.length === 0)
        throw usage('--keep-going needs a program, which comes after --');
      return context.untilStopped(async (client, stop) => {
        const events = client.watch({
          ...range,
          ...defined({ fromRevision }),
          previous,
          signal: stop.signal,
        });
        const begun = new AbortController();
        const late = sleep(context.timeoutMs, null, { signal: begun.signal });
        const after = await Promise.race([events.started, late]).finally(() => begun.abort());
        if (after === null) throw unavailable(`no replica began the watch within ${context.timeoutMs} ms`);
        context.out.note(`kvctl: watching from revision ${after + 1} on`);
        return emitEach(context, args, stop, events, (event) => ({
          json: eventFields(event),
          text: `${event.modRevision}\t${eventText(event, context.encoding)}`,
          place: `revision ${event.modRevision}`,
          env: () => ({
            KVD_EVENT_TYPE: event.type,
            KVD_EVENT_REVISION: String(event.modRevision),
            ...variable('KVD_EVENT_KEY', event.key),
            ...(event.value && variable('KVD_EVENT_VALUE', event.value)),
          }),
        }));
      });
    },
  }),
};

export const JOURNAL: CommandRows = {
  'journal append <name> <value>': command({
    about: 'add an entry at the end, and print its number',
    uses: CHANGES_KEYS,
    has: { name: journal, value: text('the entry; - reads it from stdin') },
    more: 'The first entry makes the journal.',
    run: async (context, { name, value }) => {
      // Read before connecting, as put does.
      const entry = value === '-' ? await readValue(context.encoding) : context.bytes(value);
      await context.withClient(async (client) => {
        const { index } = await client.journal(name).append(entry, context.note);
        await context.out.result({ index }, String(index));
      });
    },
  }),

  'journal read <name> [program]': command({
    about: 'print the entries in order',
    uses: CONNECTS,
    has: {
      name: journal,
      program,
      from: number('begin with this entry [the first that is there]'),
      follow: flag('go on with new entries as they come'),
      limit: number('end after this many entries [never]'),
      details: flag('print when each entry was made and by whom, too'),
    },
    more: 'With a program (kvctl journal read NAME -- CMD …) it runs that for each entry.',
    run: (context, { name, from, follow, details, ...args }) =>
      context.untilStopped((client, stop) => {
        const entries = client.journal(name).read(defined({ from, follow, signal: stop.signal }));
        return emitEach(context, args, stop, entries, (entry) => {
          const { index, value, wallMs, principal } = entry;
          const when = details ? `\t${wallMs > 0 ? timeOf(wallMs) : ''}\t${escaped(principal)}` : '';
          return {
            json: journalEntryJson(entry, details),
            text: `${index}${when}\t${printable(value)}`,
            place: `entry ${index}`,
            env: () => ({ KVD_ENTRY_INDEX: String(index), ...variable('KVD_ENTRY_VALUE', value) }),
          };
        });
      }),
  }),

  'journal trim <name>': command({
    about: 'delete the first entries, or set how many are kept',
    uses: CHANGES,
    has: {
      name: journal,
      before: number('delete the entries with lower numbers'),
      'keep-entries': number('always keep this many entries; 0: no such bound', 0),
      'keep-hours': number('always keep the entries of this many hours; 0: no such bound', 0, HOURS_MAX),
    },
    more: 'The cluster deletes what neither bound covers. With both 0 it keeps everything.',
    run: async (context, { name, before, keepEntries, keepHours }) => {
      if ((before === undefined) === ((keepEntries ?? keepHours) === undefined))
        throw usage('trim takes --before, or --keep-entries and --keep-hours');
      await context.withClient(async (client) => {
        if (before === undefined) {
          const retention = { keepEntries: keepEntries ?? 0, keepMs: (keepHours ?? 0) * HOUR_MS };
          await client.journal(name).setRetention(retention, context.note);
          return context.out.result(retention, 'done');
        }
        const { revision, deleted } = await client.journal(name).trim({ before }, context.note);
        await context.out.result({ revision, deleted }, `deleted ${deleted}, revision ${revision}`);
      });
    },
  }),

  'journal list': command({
    about: 'list all journals with their last numbers',
    uses: CONNECTS,
    run: (context) =>
      context.withClient(async (client) => {
        for await (const { name, last, keepEntries, keepMs } of client.journals())
          await context.out.result({ name, last, keepEntries, keepMs }, `${name}\t${last}`);
      }),
  }),
};

/** How an event or an entry is printed, or given to a program. */
interface ItemOutput {
  readonly json: JsonFields;
  readonly text: string;
  /** The position in the stream, for the message if the program fails. */
  readonly place: string;
  /** Values that do not fit are left out. The JSON on the program's stdin always has everything. */
  readonly env: () => Record<string, string>;
}

interface EachItemOptions {
  /** If empty, items are printed instead. */
  readonly program: readonly string[];
  readonly limit: number | undefined;
  readonly keepGoing?: boolean;
}

/** Returns the exit code of the first program that failed, or that of the signal. */
async function emitEach<T>(
  { out }: Context,
  { program: words, limit, keepGoing }: EachItemOptions,
  stop: Stop,
  items: AsyncIterable<T>,
  describe: (item: T) => ItemOutput,
): Promise<ExitCode> {
  let count = 0;
  let exitCode: ExitCode = EXIT.done;
  for await (const item of items) {
    // Items that arrived before the signal may still be buffered.
    if (stop.by !== null) break;
    const output = describe(item);
    if (words.length === 0) await out.result(output.json, output.text);
    else {
      const ended = await runProgram({
        words,
        env: output.env(),
        input: `${JSON.stringify(output.json)}\n`,
        stop,
        out,
      });
      exitCode ||= ended;
      if (ended !== 0) {
        out.note(`kvctl: ${words[0]} ended with ${ended} at ${output.place}`);
        if (!keepGoing) break;
      }
    }
    if (++count === limit) return exitCode;
  }
  return stop.by === null ? exitCode : stop.exitCode;
}

function variable(name: string, bytes: Uint8Array): Record<string, string> {
  if (bytes.length > ENV_VALUE_BYTES_MAX) return {};
  if (isUtf8(bytes) && !bytes.includes(0)) return { [name]: Buffer.from(bytes).toString('utf8') };
  return { [`${name}_BASE64`]: Buffer.from(bytes).toString('base64') };
}
