/** The client of a `kvd/log` cluster, which connectLog() returns. */
import { checkOptionNames, KvdError } from '@kvd/protocol';
import {
  decodeEvents,
  decodeValue,
  type EncodedEntry,
  encodeValue,
  QUERY_NAME_BYTES_MAX,
  STATUS_QUERY,
  withIdCaveat,
} from '@kvd/protocol/machine';
import { badRequest, checkFlag, checkId, checkSignal, checkTimeout } from '../checks.js';
import { LogCall } from '../core/log-call.js';
import type { OperationOptions } from '../options.js';
import { readEvents } from './event-reader.js';
import type { LogClientDriver } from './log-client-driver.js';
import { type Page, PageReader } from './page-reader.js';
import { type LogSnapshot, readSnapshot } from './snapshot-reader.js';

/** The options of a log client's `submit()`. */
export interface LogSubmitOptions extends OperationOptions {
  /**
   * An idempotency key of at most 256 bytes, as for `log.submit()`. The client's own retries need none. Give one if another
   * call may repeat the command, as after KVD_OUTCOME_UNKNOWN or a restart of this process.
   */
  readonly id?: string | undefined;
}

/** The options of a log client's `entries()`. */
export interface LogEntriesOptions<UnknownOutcomes extends boolean = false> {
  /** The index of the first command. It may lie in the future. Default: the oldest command of the replica that answers. */
  readonly from?: number | undefined;
  /** With false, the iteration ends once it has every command that was acknowledged before it began. Default: true, which waits for more. */
  readonly follow?: boolean | undefined;
  /** Also yields the commands whose outcome the replica does not know, without `rejected`. Default: false. */
  readonly unknownOutcomes?: UnknownOutcomes | undefined;
  /**
   * The iteration fails with KVD_UNAVAILABLE once no replica with a quorum has answered for this many ms. An idle log does not
   * count. Default: no limit, or the client's `timeoutMs` with `follow: false`.
   */
  readonly timeoutMs?: number | undefined;
  /** Ends the iteration, which then fails with KVD_CLOSED. */
  readonly signal?: AbortSignal | undefined;
}

/** The options of a log client's `events()`, which mean what they do for `entries()`. */
export type LogEventsOptions = Omit<LogEntriesOptions, 'unknownOutcomes'>;

/** What one command has emitted, as far as the caller may see it. */
export interface LogClientEvents<Event = unknown> {
  /** The index of the command. */
  readonly index: number;
  /** When the leader proposed the command, in ms since 1970. */
  readonly timeMs: number;
  /** Copies of its events, in their order. There is at least one. */
  readonly events: readonly Event[];
}

/** A command of a log, as `log.entries()` yields it. */
export interface LogClientEntry<Command = unknown> {
  /** The `index` that `apply()` has received. */
  readonly index: number;
  /** When the leader proposed the command, in ms since 1970. */
  readonly timeMs: number;
  /** The version of `apply()` whose rules the command follows. */
  readonly version: number;
  /** A copy of the command. */
  readonly command: Command;
  /** The `id` that was given to `submit()`, if any. */
  readonly id?: string;
  /** True if `apply()` has thrown a Rejection, and false if it has returned. */
  readonly rejected: boolean;
}

/** An entry of a reader that has passed `unknownOutcomes: true`. */
export interface UncertainLogClientEntry<Command = unknown>
  extends Omit<LogClientEntry<Command>, 'rejected'> {
  /** Undefined if the replica cannot know. */
  readonly rejected?: boolean;
}

/** What a log client's `status()` returns. */
export interface LogClientStatus {
  /** The id of the replica that has answered. */
  readonly id: number;
  /** The id of the cluster. A restore or a recovery makes a new one. */
  readonly clusterId: string;
  /** The leader's id, or 0 if that replica knows none. */
  readonly leader: number;
  /** The index of the last command. */
  readonly index: number;
  /** The version of `apply()` that is in effect. */
  readonly version: number;
}

/** A connection to a `kvd/log` cluster, as returned by {@link connectLog}. Share one within a process. */
export class LogClient<Command = unknown, Result = unknown, Event = unknown> {
  readonly #driver: LogClientDriver;
  #lastReader = 0;

  /** @internal */
  constructor(driver: LogClientDriver) {
    this.#driver = driver;
  }

