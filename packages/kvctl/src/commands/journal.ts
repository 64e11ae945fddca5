/** `kvctl journal`: appends to, reads, trims and lists journals. */
import { journalEntryJson } from '@kvd/protocol';
import { CONNECTS, CHANGES, CHANGES_KEYS } from '../cli/define/globals.js';
import { flag, HOUR_MS, HOURS_MAX, number, program, text } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { defined } from '../context.js';
import { usage } from '../errors.js';
import { escaped, printable } from '../io/bytes.js';
import { timeOf } from '../io/entries.js';
import { readValue } from './kv.js';
import { emitEach, variable } from '../program/emit-each.js';

const journal = text('the name of the journal');

export const JOURNAL: CommandRows = {
  'journal append <name> <value>': command({
    about: 'append an entry and print its index',
    uses: CHANGES_KEYS,
    has: { name: journal, value: text('the entry; - reads it from stdin') },
    more: 'The first append creates the journal.',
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
      from: number('start at this index [the oldest retained entry]'),
      follow: flag('keep printing new entries as they are appended'),
      limit: number('exit after this many entries [no limit]'),
      details: flag('also print the time and author of each entry'),
    },
    more: 'With a program (kvctl journal read NAME -- CMD …) it runs the program for each entry.',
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
    about: 'delete the oldest entries, or set the retention',
    uses: CHANGES,
    has: {
      name: journal,
      before: number('delete the entries with lower indexes'),
      'keep-entries': number('always keep this many entries; 0 disables this bound', 0),
      'keep-hours': number('always keep the entries of this many hours; 0 disables this bound', 0, HOURS_MAX),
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
    about: 'list all journals with their last indexes',
    uses: CONNECTS,
    run: (context) =>
      context.withClient(async (client) => {
        for await (const { name, last, keepEntries, keepMs } of client.journals())
          await context.out.result({ name, last, keepEntries, keepMs }, `${name}\t${last}`);
      }),
  }),
};
