/** `kvctl log submit`, `query`, `events` and `entries`: a client of a kvd/log cluster that was opened with the option `clients`. */
import { KvdError, type LogClient } from '@kvd/client';
import { parseJsonValue, valueToJson } from '@kvd/protocol/machine';
import { command, type CommandRows } from '../cli/command-table.js';
import { CONNECTION_OPTIONS } from '../cli/define/globals.js';
import { flag, number, optionalText, text } from '../cli/option-kinds.js';
import type { Context } from '../context.js';
import { EXIT, usage } from '../errors.js';
import { escapedJson } from '../io/bytes.js';
import { entryText, eventsText } from '../log/text.js';
import { stoppable } from '../stop.js';

const NEEDS_CLIENTS = 'The replicas must have been opened with the option clients.';

export const LOG_CLIENT_COMMANDS: CommandRows = {
  'log submit <json>': command({
    summary: 'submit a command to a kvd/log cluster',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      json: text('the command, as JSON'),
      id: optionalText('an idempotency key, for running this again [none]'),
    },
    epilogue: `Prints the result as JSON. Exits with 1 if the machine rejects the command. ${NEEDS_CLIENTS}`,
    run: async (context, { json, id }) => {
      const value = parse(json, 'the command');
      await printResult(context, await withLog(context, (client) => client.submit(value, { id })));
    },
  }),

  'log query <name> [json]': command({
    summary: 'run a query of a kvd/log cluster',
    globalOptions: CONNECTION_OPTIONS,
    options: { name: text('the name of the query'), json: optionalText('its argument, as JSON [none]') },
    epilogue: `Prints the result as JSON. ${NEEDS_CLIENTS}`,
    run: async (context, { name, json }) => {
      const args = json === undefined ? undefined : parse(json, 'the argument');
      await printResult(context, await withLog(context, (client) => client.query(name, args)));
    },
  }),

  'log entries': command({
    summary: 'follow the commands of a kvd/log cluster',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      from: number('begin at this index [the oldest command]'),
      'to-end': flag('exit after the commands that exist now'),
      'unknown-outcomes': flag('also list commands of which it is unknown whether they were rejected'),
    },
    epilogue: `${NEEDS_CLIENTS} Its function entries must allow the caller.`,
    run: (context, { from, toEnd, unknownOutcomes }) =>
      follow(
        context,
        (client, signal) => client.entries({ from, follow: !toEnd, unknownOutcomes, signal }),
        entryText,
      ),
  }),

  'log events': command({
    summary: 'follow the events of a kvd/log cluster',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      from: number('begin at this index [the oldest command]'),
      'to-end': flag('exit after the events that exist now'),
    },
    epilogue: `Prints a line for each event, or as JSON, for each command that has events. ${NEEDS_CLIENTS} Its function events chooses those of the caller.`,
    run: (context, { from, toEnd }) =>
      follow(context, (client, signal) => client.events({ from, follow: !toEnd, signal }), eventsText),
  }),
};

function follow<Item>(
  context: Context,
  read: (client: LogClient, signal: AbortSignal) => AsyncIterable<Item>,
  textOf: (item: Item) => string,
) {
  return stoppable(context.stop, async (stop) => {
    const { out } = context;
    try {
      await withLog(context, async (client) => {
        for await (const item of read(client, stop.signal))
          await out.write(`${out.format === 'json' ? escapedJson(valueToJson(item)) : textOf(item)}\n`);
      });
      return EXIT.done;
    } catch (error) {
      if (stop.receivedSignal === null) throw error;
      return stop.exitCode;
    }
  });
}

function parse(json: string, what: string): unknown {
  try {
    return parseJsonValue(json, what);
  } catch (error) {
    throw error instanceof KvdError
      ? usage(`${error.message}. A string needs two pairs of quotes, as in '"a"'`)
      : error;
  }
}

async function withLog<T>(context: Context, work: (client: LogClient) => Promise<T>): Promise<T> {
  const client = await context.connectLog();
  try {
    return await work(client);
  } finally {
    await client.close();
  }
}

async function printResult({ out }: Context, result: unknown): Promise<void> {
  const json = escapedJson(valueToJson(result));
  await out.write(out.format === 'json' ? `{"result":${json}}\n` : `${json}\n`);
}
