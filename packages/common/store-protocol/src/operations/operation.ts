/**
 * The descriptor of one type of transaction operation, such as put or enqueue. Each operation has a file in this folder
 * that exports an OperationDescription. The descriptors drive all code that must handle every operation: codecs,
 * cluster version checks, authorization, validation, JSON, kvctl and the client. The operations are executed in
 * packages/store/state/src/kv/txn.ts.
 */
import type { Codec, Fields, JsonObject } from '@kvd/protocol';
import type { JsonFields } from '../json/entry-json.js';
import type { RequiredPermission } from '../auth/required-permission.js';

interface Tagged {
  readonly type: string;
}

/** A codec for each field, in wire order, or one handwritten codec for all fields. */
type Table<T extends Tagged> = Fields<Omit<T, 'type'>> | Codec<T>;

/** One binary encoding of an operation: an array of its type number and its fields. */
export interface OperationEncoding<Op extends Tagged> {
  /** The number never changes: it is in the logs of running clusters. */
  readonly number: number;
  /** The lowest cluster version (the feature level that all members support) that allows this encoding. */
  readonly clusterVersion: number;
  /** The field codecs reject invalid values, on both encoding and decoding. */
  readonly fields: Table<Op>;
  /** Whether an operation uses this encoding. If absent, every operation that no earlier encoding matched does. */
  readonly matches?: (operation: Op) => boolean;
}

/** Describes the result of an operation. Several operations may share one result type. */
export interface ResultDescription<Result extends Tagged> {
  readonly type: Result['type'];
  /** The number never changes: results are kept on disk. */
  readonly number: number;
  readonly fields: Table<Result>;
  readonly json: (result: Result) => JsonFields;
  /** Whether the operation changed any key, judging by its result. */
  readonly hasChanged: (result: Result) => boolean;
  /** About how many bytes the result takes, if it may be long. */
  readonly bytesHint?: (result: Result) => number;
}

export interface OperationDescription<Op extends Tagged, Result extends Tagged> {
  /** The first matching encoding is used. */
  readonly encodings: readonly OperationEncoding<Op>[];
  /**
   * The keys that the operation reads or writes, and the leases that it uses. The required permissions are derived from
   * them. A branch may write each key only once.
   */
  readonly requiredPermissions: (operation: Op) => readonly RequiredPermission[];
  readonly result: ResultDescription<Result>;
  /** The operation's names in a JSON transaction, such as `deletePrefix`, each with the parser for its fields. */
  readonly json: Readonly<Record<string, (fields: JsonObject) => Op>>;
  /** The builders that @kvd/client exports on its `op` object, such as `op.put(key, value)`. */
  readonly build: Readonly<Record<string, (...args: never[]) => Op>>;
}