  /**
   * Appends a command to the log, and resolves with the result of `apply()`. Each call is applied at most once, through any
   * number of failovers, and the calls of one client are applied in their order. Commands and results are the values that
   * `log.submit()` takes.
   *
   * @throws KvdError KVD_REJECTED: `apply()` threw the Rejection that is its `cause`. KVD_OUTCOME_UNKNOWN: the call timed out,
   *   or was aborted, after it had been sent. It may have been applied, or may still be, but never after a later call of this client.
   *   KVD_RESULT_LOST: it was applied, but its result is too large. The call has done nothing after KVD_BAD_REQUEST or another code of the replica's `check`,
   *   KVD_UNAVAILABLE (no leader), KVD_OVERLOADED (too many waiting calls, or sessions), KVD_TOO_LARGE, KVD_IDEMPOTENCY_CONFLICT or KVD_CLOSED.
   */
  submit(command: Command, options?: LogSubmitOptions): Promise<Result> {
    try {
      if (options !== undefined)
        checkId(checkOptionNames('submit()', options, ['id', 'timeoutMs', 'signal']).id);
      return this.#call('commands', options?.id ?? '', encodeValue(command), options);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  /**
   * Runs one of the replicas' `queries`. It is linearizable: it sees every command that was acknowledged before the call.
   *
   * @throws KvdError KVD_NOT_FOUND: there is no such query. KVD_TIMEOUT: no replica with a quorum answered in time. If the
   *   query throws, the code is that of a KvdError, KVD_REJECTED for a Rejection, and otherwise KVD_BAD_REQUEST.
   */
  async query<T = unknown>(name: string, args?: unknown, options?: OperationOptions): Promise<T> {
    if (typeof name !== 'string' || name === '' || Buffer.byteLength(name) > QUERY_NAME_BYTES_MAX)
      throw badRequest(`the name of a query must be a string of 1 to ${QUERY_NAME_BYTES_MAX} bytes`);
    if (options !== undefined) checkOptionNames('query()', options, ['timeoutMs', 'signal']);
    const bytes = args === undefined ? new Uint8Array(0) : encodeValue(args, 'the argument');
    return this.#call('queries', name, bytes, options);
  }

  /**
   * Reports the state of the log, such as the version that is in effect. It is linearizable, as a query is.
   *
   * @throws KvdError KVD_TIMEOUT: no replica with a quorum answered in time. KVD_NOT_FOUND: the replica runs release 0.11.0.
   */
  async status(options?: OperationOptions): Promise<LogClientStatus> {
    if (options !== undefined) checkOptionNames('status()', options, ['timeoutMs', 'signal']);
    try {
      return await this.#call('queries', STATUS_QUERY, new Uint8Array(0), options);
    } catch (error) {
      if (!(error instanceof KvdError) || error.code !== 'KVD_NOT_FOUND') throw error;
      throw new KvdError('KVD_NOT_FOUND', 'this replica reports no status: upgrade it to release 0.12.0');
    }
  }

  /**
   * Yields what `log.entries()` does. It continues at another replica if its own fails or has lost its quorum, without a gap or
   * a repetition. A slow reader holds two pages of about 1 MiB, and delays nothing.
   *
   * @throws KvdError KVD_FORBIDDEN: the replica's option `clients.entries` does not allow this caller. KVD_COMPACTED: no replica
   *   that can be reached has the next command. KVD_STORAGE and KVD_OUTCOME_UNKNOWN likewise. KVD_UNAVAILABLE: see `timeoutMs`.
   *   KVD_CLOSED: the signal has fired, or the client is closed.
   */
  entries(options?: LogEntriesOptions): AsyncGenerator<LogClientEntry<Command>>;
  /** With `unknownOutcomes`, an entry may lack `rejected`. */
  entries(options: LogEntriesOptions<boolean>): AsyncGenerator<UncertainLogClientEntry<Command>>;
  async *entries(options: LogEntriesOptions<boolean> = {}): AsyncGenerator<UncertainLogClientEntry<Command>> {
    const driver = this.#driver;
    checkOptionNames('entries()', options, ['from', 'follow', 'unknownOutcomes', 'timeoutMs', 'signal']);
    const { follow, timeoutMs, signal } = this.#readerSettings(options);
    const unknownOutcomes = checkFlag('unknownOutcomes', options.unknownOutcomes);
    const follower = new PageReader<'read-entries'>(
      driver,
      { type: 'read-entries', reader: ++this.#lastReader, from: 0, follow, unknownOutcomes },
      timeoutMs,
      signal,
    );
    let from = options.from ?? 0;
    // A replica forgets where a reader ends if the reader pauses or moves.
    const lastIndex = follow ? Number.POSITIVE_INFINITY : await this.#lastIndex(timeoutMs, signal);
    try {
      for (let next: Promise<Page<'read-entries'>> | null = follower.nextPage(from); next !== null;) {
        const { entries, isLast }: Page<'read-entries'> = await next;
        from = (entries.at(-1)?.index ?? from - 1) + 1;
        // The next page travels while the application works on this one.
        next = isLast || from > lastIndex ? null : follower.nextPage(from);
        next?.catch(() => undefined);
        for (const entry of entries) {
          if (entry.index > lastIndex) return;
          driver.checkOpen(signal);
          yield decodeEntry(entry);
        }
      }
    } finally {
      follower.close();
    }
  }

  /**
   * Yields what `log.events()` does, as far as the replica's option `clients.events` allows this caller. It continues at another
   * replica as `entries()` does, without a gap or a repetition.
   *
   * @throws KvdError as `entries()` does. KVD_FORBIDDEN: the replica has no `clients.events`, or that has thrown. KVD_LEVEL_TOO_LOW: all
   *   replicas run a release before 0.12.0.
   */
  async *events(options: LogEventsOptions = {}): AsyncGenerator<LogClientEvents<Event>> {
    checkOptionNames('events()', options, ['from', 'follow', 'timeoutMs', 'signal']);
    const { follow, timeoutMs, signal } = this.#readerSettings(options);
    const request = { type: 'read-events', reader: ++this.#lastReader, from: 0, follow } as const;
    const reader = new PageReader(this.#driver, request, timeoutMs, signal);
    const lastIndex = follow ? Number.POSITIVE_INFINITY : await this.#lastIndex(timeoutMs, signal);
    for await (const commands of readEvents(reader, options.from ?? 0))
      for (const command of commands) {
        if (command.index > lastIndex) return;
        this.#driver.checkOpen(signal);
        yield decodeEvents(command) as LogClientEvents<Event>;
      }
  }

  /**
   * Copies the state, of any size, with every command that was acknowledged before the call. Continue with
   * `entries({ from: index + 1 })`. The replica may have to write a snapshot first, which does not count toward `timeoutMs`.
   *
   * @throws KvdError KVD_FORBIDDEN: the replica's option `clients.snapshot` does not allow this caller. KVD_UNAVAILABLE: no replica with
   *   a quorum answered in time. KVD_TIMEOUT: the replica cannot write a snapshot. KVD_LEVEL_TOO_LOW: all run a release before 0.12.0.
   */
  async snapshot(options: OperationOptions = {}): Promise<LogSnapshot> {
    const driver = this.#driver;
    const { timeoutMs, signal } = checkOptionNames('snapshot()', options, ['timeoutMs', 'signal']);
    return readSnapshot(
      new PageReader<'read-snapshot'>(
        driver,
        { type: 'read-snapshot', reader: ++this.#lastReader, from: 0 },
        timeoutMs === undefined ? driver.settings.timeoutMs : checkTimeout('timeoutMs', timeoutMs),
        checkSignal(signal),
      ),
    );
  }

  /**
   * Waits up to a second for the outcomes of commands and queries, and disconnects. Calls that still wait then fail with KVD_CLOSED, or with
   * KVD_OUTCOME_UNKNOWN if they may have been applied. It never rejects.
   */
  close(): Promise<void> {
    return this.#driver.close();
  }

  /** Calls `close()`, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Infinity at a replica of release 0.11.0, which then decides where the reader ends. */
  async #lastIndex(timeoutMs: number, signal: AbortSignal | undefined): Promise<number> {
    try {
      return (await this.status({ timeoutMs, ...(signal && { signal }) })).index;
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      if (error.code === 'KVD_NOT_FOUND') return Number.POSITIVE_INFINITY;
      throw error.code === 'KVD_TIMEOUT' ? new KvdError('KVD_UNAVAILABLE', error.message) : error;
    }
  }

  #readerSettings(options: LogEventsOptions) {
    if (options.from !== undefined && !(Number.isSafeInteger(options.from) && options.from >= 1))
      throw badRequest('from must be the index of a command, an integer of at least 1');
    const follow = checkFlag('follow', options.follow ?? true);
    const defaultMs = follow ? Number.POSITIVE_INFINITY : this.#driver.settings.timeoutMs;
    const timeoutMs =
      options.timeoutMs === undefined ? defaultMs : checkTimeout('timeoutMs', options.timeoutMs);
    return { follow, timeoutMs, signal: checkSignal(options.signal) };
  }

  #call<T>(
    sender: 'commands' | 'queries',
    id: string,
    bytes: Uint8Array,
    options: OperationOptions | undefined,
  ): Promise<T> {
    const driver = this.#driver;
    const timeoutMs =
      options?.timeoutMs === undefined
        ? driver.settings.timeoutMs
        : checkTimeout('timeoutMs', options.timeoutMs);
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const onError =
      sender === 'commands' && id !== '' ? (error: KvdError) => reject(withIdCaveat(error)) : reject;
    const call = new LogCall(id, bytes, driver.now() + timeoutMs, resolve, onError);
    driver.begin(driver[sender], call, checkSignal(options?.signal));
    return promise as Promise<T>;
  }
}

function decodeEntry<Command>({
  index,
  timeMs,
  version,
  command,
  id,
  rejected,
}: EncodedEntry): UncertainLogClientEntry<Command> {
  const entry: { -readonly [Name in keyof UncertainLogClientEntry]: UncertainLogClientEntry<Command>[Name] } =
    {
      index,
      timeMs,
      version,
      command: decodeValue(command) as Command,
    };
  if (id !== '') entry.id = id;
  if (rejected !== null) entry.rejected = rejected;
  return entry;
}
