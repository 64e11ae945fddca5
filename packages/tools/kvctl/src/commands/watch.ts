/** `kvctl watch`: prints a line, or runs a program, for each event as it arrives. */
import { setTimeout as sleep } from 'node:timers/promises';
import { KEY_CONNECTION_OPTIONS } from '../cli/define/globals.js';
import { flag, optionalText, number, program } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { defined } from '../context.js';
import { unavailable, usage } from '../errors.js';
import { eventFields, eventText } from '../io/entries.js';
import { emitEach, envVariable } from '../program/emit-each.js';

export const WATCH_COMMANDS: CommandRows = {
  'watch [key] [program]': command({
    summary: 'print changes of keys as they happen',
    globalOptions: KEY_CONNECTION_OPTIONS,
    options: {
      key: optionalText('watch this key [all keys]'),
      program,
      prefix: optionalText('watch all keys with this prefix'),
      from: optionalText('start at this key'),
      to: optionalText('end before this key'),
      'from-revision': number('start at this revision, which may be in the past [now]'),
      previous: flag('also show the previous value'),
      limit: number('exit after this many events [no limit]'),
      'keep-going': flag('continue when the program fails'),
    },
    epilogue:
      'With a program (kvctl watch KEY -- CMD …) it runs the program for each event.' +
      ' The program gets the event as JSON on stdin, and in KVD_EVENT_TYPE, KVD_EVENT_REVISION, ' +
      'KVD_EVENT_KEY and KVD_EVENT_VALUE.\n\n' +
      'A variable is set only if its content is at most 64 KiB; read larger values from stdin. Binary ' +
      'content is passed in base64, in a variable such as KVD_EVENT_VALUE_BASE64.',
    run: async (context, { key, fromRevision, previous, ...args }) => {
      const bounds = context.range(args);
      if (key !== undefined && Object.keys(bounds).length > 0)
        throw usage('watch takes KEY, or --prefix, --from and --to');
      // Without a range it watches all keys.
      const range = key === undefined ? { prefix: '', ...bounds } : { key: context.key(key) };
      if (args.keepGoing && args.program.length === 0)
        throw usage('--keep-going needs a program, which comes after --');
      return context.untilStopped(async (client, stop) => {
        const events = client.watch({
          ...range,
          ...defined({ fromRevision }),
          previous,
          signal: stop.signal,
        });
        // Wait until a replica confirms the watch. `after` is the revision that it starts after, or null on timeout.
        const started = new AbortController();
        const timeout = sleep(context.timeoutMs, null, { signal: started.signal });
        const after = await Promise.race([events.started, timeout]).finally(() => started.abort());
        if (after === null) throw unavailable(`no replica started the watch within ${context.timeoutMs} ms`);
        context.out.log(`kvctl: watching from revision ${after + 1}`);
        // For each event, emitEach() prints `json` or `text`, or runs the user's program with the variables of `env`.
        // `position` names the event in messages.
        return emitEach(context, args, stop, events, (event) => ({
          json: eventFields(event),
          text: `${event.modRevision}\t${eventText(event, context.encoding)}`,
          position: `revision ${event.modRevision}`,
          env: () => ({
            KVD_EVENT_TYPE: event.type,
            KVD_EVENT_REVISION: String(event.modRevision),
            ...envVariable('KVD_EVENT_KEY', event.key),
            ...(event.value && envVariable('KVD_EVENT_VALUE', event.value)),
          }),
        }));
      });
    },
  }),
};
