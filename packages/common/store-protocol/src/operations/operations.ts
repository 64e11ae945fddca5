/**
 * The registry of transaction operations. To add one, describe it in its own file and list it in `Operations` and
 * `DESCRIPTIONS`. The type checker then points out every place that must implement it.
 *
 * The descriptions (operation.ts) yield the binary codecs, the JSON parsers and the client's `op` builders. An
 * operation may have several encodings, each allowed from some cluster version (the feature level that all members
 * support) on. A "branch" is a transaction's list of operations for success, or for failure.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import { codec, type Codec, type JsonObject, KvdError, typed, Union, type Variants } from '@kvd/protocol';
import type { JsonFields } from '../json/entry-json.js';
import type { RequiredPermission } from '../auth/required-permission.js';
import { type Add, type AddDone, add } from './add.js';
import { type AddWait, addWait, type CallJob, callJob, type WaitAdded } from './add-wait.js';
import { InvalidOptionError, checkOptions } from './arguments.js';
import { type Append, type AppendDone, append } from './append.js';
import { type CancelJob, cancelJob, type JobCanceled } from './cancel-job.js';
import { type Delete, type DeleteDone, deletion } from './delete.js';
import { type DeleteRange, rangeDeletion } from './delete-range.js';
import { type Enqueue, type EnqueueDone, enqueue } from './enqueue.js';
import { type Get, type GetDone, get } from './get.js';
import {
  type CompleteJob,
  completeJob,
  type FailJob,
  failJob,
  type JobChanged,
  type ReleaseJob,
  releaseJob,
  type RemoveJob,
  removeJob,
  type RequestCancel,
  requestCancel,
  type ResumeJob,
  resumeJob,
  type RetryJob,
  retryJob,
  type RunJobNow,
  runJobNow,
  type SuspendJob,
  suspendJob,
} from './job-events.js';
import { type JobMoved, type MoveJob, moveJob } from './move-job.js';
import { type MoveWait, moveWait, type WaitMoved } from './move-wait.js';
import type { OperationDescription, ResultDescription } from './operation.js';
import { type Put, type PutDone, put } from './put.js';
import { type RecordStep, recordStep, type StepRecorded } from './record-step.js';
import { type JobSignaled, type SignalJob, signalJob } from './signal-job.js';
import { type WaitWithdrawn, type WithdrawWait, withdrawWait } from './withdraw-wait.js';

/** Each operation with its result. */
export interface Operations {
  readonly put: readonly [Put, PutDone];
  readonly add: readonly [Add, AddDone];
  readonly delete: readonly [Delete, DeleteDone];
  readonly 'delete-range': readonly [DeleteRange, DeleteDone];
  readonly get: readonly [Get, GetDone];
  readonly append: readonly [Append, AppendDone];
  readonly enqueue: readonly [Enqueue, EnqueueDone];
  readonly 'move-job': readonly [MoveJob, JobMoved];
  readonly 'cancel-job': readonly [CancelJob, JobCanceled];
  readonly 'signal-job': readonly [SignalJob, JobSignaled];
  readonly 'add-wait': readonly [AddWait, WaitAdded];
  readonly 'call-job': readonly [CallJob, WaitAdded];
  readonly 'complete-job': readonly [CompleteJob, JobChanged];
  readonly 'fail-job': readonly [FailJob, JobChanged];
  readonly 'release-job': readonly [ReleaseJob, JobChanged];
  readonly 'suspend-job': readonly [SuspendJob, JobChanged];
  readonly 'retry-job': readonly [RetryJob, JobChanged];
  readonly 'run-job-now': readonly [RunJobNow, JobChanged];
  readonly 'remove-job': readonly [RemoveJob, JobChanged];
  readonly 'record-step': readonly [RecordStep, StepRecorded];
  readonly 'resume-job': readonly [ResumeJob, JobChanged];
  readonly 'request-cancel': readonly [RequestCancel, JobChanged];
  readonly 'withdraw-wait': readonly [WithdrawWait, WaitWithdrawn];
  readonly 'move-wait': readonly [MoveWait, WaitMoved];
}

