/**
 * The common path of the client's API methods. A method describes its request as a Task, and passes an `interpret`
 * function that converts the response to its result. Caller validates the options, fills in defaults, and hands the
 * task to the SenderDriver, which sends and retries it. Caller also publishes each operation on a Node.js tracing
 * channel, and gives errors the application's stack trace.
 */
import { tracingChannel } from 'node:diagnostics_channel';
import {
  type Bytes,
  checkOptions,
  type Command,
  type Consistency,
  encodeCommand,
  KvdError,
  CLUSTER_VERSION_MIN,
  clusterVersionOfCommand,
  NO_ORIGIN,
  type Origin,
  type Response,
  withCause,
} from '@kvd/store-protocol';
import { queueMicrotask } from '@kvd/socket';
import { Operation, REFUSALS_BY_APPLY, usesNearest } from '../core/operation.js';
import { isWrite, type Task } from '../core/task.js';
import { toBytes, utf8 } from '../bytes.js';
import type { SenderDriver } from './sender-driver.js';
import type { MutationOptions, OperationOptions, ReadOptions } from '../options.js';
import {
  badRequest,
  consistencyOf,
  maxStalenessOf,
  checkSignal,
  checkTimeout,
  noteOf,
  type ClientSettings,
} from '../checks.js';

/** A command without its `origin`: the session and sequence number by which the cluster deduplicates retries. */
type WithoutOrigin<C> = C extends { readonly origin: Origin } ? Omit<C, 'origin'> : never;

/** Mutations that are encoded here. Each takes effect at most once. */
export type SequencedCommand = WithoutOrigin<
  Extract<
    Command,
    {
      type:
        | 'txn'
        | 'lease-grant'
        | 'lease-revoke'
        | 'set-retention'
        | 'keep-journal'
        | 'erase'
        | 'forget-erasures';
    }
  >
>;

/** Idempotent commands, which may safely be applied twice. */
export type IdempotentCommand = Extract<
  Command,
  { type: 'lease-keep-alive' | 'compact' | 'outcome' | 'keyed-outcome' }
>;

/** What the tracing channel `kvd:request` publishes about an operation. Node.js adds `result` or `error`. */
export interface TracedRequest {
  /** Such as put, get, delete, txn, scan (for each page) or lease-grant. */
  readonly operation: string;
  /** The key, or the first key of a range, as a string. */
  readonly key: string | undefined;
  /** HOST:PORT of the replica that receives the request; on completion, of the last replica tried. */
  endpoint: string | undefined;
}

const requestChannel = tracingChannel<TracedRequest>('kvd:request');

/** For `submit()`: the task supports only the options that are common to all calls. */
const NO_EXTRA_OPTIONS: readonly string[] = [];

export class Caller {
  /** True while a traced call is starting, so that its nested operations are not traced again. */
  private isTracing = false;
  /** The number of in-flight mutations that began before finishWrites(). */
  private pendingWrites = 0;
  /** Resolves the promise of finishWrites(). Null until that is called. */
  private onWritesFinished: (() => void) | null = null;

  constructor(
    readonly driver: SenderDriver,
    readonly settings: ClientSettings,
  ) {}

  /**
   * Submits a write that must be applied at most once. Encodes the command immediately, so that an invalid one is
   * rejected at the call, and the caller may modify its arrays afterward.
   */
  mutate<T>(
    command: SequencedCommand,
    interpret: (response: Response) => T,
    options: MutationOptions | undefined,
  ): Promise<T> {
    // The spread comes last, because V8 is slow to add a property to an object that began as a copy.
    const bytes = encodeOrReject({ origin: NO_ORIGIN, ...command });
    // 'numbered': the task gets its sequence number when it is sent. `note`: the author and reason for the history.
    const task = { type: 'numbered', command: bytes, note: noteOf(options) } as const;
    const result = this.submit(task, interpret, options, NO_EXTRA_OPTIONS, command.type);
    // A replica of the previous release does not know the commands that need more than the minimum cluster version.
    return clusterVersionOfCommand(bytes) > CLUSTER_VERSION_MIN
      ? result.catch(rethrowAsVersionTooLow)
      : result;
  }

  /**
   * Like mutate(), but the cluster recognizes a retry by `id`, an idempotency key. The command has no session, so that
   * it has the same bytes whichever process sends it.
   */
  mutateWithId<T>(
    id: string,
    command: SequencedCommand,
    interpret: (response: Response) => T,
    options: MutationOptions,
  ): Promise<T> {
    const note = noteOf(options);
    const principal = note?.principal || this.settings.principal;
    const reason = note?.reason ?? '';
    const plain = encodeOrReject({ origin: NO_ORIGIN, ...command });
    const noted =
      principal + reason === ''
        ? plain
        : encodeOrReject({ type: 'noted', principal, reason, command: plain });
    const keyed = encodeOrReject({ type: 'keyed', idempotencyKey: toBytes(id, 'id'), command: noted });
    const task = { type: 'repeatable', command: keyed, isKeyed: true } as const;
    return this.submit(task, interpret, options, NO_EXTRA_OPTIONS, command.type);
  }

  submitIdempotent<T>(
    command: IdempotentCommand,
    interpret: (response: Response) => T,
    options: OperationOptions | undefined,
  ): Promise<T> {
    // 'repeatable': the task may be retried without a sequence number.
    const task = { type: 'repeatable', command: encodeOrReject(command) } as const;
    return this.submit(task, interpret, options, NO_EXTRA_OPTIONS, command.type);
  }

