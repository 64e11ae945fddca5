/**
 * The types of an operation history: the requests that clients sent to a key-value store, their timing, and the
 * responses. The fields match the JSON lines described in CHECKER.md.
 *
 * A history is the input of the linearizability checker, as in Jepsen. Revisions, versions and transactions are as in
 * etcd. A mutation is any operation that may write.
 */

/** A value, or null if the key does not exist. Bytes that are not UTF-8 are escaped into a string (text.ts). */
export type Value = string | null;

/**
 * - ok: the operation was executed and acknowledged.
 * - fail: it was definitely not executed and never will be.
 * - unknown: it may have taken effect, may do so at any later time, or never.
 */
export type Outcome = 'ok' | 'fail' | 'unknown';

/** An existing entry, as returned by a read. */
export interface EntryRead {
  readonly key: string;
  readonly value: string;
  /** Revision of the last write of the key. */
  readonly modRevision?: number;
  /** Number of writes since the key was created; the first is 1. */
  readonly version?: number;
}

export type Comparison = '=' | '!=' | '<' | '>';

/** The numeric fields of an entry that a transaction can compare. All are 0 for an absent key. */
export type CompareNumber = 'version' | 'create-revision' | 'mod-revision' | 'lease';

/**
 * A condition on a key. A transaction takes its first branch if all conditions hold. Values are ordered by
 * their bytes. An absent key has no value, so only `!=` holds for it.
 */
export type Compare =
  | { readonly key: string; readonly target: 'exists'; readonly exists: boolean }
  | {
      readonly key: string;
      readonly target: 'value';
      readonly comparison: Comparison;
      readonly value: string;
    }
  | {
      readonly key: string;
      readonly target: CompareNumber;
      readonly comparison: Comparison;
      readonly number: number;
    };

/** A client request. */
export type OperationRequest =
  | { readonly op: 'get'; readonly key: string }
  | { readonly op: 'put'; readonly key: string; readonly value: string }
  | { readonly op: 'delete'; readonly key: string }
  /** Sets `value` if the current value is `expected`. Null means absent: as `value`, it deletes the key. */
  | { readonly op: 'cas'; readonly key: string; readonly expected: Value; readonly value: Value }
  /** Appends to the value. An absent value counts as empty. */
  | { readonly op: 'append'; readonly key: string; readonly value: string }
  /**
   * Reads the entries whose keys begin with `prefix`, in byte order. If `limit` is 0 or absent, it reads all of them.
   */
  | { readonly op: 'scan'; readonly prefix: string; readonly limit?: number }
  | { readonly op: 'delete-prefix'; readonly prefix: string }
  /** Adds to the decimal number in the value. An absent value counts as 0. */
  | { readonly op: 'add'; readonly key: string; readonly delta: string }
  /**
   * Atomically executes `success` if all compares hold, otherwise `failure`. Each action sees the effects of the
   * preceding ones.
   */
  | {
      readonly op: 'txn';
      readonly compares: readonly Compare[];
      readonly success: readonly Action[];
      readonly failure: readonly Action[];
    };

/** An action in a transaction: one of these kinds of `OperationRequest`. */
export type Action = Extract<
  OperationRequest,
  { op: 'get' | 'put' | 'delete' | 'add' | 'scan' | 'delete-prefix' }
>;

/**
 * All fields that the response to an executed operation can have. `Operation` defines which fields belong to which kind
 * of operation.
 */
export interface ResponseFields {
  /** For get: the value, null if absent. For add: the sum. */
  readonly value?: Value;
  /** For get of a key that exists. */
  readonly modRevision?: number;
  /** For get of a key that exists. */
  readonly version?: number;
  /** For scan. */
  readonly entries?: readonly EntryRead[];
  /** For cas: whether the comparison held. */
  readonly swapped?: boolean;
  /** For delete and delete-prefix: the number of keys that existed. */
  readonly deleted?: number;
  /** For txn: whether all compares held. */
  readonly succeeded?: boolean;
  /** For txn: one result for each action of the branch that was taken. */
  readonly results?: readonly ActionResult[];
  /** The revision assigned to a mutation, or the store's current revision if it changed nothing. */
  readonly revision?: number;
}

