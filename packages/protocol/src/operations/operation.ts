/**
 * The descriptor of one transaction operation. All code that must handle every operation is driven by it: codecs,
 * cluster versions, authorization, validation, JSON, kvctl and the client. The operations themselves are implemented in
 * packages/state/src/kv/txn.ts.
 */
import type { JsonFields } from '../json/entry-json.js';
import type { JsonObject } from '../json/json-object.js';
import type { Codec, Fields } from '../msgpack/codec.js';
import type { RequiredPermission } from '../auth/required-permission.js';

interface Tagged {
  readonly type: string;
}

/** Fields by their names, in the order in which they are written, or a codec. */
type Table<T extends Tagged> = Fields<Omit<T, 'type'>> | Codec<T>;

/** One binary encoding of an operation: an array of its type number and its fields. */
export interface OperationEncoding<Op extends Tagged> {
  /** The number never changes: it is in the logs of running clusters. */
  readonly number: number;
  /** Only commands of this cluster version or higher may contain this encoding (cluster-version.ts). */
  readonly clusterVersion: number;
  /** The field codecs reject invalid values, on both encoding and decoding. */
  readonly fields: Table<Op>;
  /** Selects the operations that use this encoding. If absent, all remaining ones. */
  readonly matches?: (operation: Op) => boolean;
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
  /** The first matching encoding is used. */
  readonly encodings: readonly OperationEncoding<Op>[];
  /**
   * The keys that the operation reads or writes, and the leases that it uses. The required permissions are derived from
   * them. A branch may write each key only once.
   */
  readonly requiredPermissions: (operation: Op) => readonly RequiredPermission[];
  readonly result: ResultDescription<Result>;
  /** Its names in JSON, each with the function that parses its fields. */
  readonly json: Readonly<Record<string, (fields: JsonObject) => Op>>;
  /**
   * Its names in `op` of @kvd/client, each with the function that builds the operation from the application's
   * arguments.
   */
  readonly build: Readonly<Record<string, (...args: never[]) => Op>>;
}
