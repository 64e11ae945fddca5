/** Helpers that the operations of the simulator's clients share, for sending requests and reading responses. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type ErrorCode,
  type Origin,
  type Response,
  type ScanRequest,
} from '@kvd/store-protocol';
import type { InvokedOperation } from '../checkers/history.js';
import type { PlannedOperation } from '../plan/plan.js';
import type { ModelRange } from '../reference/versions.js';
import type { Random } from '../run/random.js';
import type { WorkloadClient, CallCallback } from './caller.js';
import { bytes, bytesOf } from './keys.js';

/** One operation of the run's plan (plan/plan.ts), with what a client needs to perform it. */
export interface WorkloadTask extends PlannedOperation {
  readonly caller: WorkloadClient;
  /** Its index in the plan. */
  readonly index: number;
  readonly random: Random;
  /** Creates a separate random stream. Drawing from it does not affect the seed's other draws. */
  readonly stream: (name: string) => Random;
  /** Signals that the client may start its next operation. */
  readonly done: () => void;
}

/** The implementation of each kind of operation, by its name. */
export type Performers = Record<string, (task: WorkloadTask) => void>;

/**
 * Sends a mutation so that it is applied at most once. `command` builds it from its `origin`: the client's session and
 * the next sequence number. Without a session (session 0), the mutation is never sent twice. `accepts` lists the errors
 * that are legitimate responses.
 */
export function mutateOnce(
  caller: WorkloadClient,
  command: (origin: Origin) => Command,
  end: CallCallback,
  accepts: readonly ErrorCode[] = [],
): void {
  const { origin, release } = caller.reserveSequence();
  caller.mutate(command(origin), { retrySafe: origin.session > 0, accepts }, (...ended) => {
    release();
    end(...ended);
  });
}

/** Wraps a command in an idempotency key, so that it is applied once however often it is sent. */
export function keyed(key: string, command: Command): Command {
  return { type: 'keyed', idempotencyKey: bytes(key), command: encodeCommand(command) };
}

/**
 * Records an operation's invocation in the history that is checked for linearizability. Returns a callback that records
 * its completion and then calls `end`.
 */
export function recorded(
  { caller, index, done }: WorkloadTask,
  invoked: InvokedOperation,
  end: CallCallback = done,
): CallCallback {
  const ended = caller.history.begin(index, caller.id, invoked);
  return (outcome, response, sentMs) => {
    // `ended()` returns the revision in the response.
    caller.guarantees.onRevisionSeen(ended(outcome === 'refused' ? 'failed' : outcome, response));
    end(outcome, response, sentMs);
  };
}

/** The result of a mutation, if it is of this type. */
export function resultOf<Type extends CommandResult['type']>(
  response: Response | null,
  type: Type,
): (CommandResult & { readonly type: Type }) | null {
  return response?.type === 'result' && response.result.type === type
    ? (response.result as CommandResult & { readonly type: Type })
    : null;
}

/** Builds a scan of a whole range at a revision; 0 means the current one. */
export function scanOf(
  range: ModelRange,
  revision: number,
  timeoutMs: number,
  overrides: Partial<ScanRequest> = {},
): ScanRequest {
  return {
    type: 'scan',
    timeoutMs,
    consistency: 'linearizable',
    ...bytesOf(range),
    revision,
    limit: 0,
    keysOnly: false,
    countOnly: false,
    reverse: false,
    ...overrides,
  };
}
