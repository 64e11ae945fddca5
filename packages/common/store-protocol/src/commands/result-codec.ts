/**
 * The binary encoding of command results: what the state machine returns when it applies a command from the log.
 * Results are sent to clients and other replicas. The state machine also stores them, to answer a retry without
 * applying the command again (safety rule S8 in PROTOCOL.md: exactly once). This is therefore also an on-disk format,
 * and type numbers never change.
 */
import {
  bool,
  codec,
  type Codec,
  decodeAs,
  encodeAs,
  errorCode,
  list,
  messageText,
  str,
  stringEnum,
  uint,
  Union,
} from '@kvd/protocol';
import { STORED_RESPONSE_BYTES_MAX, TXN_OPERATIONS_MAX } from '../limits.js';
import {
  hasChanged,
  operationResultCodec,
  resultPayloadBytes,
  type TxnOperationResult,
} from '../operations/operations.js';
import type { CommandResult, OperationOutcome, Revision } from './commands.js';

/** The estimated size of the result of one transaction operation, without the keys and values in it. */
const OPERATION_RESULT_OVERHEAD_BYTES = 48;

/**
 * The answer to a client that asks what became of an earlier write. `never`: the write was not applied and never will
 * be. `answered`: the client has received the result, which has since been discarded. `forgotten`: the session is gone,
 * so the outcome is unknown. '' marks an unused wire number.
 */
const statusCodec = stringEnum<OperationOutcome['status']>('outcome', [
  '',
  'applied',
  'never',
  'answered',
  'forgotten',
]);

/** An outcome is two MessagePack values: the status, then the write's result if it is `applied`, or else nil. */
const OUTCOME_WIDTH = 2;
const outcome: Codec<OperationOutcome> = codec(
  (out, value) => {
    statusCodec.write(out, value.status);
    if (value.status === 'applied') plainResult.write(out, value.result);
    else out.nil();
  },
  (reader) => {
    const status = statusCodec.read(reader);
    if (status === 'applied') return { status, result: plainResult.read(reader) };
    if (!reader.readNil()) reader.refuse(`an outcome of '${status}' has no result`);
    return { status };
  },
  OUTCOME_WIDTH,
);

const revision = uint('revision');
/** A handwritten codec, for speed: every put has such a result. */
const put: Codec<Extract<CommandResult, { readonly type: 'put' }>> = codec(
  (out, result) => out.uint(result.revision),
  (reader) => ({ type: 'put', revision: reader.readUint('revision') }),
);
/** Every result type but `outcome`, as [type number on the wire, fields]. */
const plainResults = {
  put: [1, put],
  deleted: [2, { revision, deleted: uint('deleted') }],
  session: [3, { session: uint('session') }],
  done: [4, {}],
  error: [5, { code: errorCode, message: messageText }],
  txn: [
    6,
    {
      revision,
      succeeded: bool('succeeded'),
      results: list('results', TXN_OPERATIONS_MAX, operationResultCodec),
    },
  ],
  lease: [7, { lease: uint('lease'), ttlMs: uint('time to live') }],
  // The result of a guarded command (one with preconditions, for the etcd API) that creates no revision.
  applied: [9, { revision, lease: uint('lease') }],
  erased: [10, { id: uint('erasure id'), revision, erased: uint('erased') }],
  response: [11, { text: str('response', STORED_RESPONSE_BYTES_MAX) }],
} as const;

/** Any result but `outcome`. An `outcome` contains one of these, so results nest only one level deep. */
const plainResult: Codec<CommandResult> = new Union<Exclude<CommandResult, { type: 'outcome' }>>(
  'result',
  plainResults,
) as Codec<CommandResult>;

export const resultCodec: Codec<CommandResult> = new Union<CommandResult>('result', {
  ...plainResults,
  outcome: [8, { outcome }],
});

export function encodeResult(result: CommandResult): Uint8Array {
  return encodeAs(resultCodec, result, resultBytesHint(result));
}

/** @throws KvdError KVD_BAD_FRAME */
export function decodeResult(bytes: Uint8Array): CommandResult {
  return decodeAs(resultCodec, bytes, 'result');
}

/** Estimates the size of a result, to size the write buffer. Only transactions count: other results are small. */
export function resultBytesHint(result: CommandResult): number {
  if (result.type === 'outcome' && result.outcome.status === 'applied')
    return resultBytesHint(result.outcome.result);
  if (result.type !== 'txn') return 0;
  let bytes = 0;
  for (const operationResult of result.results) bytes += operationResultBytesHint(operationResult);
  return bytes;
}

/** About how many bytes the result of one operation takes. */
export function operationResultBytesHint(operationResult: TxnOperationResult): number {
  return OPERATION_RESULT_OVERHEAD_BYTES + resultPayloadBytes(operationResult);
}

/** The revision that a command created; 0 if it changed nothing, or if its result does not report one. */
export function createdRevisionOf(result: CommandResult): Revision {
  if (result.type === 'put' || result.type === 'erased') return result.revision;
  if (result.type === 'deleted') return result.deleted > 0 ? result.revision : 0;
  return result.type === 'txn' && result.results.some(hasChanged) ? result.revision : 0;
}
