/**
 * The types of a history: what clients asked of a key-value store, when, and what they were told. The fields
 * are those of the JSON lines in CHECKER.md.
 */

/** A value, or null when there is none. See text.ts for values that are not UTF-8. */
export type Value = string | null;

/**
 * - ok: the operation was done and answered.
 * - fail: it was certainly not done and never will be.
 * - unknown: it may have taken effect, may do so at any later time, or never.
 */
export type Outcome = 'ok' | 'fail' | 'unknown';

/** What a read was told of a key that exists. */
export interface EntryRead {
  readonly key: string;
  readonly value: string;
  /** Revision of the last write of the key. */
  readonly modRevision?: number;
  /** Number of writes since the key was created; the first is 1. */
  readonly version?: number;
}

export type Comparison = '=' | '!=' | '<' | '>';

/** Numbers of an entry that a transaction can compare. All are 0 for an absent key. */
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

/** What a client asks. */
export type Call =
  | { readonly op: 'get'; readonly key: string }
  | { readonly op: 'put'; readonly key: string; readonly value: string }
  | { readonly op: 'delete'; readonly key: string }
  /** Sets `value` if the present value is `expected`. Null means absent: as `value`, it deletes the key. */
  | { readonly op: 'cas'; readonly key: string; readonly expected: Value; readonly value: Value }
  /** Appends to the value. An absent value counts as empty. */
  | { readonly op: 'append'; readonly key: string; readonly value: string }
  /**
   * Reads the entries whose keys begin with `prefix`, in the order of the keys' bytes. `limit` 0 or absent:
   * all.
   */
  | { readonly op: 'scan'; readonly prefix: string; readonly limit?: number }
  | { readonly op: 'delete-prefix'; readonly prefix: string }
  /** Adds to the decimal number in the value. An absent value counts as 0. */
  | { readonly op: 'add'; readonly key: string; readonly delta: string }
  /**
   * Does everything at one moment: `success` if all compares hold, otherwise `failure`. Each action sees what
   * the ones before left.
   */
  | {
      readonly op: 'txn';
      readonly compares: readonly Compare[];
      readonly success: readonly Action[];
      readonly failure: readonly Action[];
    };

/** An action in a transaction. See Call. */
export type Action = Extract<Call, { op: 'get' | 'put' | 'delete' | 'add' | 'scan' | 'delete-prefix' }>;

/**
 * What a client may be told of an operation that was done. `Operation` says which fields belong to which
 * operation.
 */
export interface Answer {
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
  /** The revision that a mutation took. If it changed nothing, the store's present revision. */
  readonly revision?: number;
}

/** What the client was told of one action in a transaction. Absent fields were not told. */
export type ActionResult = Pick<Answer, 'value' | 'modRevision' | 'version' | 'entries' | 'deleted'>;

interface Common {
  /** The client that asked. A client may have several operations under way. */
  readonly client: string;
  /** When it asked, in any unit, by one clock for the whole history. */
  readonly start: number;
  /**
   * When the client was answered or gave up. Null: never. An operation with an unknown outcome stays open
   * whatever `end` says.
   */
  readonly end: number | null;
  readonly outcome: Outcome;
  /** What the client was told of a failure, for people. */
  readonly error?: string;
  /** The line in a file, for people. */
  readonly line?: number;
}

/** A call of the kind `Op`, and the fields of the answer that belong to it. */
type Answered<Op, Told extends keyof Answer> = Common & Extract<Call, { op: Op }> & Pick<Answer, Told>;

export type TxnOperation = Answered<'txn', 'succeeded' | 'results' | 'revision'>;

export type Operation =
  | Answered<'get', 'value' | 'modRevision' | 'version'>
  | Answered<'put', 'revision'>
  | Answered<'delete', 'deleted' | 'revision'>
  | Answered<'cas', 'swapped' | 'revision'>
  | Answered<'append', 'revision'>
  | Answered<'scan', 'entries'>
  | Answered<'delete-prefix', 'deleted' | 'revision'>
  | Answered<'add', 'value' | 'revision'>
  | TxnOperation;

/** What a replica holds under a key at the end, when every replica has caught up. */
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
  /** Reads of every key on every replica, or none. */
  readonly finals?: readonly FinalRead[];
  /** What every key holds at the beginning. Default: null, absent. */
  readonly initial?: Value;
  /**
   * The store's revision at the beginning. Set it only when the history has every mutation since. More
   * revisions than mutations then mean that one was applied twice.
   */
  readonly baseRevision?: number;
}

/** The largest number of operations that a history may have. */
export const OPERATIONS_MAX = 5_000_000;

/**
 * Says why a text or an object is not a valid history. `line` counts from 1, and is 0 when the error is not
 * about a line.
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

/** The field without which an answer says nothing. */
const NEEDED: Partial<Record<Call['op'], keyof Answer>> = {
  get: 'value',
  scan: 'entries',
  cas: 'swapped',
  txn: 'succeeded',
};

/** The name of a field that this operation needs because its outcome is `ok`, and does not have. */
export function missingField(operation: Operation & Answer): string | undefined {
  if (operation.outcome !== 'ok') return undefined;
  if (operation.end === null) return 'end';
  const needed = NEEDED[operation.op];
  return needed && operation[needed] === undefined ? needed : undefined;
}

export function malformed(what: string): HistoryError {
  return new HistoryError('HISTORY_MALFORMED', what);
}

/** @throws HistoryError when `count` is above `max` */
export function checkSize(count: number, max: number, what: string, line = 0): void {
  if (count > max) throw new HistoryError('HISTORY_TOO_LARGE', `more than ${max} ${what}`, line);
}

/** What every key holds at the beginning. */
export function initialOf(history: History): Value {
  return history.initial ?? null;
}
