/**
 * Decodes the batch of commands in a log slot. A command that cannot be decoded becomes an error result.
 *
 * A logged command may be wrapped in envelopes, whose names are part of the wire format: `asked` adds the requesting
 * token, `keyed` an Idempotency-Key, `noted` the author and reason for the history, and `guarded` the preconditions
 * that etcd's API needs.
 *
 * The cluster version is the feature level that all members support. Each command requires some minimum version.
 */
import {
  addsJob,
  CLUSTER_VERSION,
  clusterVersionOfCommand,
  type Command,
  type CommandResult,
  decodeLoggedCommand,
  encodeCommand,
  KvdError,
  NO_TOKEN,
  peekCommand,
  type RangeCompare,
  splitToken,
  type TokenId,
  type TxnOperation,
  versionOf,
  withoutTraceContext,
} from '@kvd/store-protocol';
import { deletedRangesOf } from '../kv/deletion-scope.js';
import { decodeBatch, type LeaderBallot, NO_LEADER } from '@kvd/log-core';
import { readsOfErasure } from '../erasure/erasure-reads.js';

/** A decoded command: a plain command, a command with an Idempotency-Key, or the error that replaces it. */
export type DecodedCommand =
  | {
      readonly type: 'plain';
      readonly command: PlainCommand;
      /** The author's name, as claimed by the client. Empty if the client did not provide one. */
      readonly principal: string;
      /** The client's reason for the change, to record in the history. Empty if it gave none. */
      readonly reason: string;
      /** The cluster version that the command requires. */
      readonly requiredVersion: number;
    }
  | {
      readonly type: 'keyed';
      readonly idempotencyKey: Uint8Array;
      /** The inner command, still encoded, without what may differ in a retry. Or the request's fingerprint. */
      readonly bytes: Uint8Array;
      readonly requiredVersion: number;
      readonly inner: DecodedCommand;
    }
  | { readonly type: 'error'; readonly result: ErrorResult };

export type PlainCommand = Exclude<Command, { type: 'keyed' | 'noted' | 'asked' }>;
export type ErrorResult = Extract<CommandResult, { type: 'error' }>;

export interface DecodedBatch {
  /** The ballot of the leader that proposed the batch. */
  readonly ballot: LeaderBallot;
  /** Cluster time when the batch was proposed: the replicated clock by which leases and sessions expire. */
  readonly clusterMs: number;
  /** The leader's wall-clock time then. */
  readonly wallMs: number;
  readonly commands: readonly DecodedCommand[];
  /** For each command, the token that submitted it. */
  readonly tokens: readonly TokenId[];
}

/** A range deletion: either a standalone command or an operation in a transaction. */
type RangeDelete =
  Extract<Command, { type: 'delete-range' }> | Extract<TxnOperation, { type: 'delete-range' }>;

/** Operations for which apply has to scan all keys in a range. */
export type RangeRead = RangeDelete | RangeCompare;
/** Ranges that apply processes together, in order. See `rangeGroupsOf()`. */
export type RangeGroup = readonly RangeRead[];

/** The empty batch, for a slot that does not contain one. */
export const NO_BATCH: DecodedBatch = {
  ballot: NO_LEADER,
  clusterMs: 0,
  wallMs: 0,
  commands: [],
  tokens: [],
};

/** Bytes that are not a valid batch have no effect and produce no results. */
export function decodeSlot(bytes: Uint8Array): DecodedBatch {
  try {
    const { ballot, clusterMs, wallMs, commands } = decodeBatch(bytes);
    const submitted = commands.map(splitToken);
    return {
      ballot,
      clusterMs,
      wallMs,
      commands: submitted.map(({ command }) => decodeSlotCommand(command)),
      tokens: submitted.map(({ token }) => token),
    };
  } catch (error) {
    if (error instanceof KvdError) return NO_BATCH;
    throw error;
  }
}

/**
 * Returns a command's ranges in groups: the compares of a transaction, and the deletions of each branch. Apply
 * processes the ranges of a group in order, until one is rejected.
 */
export function rangeGroupsOf(
  command: PlainCommand | undefined,
  clusterVersion: number,
): readonly RangeGroup[] {
  if (command?.type === 'delete-range') return [deletedRangesOf(command, clusterVersion)];
  if (command?.type === 'erase')
    return [readsOfErasure(command.target, clusterVersion).ranges].filter(({ length }) => length > 0);
  if (command?.type !== 'txn') return [];
  const { ranges = [], success, failure } = command;
  if (ranges.length === 0 && !success.some(isRangeDelete) && !failure.some(isRangeDelete)) return [];
  const deletedBy = (branch: readonly TxnOperation[]): RangeGroup =>
    branch.filter(isRangeDelete).flatMap((deletion) => deletedRangesOf(deletion, clusterVersion));
  const groups = [ranges, deletedBy(success), deletedBy(failure)];
  return groups.filter(({ length }) => length > 0);
}