const DESCRIPTIONS = {
  put,
  add,
  delete: deletion,
  'delete-range': rangeDeletion,
  get,
  append,
  enqueue,
  'move-job': moveJob,
  'cancel-job': cancelJob,
  'signal-job': signalJob,
  'add-wait': addWait,
  'call-job': callJob,
  'complete-job': completeJob,
  'fail-job': failJob,
  'release-job': releaseJob,
  'suspend-job': suspendJob,
  'retry-job': retryJob,
  'run-job-now': runJobNow,
  'remove-job': removeJob,
  'record-step': recordStep,
  'resume-job': resumeJob,
  'request-cancel': requestCancel,
  'withdraw-wait': withdrawWait,
  'move-wait': moveWait,
} satisfies {
  readonly [Type in keyof Operations]: OperationDescription<Operations[Type][0], Operations[Type][1]>;
};

/**
 * An operation of a transaction, as the functions of `op` create it. Operations are applied in order, and each sees the
 * effects of the earlier ones. A branch may change each key only once.
 */
export type TxnOperation = Operations[keyof Operations][0];
/** One result for each operation of the branch that was applied, in order. */
export type TxnOperationResult = Operations[keyof Operations][1];

type Description = OperationDescription<TxnOperation, TxnOperationResult>;
type Result = ResultDescription<TxnOperationResult>;

const DESCRIPTION_ENTRIES = Object.entries(DESCRIPTIONS) as unknown as readonly (readonly [
  TxnOperation['type'],
  Description,
])[];
const DESCRIPTIONS_BY_TYPE: ReadonlyMap<string, Description> = new Map(DESCRIPTION_ENTRIES);
const RESULT_DESCRIPTIONS_BY_TYPE: ReadonlyMap<string, Result> = new Map(
  DESCRIPTION_ENTRIES.map(([, { result }]) => [result.type, result]),
);

function descriptionOf(operation: TxnOperation): Description {
  const description = DESCRIPTIONS_BY_TYPE.get(operation.type);
  if (description !== undefined) return description;
  throw unknownOperationError(operation);
}

function resultDescriptionOf({ type }: TxnOperationResult): Result {
  return RESULT_DESCRIPTIONS_BY_TYPE.get(type) as Result;
}

/** A caller in plain JavaScript may pass an operation type that does not exist. */
function unknownOperationError({ type }: TxnOperation): KvdError {
  return new KvdError('KVD_BAD_REQUEST', `unknown transaction operation '${type}'`);
}

/** The codec of one encoding of an operation. */
interface EncodingCodec {
  /** The type number on the wire. */
  readonly number: number;
  /** The lowest cluster version that accepts this encoding. */
  readonly clusterVersion: number;
  /** The length of the MessagePack array: the type number and the fields. */
  readonly length: number;
  readonly fields: Codec<TxnOperation>;
  /** Whether this encoding is for that operation. The first encoding that matches is used. */
  readonly matches: (operation: TxnOperation) => boolean;
}

const ENCODINGS: ReadonlyMap<string, readonly EncodingCodec[]> = new Map(
  DESCRIPTION_ENTRIES.map(([type, { encodings }]) => [
    type,
    encodings.map(({ number, clusterVersion, fields, matches = () => true }) => {
      const fieldsCodec = typed<TxnOperation>(type, fields);
      return { number, clusterVersion, length: 1 + fieldsCodec.width, fields: fieldsCodec, matches };
    }),
  ]),
);

function encodingOf(operation: TxnOperation): EncodingCodec {
  const encoding = ENCODINGS.get(operation.type)?.find(({ matches }) => matches(operation));
  if (encoding !== undefined) return encoding;
  throw unknownOperationError(operation);
}

