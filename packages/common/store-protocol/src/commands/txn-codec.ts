/**
 * Encodes, decodes and validates the conditions and operations of an etcd-style transaction, as part of its command
 * (command-codec.ts). `compares` are conditions on single keys, and `ranges` are conditions on key ranges. A "branch"
 * is the `success` or the `failure` list of operations, which packages/common/store-protocol/src/operations defines.
 *
 * The format and the limits depend on the cluster version, the feature level that all members support. Type numbers
 * never change.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import {
  codec,
  type Codec,
  fields,
  type FieldsCodec,
  KvdError,
  list,
  type MsgpackReader,
  type MsgpackWriter,
  stringEnum,
} from '@kvd/protocol';
import { isUint8Array } from 'node:util/types';
import {
  FEW_TXN_RANGE_COMPARES_MAX,
  FEW_TXN_RANGES_MAX,
  KEY_BYTES_MAX,
  RANGE_END_BYTES_MAX,
  TXN_COMPARES_MAX,
  TXN_OPERATIONS_MAX,
  TXN_RANGE_COMPARES_MAX,
  TXN_RANGES_MAX,
} from '../limits.js';
import { checkDisjoint, rangesWritten } from '../operations/disjoint.js';
import { clusterVersionOfOperation, operationCodec, type TxnOperation } from '../operations/operations.js';
import { checkKey, checkSize, checkValue, readKey, valueCodec } from './command-fields.js';
import type { Compare, Comparison, RangeCompare, TxnCommand } from './commands.js';
import { supports, versionOf } from '../capabilities.js';

/** The estimated encoded size of a condition or operation, without its keys and values. */
const ITEM_OVERHEAD_BYTES = 48;

/**
 * A transaction as data. If all `compares` and `ranges` hold, `success` is applied; otherwise `failure`.
 *
 * @interface
 */
export type TxnParts = Pick<TxnCommand, 'compares' | 'ranges' | 'success' | 'failure'>;

// In these enums, a string's index is its number on the wire, and '' marks an unused number.
const target = stringEnum<Compare['target']>('target of a compare', [
  '',
  'exists',
  'value',
  'version',
  'create-revision',
  'mod-revision',
  'lease',
]);
const rangeTarget = stringEnum<RangeCompare['target']>('target of a compare of a range', [
  '',
  '',
  'value',
  'version',
  'create-revision',
  'mod-revision',
  'lease',
  'count',
]);
const comparison = stringEnum<Comparison>('comparison', ['', '=', '!=', '<', '>']);

/**
 * [key, target, comparison, operand]. The operand is a bool for 'exists', bin for 'value', and else a number.
 */
const compare: Codec<Compare> = codec(writeCompare, readCompare);

/** [from, to, target, comparison, operand]. The operand is bin for 'value', and else a number. */
const rangeCompare: Codec<RangeCompare> = codec(
  (out, condition) => {
    out.array(5);
    out.bin(condition.from);
    out.bin(condition.to);
    rangeTarget.write(out, condition.target);
    comparison.write(out, condition.comparison);
    if (condition.target === 'value') out.bin(condition.value);
    else out.uint(condition.number);
  },
  (reader) => {
    reader.expectArray(5, 'compare of a range');
    const range = {
      from: reader.readBin('from', KEY_BYTES_MAX),
      to: reader.readBin('to', RANGE_END_BYTES_MAX),
    };
    const decodedTarget = rangeTarget.read(reader);
    const rangeAndOperator = { ...range, comparison: comparison.read(reader) };
    if (decodedTarget === 'value')
      return { ...rangeAndOperator, target: decodedTarget, value: valueCodec.read(reader) };
    return { ...rangeAndOperator, target: decodedTarget, number: reader.readUint(decodedTarget) };
  },
);

/** How many range deletions and range conditions a transaction may have. */
interface RangeLimits {
  /** Deletions of ranges in one branch. */
  readonly deletions: number;
  /** Conditions on ranges in the whole transaction. */
  readonly compares: number;
}

/** The limits in clusters without capability `many-ranges`, and those from that version on. */
const FEW_RANGES: RangeLimits = { deletions: FEW_TXN_RANGES_MAX, compares: FEW_TXN_RANGE_COMPARES_MAX };
const MANY_RANGES: RangeLimits = { deletions: TXN_RANGES_MAX, compares: TXN_RANGE_COMPARES_MAX };

/**
 * The limits of a cluster version never change, because members running an older release reject anything beyond them.
 */
function limitsOf(clusterVersion: number): RangeLimits {
  return supports(clusterVersion, 'many-ranges') ? MANY_RANGES : FEW_RANGES;
}

