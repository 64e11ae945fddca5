/**
 * The description of one operation of a transaction. Everything that has to know all operations reads it:
 * codecs, levels, rights, checks, JSON, kvctl and the client. What an operation does is in
 * packages/store/src/running/apply/txn.ts.
 */
import type { JsonFields } from '../json/entry-json.js';
import type { JsonObject } from '../json/json-object.js';
import type { Codec, Fields } from '../msgpack/codec.js';
import type { Need } from '../rights/need.js';

interface Tagged {
  readonly type: string;
}

/** Fields by their names, in the order in which they are written, or a codec. */
type Table<T extends Tagged> = Fields<Omit<T, 'type'>> | Codec<T>;

/** The bytes of an operation: an array of the number and the fields. */
export interface Form<Op extends Tagged> {
  /** The number never changes: it is in the logs of running clusters. */
  readonly number: number;
  /** Only commands of this level or a higher one contain the form (levels.ts). */
  readonly level: number;
  /** Fields refuse what no operation may have, when they are written and when they are read. */
  readonly fields: Table<Op>;
  /** Which operations have this form. Absent: all that are left. */
  readonly isFor?: (operation: Op) => boolean;
}

/** What an operation returns. Operations may share one. */
export interface ResultDescription<Result extends Tagged> {
  readonly type: Result['type'];
  /** The number never changes: results are kept on disk. */
  readonly number: number;
  readonly fields: Table<Result>;
  readonly json: (result: Result) => JsonFields;
  readonly hasChanged: (result: Result) => boolean;
  /** About how many bytes the result takes, if it may be long. */
  readonly bytesHint?: (result: Result) => number;
}

export interface OperationDescription<Op extends Tagged, Result extends Tagged> {
  /** The first that fits is written. */
  readonly forms: readonly Form<Op>[];
  /**
   * The keys that it reads or writes, and the leases that it uses. Rights follow from them. A branch may write
   * each key once.
   */
  readonly needs: (operation: Op) => readonly Need[];
  readonly result: ResultDescription<Result>;
  /** Its names in JSON, each with what reads the fields. */
  readonly json: Readonly<Record<string, (fields: JsonObject) => Op>>;
  /** Its names in `op` of @kvd/client, each with what makes the operation of a program's arguments. */
  readonly build: Readonly<Record<string, (...given: never[]) => Op>>;
}
