/**
 * The `append` operation of a transaction: adds an entry to a journal, an application's append-only log. This file
 * describes its wire format (`number` is a type number), permissions, JSON form and client builder; see operation.ts.
 */
import { type JsonObject, rejectField, uint } from '@kvd/protocol';
import { type Bytes, ownedBytes } from './arguments.js';
import { valueCodec } from '../commands/command-fields.js';
import { versionOf } from '../capabilities.js';
import { readValue } from '../json/txn-fields.js';
import { checkJournalName, journalName, journalPrefix } from '../journal/journals.js';
import { newKeyPermission } from '../auth/required-permission.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** Stores a value under the next index of a journal. The state machine assigns the index. */
export interface Append {
  /** Identifies this kind of operation. */
  readonly type: 'append';
  /** The name of the journal. */
  readonly journal: string;
  /** The value of the new entry. */
  readonly value: Uint8Array;
  /** @internal The transaction fails with KVD_CONDITION_FALSE unless this is the journal's last index. */
  readonly ifLast?: number;
}

/** The result of `op.append()`. */
export interface AppendDone {
  /** Identifies this kind of result. */
  readonly type: 'appended';
  /** The index of the entry. */
  readonly index: number;
}

const result: ResultDescription<AppendDone> = {
  type: 'appended',
  number: 5,
  fields: { index: uint('number') },
  json: ({ index }) => ({ append: index }),
  hasChanged: () => true,
};

export const append = {
  encodings: [
    {
      number: 37,
      clusterVersion: versionOf('conditional-append'),
      fields: { journal: journalName, value: valueCodec, ifLast: uint('last index') },
      matches: (operation) => operation.ifLast !== undefined,
    },
    { number: 7, clusterVersion: versionOf('journals'), fields: { journal: journalName, value: valueCodec } },
  ],
  requiredPermissions: ({ journal }) => [newKeyPermission(journalPrefix(journal))],
  result,
  json: {
    append: (fields) => {
      const [journal, value] = [readName(fields), readValue(fields)];
      fields.end('journal, value');
      return { type: 'append', journal, value };
    },
  },
  build: {
    /** Adds an entry to a journal. One transaction may append to the same journal several times. */
    append: (journal: string, value: Bytes): Append => {
      checkJournalName(journal);
      return { type: 'append', journal, value: ownedBytes(value, 'value') };
    },
  },
} satisfies OperationDescription<Append, AppendDone>;

function readName(fields: JsonObject): string {
  const name = fields.take('journal');
  if (typeof name !== 'string') return rejectField(fields.pathOf('journal'), 'must be the name of a journal');
  fields.validate('journal', () => checkJournalName(name));
  return name;
}