/** The codec for the conditions and branches of a transaction, in the format of this cluster version. */
export function txnFields(clusterVersion: number): FieldsCodec<TxnParts> {
  const limits = limitsOf(clusterVersion);
  const operations = list('operations', TXN_OPERATIONS_MAX, operationCodec(clusterVersion));
  const branch: Codec<readonly TxnOperation[]> = codec(
    (out, each) => operations.write(out, each),
    (reader) => {
      const decoded = operations.read(reader);
      // Rejects a branch that writes a key twice, or has too many range deletions.
      checkDisjoint(decoded, limits.deletions);
      return decoded;
    },
  );
  const rangeCompares = list('compares of ranges', limits.compares, rangeCompare);
  const ranges: Codec<TxnParts['ranges']> = codec(
    (out, each = []) => rangeCompares.write(out, each),
    (reader) => rangeCompares.read(reader),
  );
  return fields<TxnParts>({
    compares: list('compares', TXN_COMPARES_MAX, compare),
    ...(supports(clusterVersion, 'ranges') && { ranges }),
    success: branch,
    failure: branch,
  });
}

/** About how many bytes the conditions and operations take. */
export function txnBytesHint({ compares, ranges = [], success, failure }: TxnParts): number {
  let bytes = 0;
  for (const { from, to, ...rest } of ranges)
    bytes +=
      ITEM_OVERHEAD_BYTES + from.length + to.length + (rest.target === 'value' ? rest.value.length : 0);
  for (const compare of compares) {
    bytes +=
      ITEM_OVERHEAD_BYTES + compare.key.length + (compare.target === 'value' ? compare.value.length : 0);
  }
  for (const branch of [success, failure])
    for (const operation of branch) bytes += ITEM_OVERHEAD_BYTES + payloadBytes(operation);
  return bytes;
}

/**
 * Validates a transaction against the limits of `clusterVersion`, the version in whose format it is encoded.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function checkTxn(
  { compares, ranges = [], success, failure }: TxnParts,
  clusterVersion: number,
): void {
  const limits = limitsOf(clusterVersion);
  checkCount('compares of ranges', ranges.length, limits.compares);
  for (const compare of ranges) {
    checkSize('from', compare.from, KEY_BYTES_MAX);
    checkSize('to', compare.to, RANGE_END_BYTES_MAX);
    if (compare.target === 'value') checkValue(compare.value);
    else checkNumber(compare.target, compare.number);
  }
  checkCount('compares', compares.length, TXN_COMPARES_MAX);
  for (const compare of compares) {
    checkKey(compare.key);
    if (compare.target === 'value') checkValue(compare.value);
    else if (compare.target !== 'exists') checkNumber(compare.target, compare.number);
  }
  for (const branch of [success, failure]) {
    checkCount('operations', branch.length, TXN_OPERATIONS_MAX);
    checkDisjoint(branch, limits.deletions);
  }
}

/** The lowest cluster version whose command format can encode the transaction. */
export function clusterVersionOfTxn({ ranges = [], success, failure }: TxnParts): number {
  let clusterVersion = ranges.length === 0 ? 0 : versionOf('ranges');
  if (ranges.length > FEW_RANGES.compares) clusterVersion = versionOf('many-ranges');
  for (const branch of [success, failure]) {
    for (const operation of branch)
      clusterVersion = Math.max(clusterVersion, clusterVersionOfOperation(operation));
    // The length check only saves counting the range deletions of a short branch.
    const hasManyRangeDeletions =
      branch.length > FEW_RANGES.deletions && rangesWritten(branch) > FEW_RANGES.deletions;
    if (hasManyRangeDeletions) clusterVersion = Math.max(clusterVersion, versionOf('many-ranges'));
  }
  return clusterVersion;
}

function writeCompare(out: MsgpackWriter, condition: Compare): void {
  out.array(4);
  out.bin(condition.key);
  target.write(out, condition.target);
  comparison.write(out, condition.target === 'exists' ? '=' : condition.comparison);
  if (condition.target === 'exists') out.bool(condition.exists);
  else if (condition.target === 'value') out.bin(condition.value);
  else out.uint(condition.number);
}

function readCompare(reader: MsgpackReader): Compare {
  reader.expectArray(4, 'compare');
  const head = { key: readKey(reader), target: target.read(reader), comparison: comparison.read(reader) };
  switch (head.target) {
    case 'exists':
      if (head.comparison !== '=') reader.refuse('whether a key exists can only be compared with =');
      return { key: head.key, target: head.target, exists: reader.readBool('exists') };
    case 'value':
      return { ...head, target: head.target, value: valueCodec.read(reader) };
    default:
      return { ...head, target: head.target, number: reader.readUint(head.target) };
  }
}

/** The total length of the operation's byte arrays, such as its key and value. */
function payloadBytes(operation: TxnOperation): number {
  let bytes = 0;
  for (const name in operation) {
    const field: unknown = operation[name as keyof TxnOperation];
    if (typeof field === 'object' && isUint8Array(field)) bytes += field.length;
  }
  return bytes;
}

function checkNumber(what: string, value: number): void {
  if (Number.isSafeInteger(value) && value >= 0) return;
  throw new KvdError('KVD_BAD_REQUEST', `${what} must be compared with a non-negative integer, not ${value}`);
}

function checkCount(what: string, count: number, max: number): void {
  if (count <= max) return;
  throw new KvdError('KVD_TOO_LARGE', `a transaction of ${count} ${what}, at most ${max} allowed`);
}