  /**
   * Runs the task within the timeout given by the options. Resolves with what `interpret` returns for the response.
   * `supportedOptions` lists the options that the task supports, besides those common to all calls (see
   * checkOptions()). `name` is used in traces and error messages.
   */
  submit<T>(
    task: Task,
    interpret: (response: Response) => T,
    options: OperationOptions | undefined,
    supportedOptions?: readonly string[],
    name: string = task.type,
  ): Promise<T> {
    checkOptions(options, supportedOptions);
    const { driver, settings } = this;
    const timeoutMs =
      options?.timeoutMs === undefined ? settings.timeoutMs : checkTimeout('timeoutMs', options.timeoutMs);
    const signal = checkSignal(options?.signal);
    const key = keyOf(task);
    const boundedTask = this.withBounds(task, options);
    // finishWrites() waits for the mutations that began before it was called.
    const isFinishingWrites = this.onWritesFinished !== null;
    const blocksFinishWrites = isWrite(task) && !isFinishingWrites;
    // The promise is rejected by resolving it with a rejected promise. See withCallerStack().
    const begin = (resolve: (result: T | Promise<T>) => void): void => {
      const settle = (result: T | Promise<T>): void => {
        resolve(result);
        if (blocksFinishWrites) this.onPendingWriteDone();
      };
      const onError = (error: KvdError): void => {
        if (error.code === 'KVD_CLOSED' && driver.closedSignal.aborted)
          error.message = `the client was closed before ${name}${key ? ` '${utf8(key)}'` : ''} completed`;
        settle(withCallerStack(error));
      };
      const onResponse = (response: Response): void => {
        try {
          settle(interpret(response));
        } catch (error) {
          onError(error as KvdError);
        }
      };
      driver.begin(
        new Operation(boundedTask, timeoutMs, driver.now() + timeoutMs, onResponse, onError),
        signal,
      );
      if (blocksFinishWrites) this.pendingWrites += 1;
    };
    return this.trace(name, key, () => new Promise<T>(begin), usesNearest(boundedTask));
  }

  /** Runs a call, and publishes it on the tracing channel if there are subscribers. */
  trace<T>(
    operation: string,
    key: Bytes | undefined,
    call: () => Promise<T>,
    isNearestRead = false,
  ): Promise<T> {
    if (this.isTracing || !requestChannel.hasSubscribers) return call();
    const { connector } = this.driver;
    const keyText = typeof key === 'object' ? utf8(key) : key;
    const endpoint = (): string | undefined =>
      ((isNearestRead && connector.nearest) || connector.current)?.address;
    const request: TracedRequest = { operation, key: keyText, endpoint: endpoint() };
    return requestChannel.tracePromise(async () => {
      try {
        this.isTracing = true;
        // The promise turns a synchronous throw into a rejection, so that the flag is always cleared.
        const result = new Promise<T>((resolve) => resolve(call()));
        this.isTracing = false;
        return await result;
      } finally {
        request.endpoint = endpoint() ?? request.endpoint;
      }
    }, request);
  }

  /** Resolves when the mutations that are currently in flight have completed. Call it only once. */
  finishWrites(): Promise<void> {
    return new Promise((resolve) => {
      this.onWritesFinished = resolve;
      if (this.pendingWrites === 0) resolve();
    });
  }

  private onPendingWriteDone(): void {
    this.pendingWrites -= 1;
    if (this.pendingWrites === 0) this.onWritesFinished?.();
  }

  consistency(options: ReadOptions | undefined): Consistency {
    return consistencyOf(options, this.settings.consistency);
  }

  /** Gives a stale read its staleness bound. The Sender adds the lowest revision that it may see. */
  private withBounds(task: Task, options: ReadOptions | undefined): Task {
    if (!('consistency' in task)) return task;
    const ms = maxStalenessOf(options, this.settings.maxStalenessMs);
    // A worker's long poll tracks its own revision, and must not be forwarded.
    if (task.consistency !== 'stale' || (task.type === 'jobs' && task.of === 'worker')) return task;
    return { ...task, bounds: { minRevision: 0, maxStalenessMs: Number.isFinite(ms) ? ms : null } };
  }
}

/** For traces and error messages: the task's key, or the first key of its range. */
function keyOf(task: Task): Uint8Array | undefined {
  if ('key' in task) return task.key;
  return 'from' in task && typeof task.from === 'object' ? task.from : undefined;
}

/**
 * Rejects with an error that was created in a response handler. Such an error's stack lacks the application's frames.
 * One microtask later, the call's promise is chained to this function's promise, and a newly captured stack lists the
 * functions that await the call. Successful calls pay nothing for this.
 */
async function withCallerStack(error: Error): Promise<never> {
  await new Promise<void>((resolve) => queueMicrotask(resolve));
  Error.captureStackTrace(error);
  throw error;
}

/**
 * @throws KvdError KVD_TOO_LARGE, KVD_BAD_REQUEST: the command is not valid, as it may be in plain JavaScript
 */
function encodeOrReject(command: Command): Uint8Array {
  try {
    return encodeCommand(command);
  } catch (error) {
    if (error instanceof KvdError) throw error;
    throw withCause(badRequest(`invalid ${command.type}: ${(error as Error).message}`), error);
  }
}

/**
 * Converts KVD_BAD_REQUEST into KVD_LEVEL_TOO_LOW (version too low). The client has already validated the request, so a
 * replica that rejects it as a bad request before applying it is too old to support it.
 */
function rethrowAsVersionTooLow(error: unknown): never {
  if (!(error instanceof KvdError) || error.code !== 'KVD_BAD_REQUEST' || REFUSALS_BY_APPLY.has(error))
    throw error;
  const message = 'the replica runs an older version that does not support this request; nothing was done';
  throw withCause(new KvdError('KVD_LEVEL_TOO_LOW', message), error);
}

export { unexpectedResponse } from '../core/operation.js';
