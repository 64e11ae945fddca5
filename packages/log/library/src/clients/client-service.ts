/** What WebSocket and HTTP clients share: the application's `check`, `queries` and `entries`, and the limits. */
import { isPromise } from 'node:util/types';
import { type UncertainLogEntry, type MachineReplica, Rejection } from '@kvd/machine';
import { KvdError, withCause } from '@kvd/protocol';
import { refusalOf } from '@kvd/protocol/machine';
import { Admission, type ConnectionQuota } from './admission.js';
import { ClientMetrics } from './client-metrics.js';
import { type CursorOptions, EntryCursor } from './entry-cursor.js';
import type { Caller, ClientsOptions } from './options.js';

/** A message is read from the socket, joined and decoded, or is kept as a result, encoded and joined. No pool has those buffers. */
const COPIES_PER_MESSAGE = 3;

/** One connection of a client. */
export interface Client {
  readonly caller: Caller;
  readonly quota: ConnectionQuota;
}

/** What a query has done. Its own error is final, unlike one of the replica. */
export type QueryOutcome<T> =
  | { readonly type: 'returned'; readonly index: number; readonly result: T }
  | { readonly type: 'failed'; readonly error: KvdError };

export class ClientService {
  readonly admission = new Admission();
  readonly metrics = new ClientMetrics();
  readonly #options: ClientsOptions;
  readonly #queries: ReadonlyMap<string, (args: unknown, caller: Caller) => unknown>;
  readonly #replica: () => MachineReplica | null;
  readonly #onGarbage: (bytes: number) => void;

  /** `replica` returns null while the replica is starting or stopping. */
  constructor(
    options: ClientsOptions,
    replica: () => MachineReplica | null,
    onGarbage: (bytes: number) => void,
  ) {
    const { queries = {} } = options;
    this.#options = options;
    this.#queries = new Map(Object.entries(queries).map(([name, query]) => [name, query.bind(queries)]));
    this.#replica = replica;
    this.#onGarbage = onGarbage;
  }

  /** @throws KvdError KVD_UNAVAILABLE */
  get replica(): MachineReplica {
    const replica = this.#replica();
    if (replica === null) throw new KvdError('KVD_UNAVAILABLE', 'this replica is starting or stopping');
    if (replica.state === null)
      throw new KvdError('KVD_UNAVAILABLE', 'a witness keeps no state; call another replica');
    return replica;
  }

  /** Called with the size of each message or body. */
  countBytes(direction: 'in' | 'out', bytes: number): void {
    this.metrics.bytes[direction] += bytes;
    this.#onGarbage(COPIES_PER_MESSAGE * bytes);
  }

  /** Called when a client can take further outcomes. */
  wakeReplica(): void {
    this.#replica()?.log.handle.loop.drainAtEndOfTurn();
  }

  /** @throws whatever the application's check throws */
  check(command: unknown, caller: Caller): void {
    const result: unknown = this.#options.check(command, caller);
    if (result === false)
      throw new KvdError('KVD_BAD_REQUEST', "the replica's check has refused the command");
    if (!isPromise(result)) return;
    // An unhandled rejection would end the process.
    result.catch(() => undefined);
    throw new KvdError(
      'KVD_BAD_REQUEST',
      "the replica's clients.check must be synchronous, but has returned a promise",
    );
  }

  /**
   * `encode` is called before a later command can change the result, unless the query is asynchronous. `beforeRun` may throw.
   * @throws KvdError if this replica cannot serve the query now
   */
  async query<T>(
    { name, args, caller, timeoutMs }: { name: string; args: unknown; caller: Caller; timeoutMs: number },
    encode: (result: unknown) => T,
    beforeRun: () => void = () => undefined,
  ): Promise<QueryOutcome<T>> {
    const query = this.#queries.get(name);
    if (query === undefined) {
      const names = [...this.#queries.keys()].join(', ') || 'none';
      return failed(
        new KvdError(
          'KVD_NOT_FOUND',
          `there is no query named ${JSON.stringify(name)}; valid names: ${names}`,
        ),
      );
    }
    return this.replica.read(
      ({ index }) => {
        beforeRun();
        const returned = (result: unknown): QueryOutcome<T> => ({
          type: 'returned',
          index,
          result: encode(result),
        });
        try {
          const result = query(args, caller);
          return isPromise(result) ? result.then(returned).catch(failed) : returned(result);
        } catch (error) {
          return failed(error);
        }
      },
      { timeoutMs },
    );
  }

  /** The caller must close the cursor. @throws KvdError KVD_FORBIDDEN, KVD_OVERLOADED, KVD_UNAVAILABLE */
  openCursor<Item>(
    { caller, quota: { owner } }: Client,
    options: CursorOptions,
    encode: (entry: UncertainLogEntry) => readonly [Item, number],
  ): EntryCursor<Item> {
    this.#checkMayRead(caller);
    const {
      replica,
      admission: { readers },
    } = this;
    readers.check(owner);
    readers.add(owner, 1);
    return new EntryCursor(replica, options, encode, () => readers.add(owner, -1));
  }

  #checkMayRead(caller: Caller): void {
    let answer: unknown;
    try {
      answer = this.#options.entries?.(caller);
    } catch (error) {
      throw new KvdError('KVD_FORBIDDEN', refusalOf(error).message);
    }
    if (isPromise(answer)) answer.catch(() => undefined);
    if (answer !== true)
      throw new KvdError(
        'KVD_FORBIDDEN',
        "the replica's option clients.entries does not allow this caller to read the commands",
      );
  }
}

function failed(error: unknown): QueryOutcome<never> {
  const { code, message } = refusalOf(error);
  if (!(error instanceof Rejection)) return { type: 'failed', error: new KvdError(code, message) };
  return { type: 'failed', error: withCause(new KvdError('KVD_REJECTED', message), error) };
}

/** The error as a client gets it. For a client, a log that has closed is one replica that is down. */
export function errorForClient(error: unknown): KvdError {
  if (!(error instanceof KvdError)) return new KvdError('KVD_INTERNAL', refusalOf(error).message);
  return error.code === 'KVD_CLOSED' ? new KvdError('KVD_UNAVAILABLE', error.message, error.outcome) : error;
}