/** The result of one action in a transaction. Fields that were not reported to the client are absent. */
export type ActionResult = Pick<ResponseFields, 'value' | 'modRevision' | 'version' | 'entries' | 'deleted'>;

interface OperationBase {
  /** The client that sent the request. A client may have several operations in flight. */
  readonly client: string;
  /** When the request was sent, in any unit. The whole history must use one clock. */
  readonly start: number;
  /**
   * When the client received the response or gave up, or null if it never did. An operation with an unknown outcome may
   * still take effect after `end`.
   */
  readonly end: number | null;
  readonly outcome: Outcome;
  /** The error that the client received, for display. */
  readonly error?: string;
  /** The line number in the history file, for display. */
  readonly line?: number;
}

/** A request of kind `Op`, together with the response fields that belong to it. */
type OperationOfKind<Op, ResponseField extends keyof ResponseFields> = OperationBase &
  Extract<OperationRequest, { op: Op }> &
  Pick<ResponseFields, ResponseField>;

export type TxnOperation = OperationOfKind<'txn', 'succeeded' | 'results' | 'revision'>;

export type Operation =
  | OperationOfKind<'get', 'value' | 'modRevision' | 'version'>
  | OperationOfKind<'put', 'revision'>
  | OperationOfKind<'delete', 'deleted' | 'revision'>
  | OperationOfKind<'cas', 'swapped' | 'revision'>
  | OperationOfKind<'append', 'revision'>
  | OperationOfKind<'scan', 'entries'>
  | OperationOfKind<'delete-prefix', 'deleted' | 'revision'>
  | OperationOfKind<'add', 'value' | 'revision'>
  | TxnOperation;

/** The value of a key on one replica at the end of the run, after every replica has caught up. */
export interface FinalRead {
  readonly replica: string;
  readonly key: string;
  readonly value: Value;
  readonly modRevision?: number;
  readonly version?: number;
  readonly line?: number;
}

export interface History {
  readonly operations: readonly Operation[];
  /** The final state: either one read for every key on every replica, or no reads at all. */
  readonly finals?: readonly FinalRead[];
  /** The initial value of every key. Default: null (absent). */
  readonly initial?: Value;
  /**
   * The store's revision at the start of the history. Set it only if the history contains every mutation since then. If
   * the revision then grows by more than the number of mutations, the checker reports that one was applied twice.
   */
  readonly baseRevision?: number;
}

/** The largest number of operations that a history may have. */
export const OPERATIONS_MAX = 5_000_000;

/**
 * Thrown when a text or an object is not a valid history. `line` counts from 1, and is 0 if the error does not concern
 * a particular line.
 */
export class HistoryError extends Error {
  constructor(
    readonly code: 'HISTORY_MALFORMED' | 'HISTORY_TOO_LARGE',
    message: string,
    readonly line = 0,
  ) {
    super(line > 0 ? `line ${line}: ${message}` : message);
    this.name = 'HistoryError';
  }
}

/** The field that the response to each kind of operation must have. */
const REQUIRED_FIELD: Partial<Record<OperationRequest['op'], keyof ResponseFields>> = {
  get: 'value',
  scan: 'entries',
  cas: 'swapped',
  txn: 'succeeded',
};

/** Returns the name of a field that the operation lacks although its outcome `ok` requires it. */
export function missingField(operation: Operation & ResponseFields): string | undefined {
  if (operation.outcome !== 'ok') return undefined;
  if (operation.end === null) return 'end';
  const needed = REQUIRED_FIELD[operation.op];
  return needed && operation[needed] === undefined ? needed : undefined;
}

export function malformed(what: string): HistoryError {
  return new HistoryError('HISTORY_MALFORMED', what);
}

/** @throws HistoryError when `count` is above `max` */
export function checkSize(count: number, max: number, what: string, line = 0): void {
  if (count > max) throw new HistoryError('HISTORY_TOO_LARGE', `more than ${max} ${what}`, line);
}

/** Returns the initial value of every key. */
export function initialValueOf(history: History): Value {
  return history.initial ?? null;
}