/** The lowest cluster version whose commands may contain the operation. */
export function clusterVersionOfOperation(operation: TxnOperation): number {
  return encodingOf(operation).clusterVersion;
}

/**
 * The codec for operations in a command of this cluster version. All members at that version must accept the same
 * commands, so none may decode an operation of a higher version.
 */
export function operationCodec(clusterVersion: number): Codec<TxnOperation> {
  const byNumber: (EncodingCodec | undefined)[] = [];
  for (const encoding of [...ENCODINGS.values()].flat())
    if (encoding.clusterVersion <= clusterVersion) byNumber[encoding.number] = encoding;
  const lengthMax = Math.max(...byNumber.map((encoding) => encoding?.length ?? 0));
  return codec(
    (out, operation) => {
      const encoding = encodingOf(operation);
      if (encoding.clusterVersion > clusterVersion)
        throw new KvdError(
          'KVD_INTERNAL',
          `cannot encode operation '${operation.type}' at cluster version ${clusterVersion}`,
        );
      out.array(encoding.length);
      out.uint(encoding.number);
      encoding.fields.write(out, operation);
    },
    (reader) => {
      const length = reader.readArrayHeader(lengthMax, 'operation');
      const number = reader.readUint('operation type');
      const encoding = byNumber[number];
      if (encoding === undefined || encoding.length !== length)
        return reader.refuse(`no operation has type ${number} and ${length} fields`);
      return encoding.fields.read(reader);
    },
  );
}

export const operationResultCodec: Codec<TxnOperationResult> = new Union<TxnOperationResult>(
  'result of an operation',
  Object.fromEntries(
    [...RESULT_DESCRIPTIONS_BY_TYPE].map(([type, { number, fields }]) => [type, [number, fields]]),
  ) as unknown as Variants<TxnOperationResult>,
);

/** The keys that the operation reads or writes, and the leases that it uses. */
export function requiredPermissionsOfOperation(operation: TxnOperation): readonly RequiredPermission[] {
  return descriptionOf(operation).requiredPermissions(operation);
}

/** The JSON form of the result of one operation. */
export function txnOperationJson(result: TxnOperationResult): JsonFields {
  return resultDescriptionOf(result).json(result);
}

/** Did the operation change the state? */
export function hasChanged(result: TxnOperationResult): boolean {
  return resultDescriptionOf(result).hasChanged(result);
}

/** About how many bytes the keys and values of a result take. */
export function resultPayloadBytes(result: TxnOperationResult): number {
  return resultDescriptionOf(result).bytesHint?.(result) ?? 0;
}

/** The JSON names of operations, each with the function that parses its fields. */
export const OPERATION_READERS: ReadonlyMap<string, (fields: JsonObject) => TxnOperation> = new Map(
  DESCRIPTION_ENTRIES.flatMap(([, { json }]) => Object.entries(json)),
);

type Builders = (typeof DESCRIPTIONS)[keyof Operations]['build'];
/** Turns `A | B` into `A & B`, to merge the `build` objects of all operations into the type of `op`. */
type UnionToIntersection<Union> = (Union extends unknown ? (each: Union) => void : never) extends (
  all: infer All,
) => void
  ? All
  : never;

/** Builders for the operations of a transaction. The client exports them with a typed `enqueue`. */
export const op = Object.fromEntries(
  DESCRIPTION_ENTRIES.flatMap(([, { build }]) => Object.entries(build)).map(([name, build]) => [
    name,
    (...args: never[]) => {
      try {
        // Check the argument after the builder's last parameter. In `op.delete(key, { ifUnchanged })`, the condition
        // would otherwise be ignored silently.
        checkOptions(args[build.length]);
        return build(...args);
      } catch (error) {
        if (!(error instanceof InvalidOptionError)) throw error;
        // Applications expect the error when they commit the transaction, so return an operation that throws when read.
        return {
          get type(): never {
            throw error;
          },
        };
      }
    },
  ]),
) as UnionToIntersection<Builders>;
