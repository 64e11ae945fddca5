/**
 * Runs the application's queries for clients. A query ends at its timeout, or when its caller has gone: its signal fires, and the
 * replica keeps nothing of it, whether or not its promise ever settles.
 */
import { isPromise } from 'node:util/types';
import { noRoomError } from '@kvd/host';
import type { MachineReplica, ReadContext } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { STATUS_QUERY } from '@kvd/protocol/machine';
import { clearTimeout, performance, setImmediate, setTimeout } from '@kvd/socket';
import type { CallbackFailures } from './callback-failures.js';
import type { Caller, ClientsOptions, QueryContext } from './options.js';

type Query = (args: unknown, caller: Caller, context: QueryContext) => unknown;

export interface QueryCall {
  readonly name: string;
  readonly caller: Caller;
  /** How long it may wait for a quorum, and how long it may take in all. */
  readonly readMs: number;
  readonly timeoutMs: number;
  /** Called when the query is about to run, because a decoded value may be many times as large as its bytes. @throws KvdError */
  decodeArguments(): unknown;
  /** False if the caller has left too much unread for the query to run. */
  hasRoom(): boolean;
  /**
   * Encodes the result, before a later command can change it. Returns false if there is no room for it.
   * @throws KvdError if it cannot be encoded
   */
  onResult(result: unknown, index: number): boolean;
  /** An error `isFinal` if it is the query's own, and not one of this replica. */
  onError(error: unknown, isFinal: boolean): void;
}

export class QueryRunner {
  readonly #queries: ReadonlyMap<string, Query>;

  constructor(
    queries: NonNullable<ClientsOptions['queries']>,
    private readonly replica: () => MachineReplica,
    private readonly failures: CallbackFailures,
  ) {
    this.#queries = new Map(Object.entries(queries).map(([name, query]) => [name, query.bind(queries)]));
  }

  /** The call gets one result or one error, and never before this has returned. @throws KvdError KVD_UNAVAILABLE */
  run(call: QueryCall): RunningQuery {
    const running = new RunningQuery(call, this.failures);
    const query = call.name === STATUS_QUERY ? this.#status : this.#queries.get(call.name);
    if (query === undefined) {
      const names = [...this.#queries.keys()].join(', ') || 'none';
      const message = `there is no query named ${JSON.stringify(call.name)}; valid names: ${names}`;
      setImmediate(() => running.fail(new KvdError('KVD_NOT_FOUND', message), true));
    } else
      this.replica()
        .read((context) => running.begin(query, context), { timeoutMs: call.readMs })
        .catch((error: unknown) => running.fail(error, false));
    return running;
  }

  /** The answer to `client.status()`. Every client may ask, so it has nothing of the machine's state. */
  readonly #status: Query = (_args, _caller, { index, version }) => {
    const { id, clusterId, leader } = this.replica().status();
    return { id, clusterId, leader, index, version };
  };
}

export class RunningQuery {
  /** Null once it has ended. */
  #call: QueryCall | null;
  readonly #startMs = performance.now();
  #controller: AbortController | undefined;
  /** Set while the query's promise is awaited. */
  #timer: NodeJS.Timeout | undefined;
  #isCanceled = false;

  constructor(
    call: QueryCall,
    private readonly failures: CallbackFailures,
  ) {
    this.#call = call;
  }

  /** Created on demand, because it costs more than a small query. */
  get controller(): AbortController {
    return (this.#controller ??= new AbortController());
  }

  /**
   * Called when the caller no longer waits. The call gets KVD_CLOSED, unless it has ended. A query that has not begun ends only with its
   * read, so that canceled queries cannot use up the reads that the application may have pending.
   */
  cancel(): void {
    this.#isCanceled = true;
    if (this.#call !== null && this.#timer !== undefined) this.#abort(canceled());
  }

  begin(query: Query, context: ReadContext): void {
    const call = this.#call;
    if (call === null) return;
    if (this.#isCanceled) return this.fail(canceled(), true);
    if (!call.hasRoom()) return this.fail(noRoomError(), false);
    try {
      const result = query(call.decodeArguments(), call.caller, new Context(context, this));
      if (isPromise(result)) this.#await(result, context.index, call.timeoutMs);
      else this.#onReturned(result, context.index);
    } catch (thrown) {
      this.#onThrown(thrown);
    }
  }

  fail(error: unknown, isFinal: boolean): void {
    const call = this.#call;
    this.#end();
    call?.onError(error, isFinal);
  }

  /** Its callbacks must not refer to the call, which a promise that never settles would keep in memory. */
  #await(result: Promise<unknown>, index: number, timeoutMs: number): void {
    this.#timer = setTimeout(
      () => this.#abort(new KvdError('KVD_TIMEOUT', `the query has not returned within ${timeoutMs} ms`)),
      Math.max(0, this.#startMs + timeoutMs - performance.now()),
    );
    result.then((value) => this.#onReturned(value, index)).catch((thrown: unknown) => this.#onThrown(thrown));
  }

  #onReturned(result: unknown, index: number): void {
    if (this.#call?.onResult(result, index) === false) this.fail(noRoomError(), false);
    else this.#end();
  }

  /** What a query throws after its signal has fired, such as an AbortError, is no failure. */
  #onThrown(thrown: unknown): void {
    const call = this.#call;
    if (call !== null)
      this.fail(this.failures.errorFor(thrown, `clients.queries.${call.name}`, call.caller), true);
  }

  #abort(error: KvdError): void {
    this.fail(error, true);
    this.controller.abort(error);
  }

  #end(): void {
    this.#call = null;
    clearTimeout(this.#timer);
  }
}

/** It is a class, because an object literal with a getter of its own costs as much as a small query. */
class Context implements QueryContext {
  readonly index: number;
  readonly version: number;
  declare readonly signal: AbortSignal;
  readonly #query: RunningQuery;
  /** The field is the object's own, so that a copy of the context has it too. */
  static readonly #signal: PropertyDescriptor = {
    enumerable: true,
    get(this: Context) {
      return this.#query.controller.signal;
    },
  };

  constructor({ index, version }: ReadContext, query: RunningQuery) {
    this.index = index;
    this.version = version;
    this.#query = query;
    Object.defineProperty(this, 'signal', Context.#signal);
  }
}

const canceled = (): KvdError => new KvdError('KVD_CLOSED', 'the caller of the query has gone');
