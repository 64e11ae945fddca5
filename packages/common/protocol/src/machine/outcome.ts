/** What became of a command, and how that is encoded for a retry with the same id, and for a client. */
import { CLUSTER_VERSION, supports } from '../cluster-version.js';
import { type ErrorCode, KvdError } from '../errors.js';
import { VALUE_BYTES_MAX } from '../limits.js';
import { bin, decodeAs, encodeAs, type OneOf, Union } from '../msgpack/codec.js';
import { MsgpackWriter } from '../msgpack/msgpack-writer.js';
import { errorCode, messageText } from '../requests/log-requests.js';
import { errorMessage, isError, messageOf } from '../text/error-text.js';
import { decodeRejection, encodeRejection, Rejection } from './rejection.js';
import {
  decodeValue,
  encodeValue,
  type PreparedValue,
  prepareValue,
  valueForCluster,
  withoutBufferPrefix,
  writeValue,
} from './values.js';

export type Outcome =
  | { readonly type: 'returned'; readonly value: unknown }
  | { readonly type: 'failed'; readonly code: ErrorCode; readonly message: string; readonly cause?: unknown }
  /** The machine applied the command in an earlier process, which did not get to store the outcome. */
  | { readonly type: 'missing' };

export const MISSING: Outcome = { type: 'missing' };
export const OUTCOME_BYTES_MAX = VALUE_BYTES_MAX + 16;

const STORED = {
  value: [1, { bytes: bin('result', VALUE_BYTES_MAX) }],
  undefined: [2, {}],
  failed: [3, { code: errorCode, message: messageText }],
  rejected: [4, { bytes: bin('rejection', VALUE_BYTES_MAX) }],
} as const;
const storedCodec = new Union<OneOf<typeof STORED>>('outcome', STORED);
const writer = new MsgpackWriter();

/**
 * A missing outcome has no bytes. Peers get these bytes too, so a Rejection is stored in full only at a cluster version
 * at which all of them can read that. Otherwise only the beginning of its message is.
 */
export function encodeOutcome(outcome: Outcome, clusterVersion = 0): Uint8Array {
  if (outcome.type === 'missing') return new Uint8Array(0);
  if (outcome.type === 'failed') {
    const { cause } = outcome;
    const isStorable = cause instanceof Rejection && supports(clusterVersion, 'stored-rejections');
    const bytes = isStorable ? encodeRejection(cause) : null;
    return encodeAs(
      storedCodec,
      bytes === null ? outcome : { type: 'rejected', bytes: valueForCluster(bytes, clusterVersion) },
    );
  }
  if (outcome.value === undefined) return encodeAs(storedCodec, { type: 'undefined' });
  try {
    if (supports(clusterVersion, 'buffer-values'))
      return encodeResult(prepareValue(outcome.value, 'its result'));
    const bytes = withoutBufferPrefix(encodeValue(outcome.value, 'its result'));
    return encodeAs(storedCodec, { type: 'value', bytes });
  } catch (error) {
    const message = `the command was applied, but ${messageOf(error)}`;
    return encodeAs(storedCodec, { type: 'failed', code: 'KVD_RESULT_LOST', message });
  }
}

/** The outcome of a call that has returned this value. */
export function encodeReturned(value: PreparedValue | undefined): Uint8Array {
  return value === undefined ? encodeAs(storedCodec, { type: 'undefined' }) : encodeResult(value);
}

/** What a client is told if the application's check or query has thrown this. It never throws. */
export function refusalOf(thrown: unknown): { readonly code: ErrorCode; readonly message: string } {
  try {
    if (thrown instanceof KvdError) return { code: thrown.code, message: thrown.message };
    if (isError(thrown)) return { code: 'KVD_BAD_REQUEST', message: String(thrown.message) };
  } catch {
    // A getter or a proxy has thrown.
  }
  return { code: 'KVD_BAD_REQUEST', message: errorMessage(thrown) };
}

/** Writes the same bytes as storedCodec, without encoding the value by itself first. */
function encodeResult(value: PreparedValue): Uint8Array {
  writer.begin(value.length);
  writer.array(2);
  writer.uint(STORED.value[0]);
  writer.binHeader(value.length);
  writeValue(writer, value);
  return writer.finish();
}

export function decodeOutcome(bytes: Uint8Array): Outcome {
  if (bytes.length === 0) return MISSING;
  const stored = decodeAs(storedCodec, bytes, 'outcome');
  if (stored.type === 'rejected') return rejected(decodeRejection(stored.bytes));
  if (stored.type === 'failed')
    return stored.code === 'KVD_REJECTED' ? rejected(new Rejection(stored.message)) : stored;
  return { type: 'returned', value: stored.type === 'value' ? decodeValue(stored.bytes) : undefined };
}

export function rejected(cause: Error): Outcome {
  return { type: 'failed', code: 'KVD_REJECTED', message: cause.message, cause };
}

/** The outcome as its caller gets it. A result may be a part of the state, which later commands would change. */
export function detached(outcome: Outcome): Outcome {
  if (outcome.type !== 'returned' || outcome.value === undefined || typeof outcome.value === 'number')
    return outcome;
  return decodeOutcome(encodeOutcome(outcome, CLUSTER_VERSION));
}

/** For the error of a command with an id. A caller that is repeating the command must not take "nothing was done" for its outcome. */
export function withIdCaveat(error: KvdError): KvdError {
  const hasNoOutcome = ['KVD_UNAVAILABLE', 'KVD_OVERLOADED', 'KVD_CLOSED'].includes(error.code);
  if (hasNoOutcome && error.outcome === 'not-done')
    error.message += '. An earlier call with this id may still have been applied: repeat it to find out';
  return error;
}

export function errorOf({ code, message, cause }: Extract<Outcome, { type: 'failed' }>): KvdError {
  const error = new KvdError(code, message);
  if (cause !== undefined) error.cause = cause;
  return error;
}
