/**
 * Classifies an exception thrown while a log slot is applied to the state machine. A StoreError is a disk failure.
 * Anything else is a bug, and becomes an ApplyError that tells operators which command triggered it, without revealing
 * users' values (APPLY-FAILURES, "Detection").
 */
import type { Slot, Value } from '@kvd/paxos';
import {
  commandSummary,
  decodeCommand,
  type JsonFields,
  INTERNAL_TOKEN,
  splitToken,
} from '@kvd/store-protocol';
import { ApplyError, decodeBatch } from '@kvd/log-core';
import type { AuthState } from '@kvd/store-service';
import { StoreError } from '@kvd/storage';
import { QUEUES_PREFIX } from '../queue/queue-keys.js';

const MESSAGE_LENGTH_MAX = 300;
const STACK_FRAMES_MAX = 5;
/** The maximum number of queues, schedules or leases listed for one command. */
const NAMES_MAX = 16;

/** What was being applied. `index` is the command's index in the batch, or null outside any command. */
export interface ApplyPosition {
  readonly slot: Slot;
  readonly value: Value;
  readonly index: number | null;
}

/** Returns a disk failure unchanged, and converts any other exception into an ApplyError. */
export function asApplyError(
  thrown: unknown,
  { slot, value, index }: ApplyPosition,
  auth: Pick<AuthState, 'nameOf'>,
): StoreError | ApplyError {
  if (thrown instanceof StoreError) return thrown;
  const error = thrown instanceof Error ? thrown : new Error(String(thrown));
  const bytes =
    index === null || value.type !== 'batch' ? undefined : decodeBatch(value.bytes).commands[index];
  const command = bytes === undefined ? null : describeLoggedCommand(bytes, auth);
  return new ApplyError({
    slot,
    index,
    type: command?.type ?? null,
    error: error.name,
    details: { command, message: withoutQuotedText(error.message), stack: framesOf(error) },
  });
}

/** Returns the type, keys and author of a logged command, without its values. Tolerates undecodable bytes. */
export function describeLoggedCommand(
  bytes: Uint8Array,
  auth: Pick<AuthState, 'nameOf'>,
): JsonFields & { readonly type: string } {
  const { token, command } = splitToken(bytes);
  // The client's free-text `reason` is left out, because it may contain user data.
  const { kind, reason: _freeText, ...summary } = commandSummary(command);
  // INTERNAL_TOKEN marks a command that a replica issued itself.
  const name = token === INTERNAL_TOKEN ? '' : auth.nameOf(token);
  return {
    type: String(kind),
    ...summary,
    ...(name !== '' && { token: name }),
    ...((kind === 'tend-queues' || kind === 'expire-leases') && subjectsOfLeaderCommand(command)),
  };
}

/**
 * Lists the queues, schedules or leases that a command proposed by the leader itself acts on, so that an operator knows
 * which of them to repair or delete. `tend-queues` fires queue timers, and its `times` name the job schedules
 * concerned.
 */
function subjectsOfLeaderCommand(bytes: Uint8Array): JsonFields {
  const command = decodeCommand(bytes);
  if (command.type === 'expire-leases') return { leases: command.leases.slice(0, NAMES_MAX).map(String) };
  if (command.type !== 'tend-queues') return {};
  const schedules = command.times.slice(0, NAMES_MAX);
  return {
    queues: command.queues.slice(0, NAMES_MAX),
    keys: schedules.map(({ queue, id }) => ({ key: `${QUEUES_PREFIX}${queue}/schedule/${id}` })),
  };
}

/** Redacts quoted text. JSON.parse and other functions quote part of their input, which may be a user's value. */
function withoutQuotedText(message: string): string {
  const start = message.slice(0, MESSAGE_LENGTH_MAX);
  const first = start.search(/["'`]/);
  if (first < 0) return start;
  // Quotes may be nested or unbalanced, so drop everything from the first quotation mark to the last.
  const last = Math.max(...['"', "'", '`'].map((mark) => message.lastIndexOf(mark)));
  const rest = last > first ? message.slice(last + 1) : '';
  return `${start.slice(0, first)}"…"${rest}`.slice(0, MESSAGE_LENGTH_MAX);
}

function framesOf({ stack = '', message }: Error): string[] {
  // The stack begins with the message, which may have lines that look like frames.
  const lines = stack.replace(message, '').split('\n');
  const frames = lines.map((line) => line.trim()).filter((line) => line.startsWith('at '));
  return frames.slice(0, STACK_FRAMES_MAX);
}
