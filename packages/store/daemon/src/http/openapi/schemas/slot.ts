/** The schemas of log slots and the commands in them (slot-routes.ts, and command-json.ts in @kvd/store-protocol). */
import {
  arrayOf,
  boolean,
  bytes,
  component,
  dateTime,
  integer,
  nullable,
  number,
  object,
  type Properties,
  string,
} from '../json-schema.js';

function truncatedBytes(name: string, description: string): Properties {
  return {
    ...bytes(name, description),
    [`${name}Bytes`]: integer(`The full length, if \`${name}\` is truncated.`),
  };
}

const KEY = truncatedBytes('key', 'The key.');
export const COMMAND_SUMMARY = component(
  'CommandSummary',
  'A write in the log, without its values.',
  object(
    { kind: string('Such as `put` or `txn`.') },
    {
      ...KEY,
      ...truncatedBytes('from', 'The start of the range.'),
      ...truncatedBytes('to', 'The end of the range.'),
      ...truncatedBytes('idempotencyKey', 'The `Idempotency-Key` of the write.'),
      keys: arrayOf(component('CommandKey', 'A key that a transaction may write.', object({}, KEY))),
      more: boolean('True if `keys` is incomplete.'),
      ...truncatedBytes('prefix', 'The prefix that is erased.'),
      queue: string('The queue of the job that is erased.'),
      job: string('The id of that job.'),
      journal: string('The journal of the entry that is erased.'),
      index: integer('The index of that entry.'),
      lease: string(),
      operation: string('The operation id of the write.'),
      principal: string(),
      reason: string(),
    },
  ),
);

const TIME = nullable(number());
const SLOT_TIMES = component(
  'SlotTimes',
  'When a slot reached each stage on one replica, in ms since 1970. Null if the replica has no record of a stage.',
  object(
    {
      id: integer(),
      arrived: TIME,
      proposed: TIME,
      accepted: TIME,
      durable: TIME,
      chosen: TIME,
      applied: TIME,
    },
    { silent: boolean('True if the replica did not respond.') },
  ),
);

export const SLOT = component(
  'Slot',
  'A position in the replicated log. What the replica does not know is null.',
  object(
    {
      slot: nullable(integer()),
      ballot: nullable(string()),
      value: nullable(string('`batch`, `configuration` or `noop`.')),
      commands: arrayOf(COMMAND_SUMMARY),
      bytes: nullable(integer()),
      revision: nullable(integer()),
      replicas: arrayOf(SLOT_TIMES),
    },
    { time: dateTime('The time of the batch.'), moreCommands: integer('The number of omitted commands.') },
  ),
);
