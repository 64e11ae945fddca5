/** Formats what kvctl finds in the files of kvd/log. No I/O. */
import { isUint8Array } from 'node:util/types';
import type { CommandEvents, LogInspection, UncertainLogEntry } from '@kvd/log-library';
import { escapedJson, printable } from '../io/bytes.js';
import { timeOf } from '../io/entries.js';
import { fieldsTable } from '../io/fitted-table.js';

export const ballotText = ({ ballot }: LogInspection): string => `${ballot.counter}.${ballot.replicaId}`;

export function inspectionText(found: LogInspection): string {
  const { damage, ...fields } = found;
  const table = fieldsTable({ ...fields, id: found.id ?? 'none', ballot: ballotText(found) });
  return [table, ...(damage.length > 0 ? damageLines(found) : ['no damage'])].join('\n');
}

export function damageLines({ damage }: LogInspection): string[] {
  return damage.map((each) => `DAMAGED: ${each}`);
}

export function eventsText({ index, timeMs, events }: CommandEvents): string {
  return events.map((event) => [index, timeOf(timeMs), jsonOf(event)].join('\t')).join('\n');
}

export function entryText({ index, timeMs, version, command, id, rejected }: UncertainLogEntry): string {
  return [
    index,
    timeOf(timeMs),
    `v${version}`,
    isUint8Array(command) ? printable(command) : jsonOf(command),
    ...(id === undefined ? [] : [`id=${jsonOf(id)}`]),
    ...(rejected === true ? ['rejected'] : []),
  ].join('\t');
}

/** One line of JSON for any value that a command can have. A terminal interprets none of its characters. */
export function jsonOf(value: unknown): string {
  return escapedJson(
    JSON.stringify(value, function (this: Record<string, unknown>, name, each: unknown) {
      // A Buffer's toJSON() has already replaced `each`.
      return asJsonValue(isUint8Array(this[name]) ? this[name] : each);
    }),
  );
}

function asJsonValue(value: unknown): unknown {
  if (isUint8Array(value)) return { base64: Buffer.from(value).toString('base64') };
  const isLacking = typeof value === 'bigint' || (typeof value === 'number' && !Number.isFinite(value));
  return isLacking ? { number: String(value) } : value;
}
