/** The append operation: adds an entry to a journal. */
import { type Bytes, ownedBytes } from './arguments.js';
import { valueCodec } from '../commands/command-fields.js';
import { JOURNALS_LEVEL } from '../cluster-version.js';
import type { JsonObject } from '../json/json-object.js';
import { refuseAt } from '../json/json-object.js';
import { readValue } from '../json/txn-fields.js';
import { checkJournalName, journalName, journalPrefix } from '../journal/journals.js';
import { uint } from '../msgpack/codec.js';
import { newKey } from '../auth/required-permission.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** Stores a value under the next index of a journal. The state machine assigns the index (journals.ts). */
export interface Append {
  readonly type: 'append';
  readonly journal: string;
  readonly value: Uint8Array;
}

export interface AppendDone {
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
  forms: [{ number: 7, level: JOURNALS_LEVEL, fields: { journal: journalName, value: valueCodec } }],
  needs: ({ journal }) => [newKey(journalPrefix(journal))],
  result,
  json: {
    append: (fields) => {
      const [journal, value] = [readName(fields), readValue(fields)];
      fields.end('journal, value');
      return { type: 'append', journal, value };
    },
  },
  build: {
    /** Adds an entry to a journal. A branch may have several of these for one journal. */
    append: (journal: string, value: Bytes): Append => {
      checkJournalName(journal);
      return { type: 'append', journal, value: ownedBytes(value, 'value') };
    },
  },
} satisfies OperationDescription<Append, AppendDone>;

function readName(fields: JsonObject): string {
  const name = fields.take('journal');
  if (typeof name !== 'string') return refuseAt(fields.at('journal'), 'must be the name of a journal');
  fields.checked('journal', () => checkJournalName(name));
  return name;
}
