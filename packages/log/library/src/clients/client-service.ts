/** What WebSocket and HTTP clients share: the application's guards and queries, and the limits. */
import { isPromise } from 'node:util/types';
import type { MachineReplica } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { refusalOf } from '@kvd/protocol/machine';
import { Admission, type ConnectionQuota } from './admission.js';
import type { CallbackFailures } from './callback-failures.js';
import { ClientMetrics } from './client-metrics.js';
import type { Caller, ClientsOptions } from './options.js';
import { type CursorSource, PageCursor } from './page-cursor.js';
import { QueryRunner } from './query-runner.js';

/** A message is read from the socket, joined and decoded, or is kept as a result, encoded and joined. No pool has those buffers. */
const COPIES_PER_MESSAGE = 3;

/** One connection of a client. */
export interface Client {
  readonly caller: Caller;
  readonly quota: ConnectionQuota;
}

export class ClientService {
  readonly admission = new Admission();
  readonly metrics = new ClientMetrics();
  readonly queries: QueryRunner;
  readonly #options: ClientsOptions;
  readonly #replica: () => MachineReplica | null;
  readonly #onGarbage: (bytes: number) => void;
  /** What `check` was last told. A replica that is stopping may still check commands. */
  #version = 1;
  readonly #failures: CallbackFailures;

  /** `replica` returns null while the replica is starting or stopping. */
  constructor(
    options: ClientsOptions,
    replica: () => MachineReplica | null,
    onGarbage: (bytes: number) => void,
    failures: CallbackFailures,
  ) {
    this.#options = options;
    this.queries = new QueryRunner(options.queries ?? {}, () => this.replica, failures);
    this.#replica = replica;
    this.#onGarbage = onGarbage;
    this.#failures = failures;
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

  /** @throws KvdError KVD_BAD_REQUEST, or whatever the application's check throws */
  check(command: unknown, caller: Caller): void {
    const state = this.#replica()?.state;
    // This program applies no command of a version that it has dropped.
    if (state) this.#version = Math.max(state.version, state.driver.oldestVersion);
    let answer: unknown;
    try {
      answer = this.#options.check(command, caller, { version: this.#version });
    } catch (thrown) {
      throw this.#failures.refusalFor(thrown, caller);
    }
    if (answer === true) return;
    throw new KvdError(
      'KVD_BAD_REQUEST',
      `the replica's check has refused the command${mistakeIn(answer, 'clients.check')}`,
    );
  }

  /** The caller must close the cursor. @throws KvdError KVD_FORBIDDEN, KVD_OVERLOADED, KVD_UNAVAILABLE */
  openCursor<Item, Value>(
    { caller, quota: { owner } }: Client,
    source: CursorSource<Item, Value>,
  ): PageCursor<Item> {
    this.#checkMayRead(caller, source.guard);
    const { replica, admission } = this;
    const limit = source.guard === 'snapshot' ? admission.snapshots : admission.readers;
    limit.check(owner);
    return new PageCursor(replica, source, {
      pool: admission.transfers.output,
      owner,
      onClosed: limit.acquire(owner),
    });
  }

  /** Asks the application's filter. @throws KvdError KVD_FORBIDDEN if that fails */
  allowsEvent(event: unknown, caller: Caller): boolean {
    let answer: unknown;
    try {
      answer = this.#options.events?.(event, caller);
    } catch (error) {
      throw new KvdError('KVD_FORBIDDEN', this.#failures.errorFor(error, 'clients.events', caller).message);
    }
    if (typeof answer !== 'object' || !isPromise(answer)) return answer === true;
    throw new KvdError('KVD_FORBIDDEN', `the events cannot be read${mistakeIn(answer, 'clients.events')}`);
  }

  #checkMayRead(caller: Caller, guard: CursorSource<unknown, unknown>['guard']): void {
    const name = `clients.${guard}`;
    if (guard === 'events') {
      if (this.#options.events !== undefined) return;
      throw new KvdError(
        'KVD_FORBIDDEN',
        `the replica has no option ${name}, which chooses the events of a caller`,
      );
    }
    let answer: unknown;
    try {
      answer = this.#options[guard] === undefined ? false : this.#options[guard](caller);
    } catch (error) {
      throw new KvdError('KVD_FORBIDDEN', this.#failures.errorFor(error, name, caller).message);
    }
    if (answer !== true)
      throw new KvdError(
        'KVD_FORBIDDEN',
        `the replica's option ${name} does not allow this caller${mistakeIn(answer, 'it')}`,
      );
  }
}

/** What a refusal adds for the developer of a guard that has returned neither true nor false. It shows no value, which may be stored data. */
function mistakeIn(answer: unknown, guard: string): string {
  if (answer === false) return '';
  if (!isPromise(answer)) {
    const kind = answer === undefined || answer === null ? answer : `a value of type ${typeof answer}`;
    return `: ${guard} has returned ${kind}, and only true admits`;
  }
  // An unhandled rejection would end the process.
  answer.catch(() => undefined);
  return `: ${guard} must be synchronous, but has returned a promise`;
}

/** The error as a client gets it. For a client, a log that has closed is one replica that is down. */
export function errorForClient(error: unknown): KvdError {
  if (!(error instanceof KvdError)) return new KvdError('KVD_INTERNAL', refusalOf(error).message);
  return error.code === 'KVD_CLOSED' ? new KvdError('KVD_UNAVAILABLE', error.message, error.outcome) : error;
}