function isRangeDelete(operation: TxnOperation): operation is Extract<TxnOperation, RangeDelete> {
  return operation.type === 'delete-range';
}

/** Returns the command without its Idempotency-Key or guard, or undefined if it could not be decoded. */
export function plainCommandOf(decoded: DecodedCommand): PlainCommand | undefined {
  if (decoded.type === 'keyed') return plainCommandOf(decoded.inner);
  if (decoded.type !== 'plain') return undefined;
  return decoded.command.type === 'guarded' ? decoded.command.command : decoded.command;
}

export function isCompare(range: RangeRead): range is RangeCompare {
  return 'target' in range;
}

/** Returns the cluster version that a command in a batch requires, or 0 for an error. */
export function requiredVersionAt({ commands, tokens }: DecodedBatch, index: number): number {
  const token = tokens[index] ?? NO_TOKEN;
  return Math.max(requiredVersionOf(commands[index]), token === NO_TOKEN ? 0 : versionOf('tokens'));
}

function requiredVersionOf(decoded: DecodedCommand | undefined): number {
  if (decoded?.type === 'keyed') return Math.max(decoded.requiredVersion, requiredVersionOf(decoded.inner));
  return decoded?.type === 'plain' ? decoded.requiredVersion : 0;
}

/** True if the command reads a range. This is called for every command, so it is cheap for most of them. */
export function readsRanges(command: Uint8Array): boolean {
  try {
    return (
      MAY_HOLD_RANGES.has(peekCommand(command).type) &&
      rangeGroupsOf(plainCommandOf(decodeSlotCommand(command)), CLUSTER_VERSION).length > 0
    );
  } catch {
    return false;
  }
}

const MAY_HOLD_RANGES: ReadonlySet<Command['type']> = new Set([
  'delete-range',
  'txn',
  'erase',
  'keyed',
  'noted',
  'guarded',
]);

export const DONE: CommandResult = { type: 'done' };

/** Results are replicated: old and new replicas must produce the same `message`, byte for byte. Never reword one. */
export function errorResult(code: KvdError['code'], message: string): ErrorResult {
  return { type: 'error', code, message };
}

/**
 * Decodes one command, discarding the token that submitted it. Only the recursive call passes `principal` and `reason`,
 * from a `noted` envelope.
 */
export function decodeSlotCommand(bytes: Uint8Array, principal = '', reason = ''): DecodedCommand {
  try {
    const command = decodeLoggedCommand(bytes);
    // The decoder limits nesting to this order: `asked`, `keyed`, `noted`, plain command.
    if (command.type === 'asked') return decodeSlotCommand(command.command);
    if (command.type === 'keyed') {
      const { idempotencyKey, command: inner, fingerprint } = command;
      const decoded = decodeSlotCommand(inner);
      return {
        type: 'keyed',
        idempotencyKey,
        bytes: fingerprint ?? untracedBytesOf(decoded) ?? inner,
        inner: decoded,
        requiredVersion: fingerprint === undefined ? 0 : versionOf('keyed-requests'),
      };
    }
    if (command.type === 'noted')
      return decodeSlotCommand(command.command, command.principal, command.reason);
    return { type: 'plain', command, principal, reason, requiredVersion: clusterVersionOfCommand(bytes) };
  } catch (error) {
    if (error instanceof KvdError) return { type: 'error', result: errorResult(error.code, error.message) };
    throw error;
  }
}

/** An instrumented HTTP client sends each retry with another span. Undefined if the command has no trace context. */
function untracedBytesOf(decoded: DecodedCommand): Uint8Array | undefined {
  if (decoded.type !== 'plain' || decoded.command.type !== 'txn') return undefined;
  const { command: txn, principal, reason } = decoded;
  if (![...txn.success, ...txn.failure].some((each) => addsJob(each) && each.trace !== undefined))
    return undefined;
  const [success, failure] = [txn.success.map(withoutTraceContext), txn.failure.map(withoutTraceContext)];
  const command = encodeCommand({ ...txn, success, failure });
  return principal + reason === '' ? command : encodeCommand({ type: 'noted', principal, reason, command });
}
