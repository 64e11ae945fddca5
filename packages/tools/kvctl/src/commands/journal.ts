/**
 * `kvctl journal`: appends to, reads, trims and lists journals. A journal is a named, append-only list of entries with
 * increasing indexes, like a Kafka partition. It is stored in kvd's keys, and is unrelated to the Paxos log.
 */
import { journalEntryJson } from '@kvd/store-protocol';
import { CONNECTION_OPTIONS, WRITE_OPTIONS, KEY_WRITE_OPTIONS } from '../cli/define/globals.js';
import { flag, HOUR_MS, HOURS_MAX, number, program, text } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { defined } from '../context.js';
import { usage } from '../errors.js';
import { printable, tabSeparated } from '../io/bytes.js';
import { timeOf } from '../io/entries.js';
import { readValue } from './kv.js';
import { emitEach, envVariable } from '../program/emit-each.js';

const journal = text('the name of the journal');

export const JOURNAL_COMMANDS: CommandRows = {
  'journal append <name> <value>': command({
    summary: 'append an entry and print its index',
    globalOptions: KEY_WRITE_OPTIONS,
    options: { name: journal, value: text('the entry; - reads it from stdin') },
    epilogue: 'The first append creates the journal.',
    run: async (context, { name, value }) => {
      // Read stdin before connecting, so that a slow producer does not use up the operation's timeout.
      const entry = value === '-' ? await readValue(context.encoding) : context.bytes(value);
      await context.withClient(async (client) => {
        const { index } = await client.journal(name).append(entry, context.changeOptions);
        await context.out.result({ index }, String(index));
      });
    },
  }),

  'journal read <name> [program]': command({
    summary: 'print the entries in order',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      name: journal,
      program,
      from: number('start at this index [the oldest retained entry]'),
      follow: flag('keep printing new entries as they are appended'),
      limit: number('exit after this many entries [no limit]'),
      details: flag('also print the time and author of each entry'),
    },
    epilogue:
      'With a program (kvctl journal read NAME -- CMD …) it runs the program for each entry.' +
      ' The program gets the entry as JSON on stdin, and in KVD_ENTRY_INDEX and KVD_ENTRY_VALUE. Large ' +
      'and binary values are passed as in kvctl watch.',
    run: (context, { name, from, follow, details, ...args }) =>
      context.untilStopped((client, stop) => {
        const entries = client.journal(name).read(defined({ from, follow, signal: stop.signal }));
        // For each entry, emitEach() prints `json` or `text`, or runs the user's program with the variables of `env`.
        // `position` names the entry in messages.
        return emitEach(context, args, stop, entries, (entry) => {
          const { index, value, wallMs, principal } = entry;
          // `wallMs` is the time of the append (0 if unknown), and `principal` is its author.
          const when = details ? [wallMs > 0 ? timeOf(wallMs) : '', principal] : [];
          return {
            json: journalEntryJson(entry, details),
            text: tabSeparated([index, ...when, printable(value)]),
            position: `entry ${index}`,
            env: () => ({ KVD_ENTRY_INDEX: String(index), ...envVariable('KVD_ENTRY_VALUE', value) }),
          };
        });
      }),
  }),

  'journal trim <name>': command({
    summary: 'delete the oldest entries, or set the retention',
    globalOptions: WRITE_OPTIONS,
    options: {
      name: journal,
      before: number('delete the entries with lower indexes'),
      'keep-entries': number('always keep this many entries; 0 disables this bound', 0),
      'keep-hours': number('always keep the entries of this many hours; 0 disables this bound', 0, HOURS_MAX),
    },
    epilogue:
      'The cluster deletes the entries that neither bound retains. If both bounds are 0, it keeps all entries.',
    run: async (context, { name, before, keepEntries, keepHours }) => {
      if ((before === undefined) === ((keepEntries ?? keepHours) === undefined))
        throw usage('trim takes --before, or --keep-entries and --keep-hours');
      await context.withClient(async (client) => {
        if (before === undefined) {
          const retention = { keepEntries: keepEntries ?? 0, keepMs: (keepHours ?? 0) * HOUR_MS };
          await client.journal(name).setRetention(retention, context.changeOptions);
          return context.out.result(retention, 'done');
        }
        const { revision, deleted } = await client.journal(name).trim({ before }, context.changeOptions);
        await context.out.result({ revision, deleted }, `deleted ${deleted}, revision ${revision}`);
      });
    },
  }),

  'journal list': command({
    summary: 'list all journals with their last indexes',
    globalOptions: CONNECTION_OPTIONS,
    run: (context) =>
      context.withClient(async (client) => {
        for await (const { name, last, keepEntries, keepMs } of client.journals())
          await context.out.result({ name, last, keepEntries, keepMs }, `${name}\t${last}`);
      }),
  }),
};
