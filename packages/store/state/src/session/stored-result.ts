/**
 * A command's result as a session or an idempotency key stores it: its encoding, the keys whose values it contains, and
 * what replaces it when one of those keys is erased (ERASURE.md, "Stored results").
 */
import {
  bin,
  type Codec,
  codec,
  type CommandResult,
  decodeAs,
  encodeAs,
  KEY_BYTES_MAX,
  list,
  resultBytesHint,
  resultCodec,
  TXN_OPERATIONS_MAX,
  type TxnCommand,
  type TxnOperationResult,
} from '@kvd/store-protocol';
import { keyBytes, keyText } from '@kvd/storage';
import { errorResult } from '../apply/batches.js';

type TxnResult = Extract<CommandResult, { readonly type: 'txn' }>;

export type StoredResult = CommandResult & {
  /**
   * The keys of a transaction's `add` operations, as key strings. A sum is a key's value, but its result does not name
   * the key. Absent without capability `erasure`, and if there was no space for them.
   */
  readonly counterKeys?: readonly string[];
};

/** The limit on the total length of one result's `counterKeys`. */
export const COUNTER_KEYS_BYTES_MAX = 64 * 1024;

/** The length of the hash of a command that is stored with its idempotency key. */
export const DIGEST_BYTES = 16;

/** Stands for the key of a sum that was stored without it. No real key is empty. */
export const UNKNOWN_KEY = '';

const NO_KEYS: readonly string[] = [];

const counterKeysCodec = list('counter keys', TXN_OPERATIONS_MAX, bin('counter key', KEY_BYTES_MAX));

/** The result as it is sent to clients, followed by the counter keys if there are any. */
const storedResultCodec: Codec<StoredResult> = codec(
  (out, stored) => {
    resultCodec.write(out, stored);
    if (stored.counterKeys !== undefined) counterKeysCodec.write(out, stored.counterKeys.map(keyBytes));
  },
  (reader) => {
    const result = resultCodec.read(reader);
    if (reader.remaining === 0) return result;
    return { ...result, counterKeys: counterKeysCodec.read(reader).map((key) => keyText(key)) };
  },
);

export function encodeStoredResult(stored: StoredResult): Uint8Array {
  return encodeAs(storedResultCodec, stored, resultBytesHint(stored));
}

/** @throws KvdError KVD_BAD_FRAME */
export function decodeStoredResult(bytes: Uint8Array): StoredResult {
  return decodeAs(storedResultCodec, bytes, 'result');
}

/** Adds the keys of the sums to the result that `command` has just produced. */
export function withCounterKeys(result: TxnResult, command: TxnCommand): StoredResult {
  if (!result.results.some(({ type }) => type === 'added')) return result;
  const branch = result.succeeded ? command.success : command.failure;
  const counterKeys = branch.flatMap((operation) =>
    operation.type === 'add' ? [keyText(operation.key)] : [],
  );
  const stored = { ...result, counterKeys };
  return counterKeysBytesOf(stored) > COUNTER_KEYS_BYTES_MAX ? result : stored;
}

export function counterKeysBytesOf({ counterKeys = NO_KEYS }: StoredResult): number {
  return counterKeys.reduce((sum, key) => sum + key.length, 0);
}

/** The result as the client first received it. */
export function withoutCounterKeys(stored: StoredResult): CommandResult {
  if (stored.counterKeys === undefined) return stored;
  const { counterKeys: _, ...result } = stored;
  return result;
}

/** The keys whose values the result contains, as key strings. A key may be listed twice. */
export function valueKeysOf(stored: StoredResult): readonly string[] {
  // Other results have only revisions, counts and ids. Errors may quote a value, but are never stored.
  if (stored.type !== 'txn' || !stored.results.some(containsValue)) return NO_KEYS;
  const keys = [...(stored.counterKeys ?? NO_KEYS)];
  for (const result of stored.results) {
    if (result.type === 'entry' && result.entry !== null) keys.push(keyText(result.entry.key));
    else if (result.type === 'added' && stored.counterKeys === undefined) keys.push(UNKNOWN_KEY);
  }
  return keys;
}

/** Every type is listed, so that a new one does not compile until it has been classified. */
function containsValue(result: TxnOperationResult): boolean {
  switch (result.type) {
    case 'entry':
      return result.entry !== null;
    case 'added':
      return true;
    // A job's id and a journal entry's index are parts of key names, which an erasure keeps.
    case 'enqueued':
    case 'appended':
    case 'put':
    case 'deleted':
    case 'job-moved':
    case 'job-changed':
    case 'wait-withdrawn':
    case 'wait-moved':
    case 'step-recorded':
    case 'job-canceled':
    case 'job-signaled':
    case 'wait-added':
      return false;
  }
}

/**
 * What is stored in place of a transaction's result that contained an erased value.
 *
 * Why this code: every released client knows it, does not retry after it, and does not conclude that nothing was done.
 * No result could be truthful instead, because an absent entry would claim that the key did not exist. The text is part
 * of the content hash, so it must never change.
 */
export function redacted(stored: StoredResult): CommandResult {
  const { revision, succeeded } = stored as TxnResult;
  return errorResult(
    'KVD_SEQUENCE_FORGOTTEN',
    `this request was applied (revision ${revision}, ${succeeded ? 'success' : 'failure'} branch), ` +
      'but an erasure has removed its result; do not repeat it as a new request',
  );
}

/** No other stored result has this code: the only other errors that are stored are fences. */
export function isRedacted(stored: StoredResult): boolean {
  return stored.type === 'error' && stored.code === 'KVD_SEQUENCE_FORGOTTEN';
}
