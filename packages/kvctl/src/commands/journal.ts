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
