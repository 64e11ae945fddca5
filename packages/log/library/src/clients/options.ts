/** The option `clients` of openLog(): its types, and its validation. */
import { isAsyncFunction } from 'node:util/types';
import { badUsage } from '@kvd/host';
import type { ReadContext } from '@kvd/machine';

/** Who has made a call. */
export interface Caller {
  /** The name in the caller's certificate, or null without one. */
  readonly name: string | null;
}

/** The third argument of `check`. */
export interface CheckContext {
  /** The latest version that this replica knows to be in effect. The command gets this one or a later one. */
  readonly version: number;
}

/** The third argument of a query. */
export interface QueryContext extends ReadContext {
  /** Fires at the caller's timeout, or when the caller has gone. An asynchronous query should then stop, because its result is discarded. */
  readonly signal: AbortSignal;
}

/** What a replica offers to `connectLog()`, to HTTP and to `kvctl log`. Give every replica the same. */
export interface ClientsOptions<Event = unknown> {
  /**
   * Validates a command before it is submitted. It must be synchronous, and admits only by returning true. Otherwise the client gets
   * KVD_BAD_REQUEST. To say why, throw: the client then gets the message, and the code of a KvdError. A command that was already
   * applied with its id gets its first result, whatever the check says now.
   *
   * A command that makes `apply()` throw stops every replica, so refuse all that `apply()` cannot handle. Leave rules that depend
   * on the state to `apply()`. It gets a copy of the command, and may see one again after a failover.
   */
  check(command: unknown, caller: Caller, context: CheckContext): boolean;
  /**
   * The reads that clients may run, by name. Each runs as in `log.read()`, and returns a value that a command could hold. One that
   * throws fails only its call. The caller sees only a Rejection or a KvdError, and the replica logs any other exception.
   * `args` comes from the client, unchecked. Default: none.
   */
  readonly queries?:
    | Readonly<
        Record<string, { query(args: unknown, caller: Caller, context: QueryContext): unknown }['query']>
      >
    | undefined;
  /** Returns true if the caller may read all commands, with `entries()`. Default: nobody may. */
  readonly entries?: ((caller: Caller) => boolean) | undefined;
  /**
   * Returns true if the caller may get this event, with `events()`. It must be synchronous, and should depend only on its arguments,
   * because it runs whenever the event is read. It must not change the event, which other calls may get too.
   * An exception ends that reader with KVD_FORBIDDEN. Default: nobody may read events.
   */
  readonly events?: { filter(event: Event, caller: Caller): boolean }['filter'] | undefined;
  /** Returns true if the caller may copy the whole state, with `snapshot()`. Default: nobody may. */
  readonly snapshot?: ((caller: Caller) => boolean) | undefined;
}

const READ_GUARDS = ['entries', 'events', 'snapshot'] as const;
const NAMES = ['check', 'queries', ...READ_GUARDS];

/** @throws StartError */
export function checkClientsOptions(clients: ClientsOptions | undefined): void {
  if (clients === undefined) return;
  if (typeof clients !== 'object' || clients === null)
    throw badUsage('clients must be an object, such as { check: (command) => … }');
  const unknown = Object.keys(clients).find((name) => !NAMES.includes(name));
  if (unknown !== undefined)
    throw badUsage(`clients has no option '${unknown}'; valid options: ${NAMES.join(', ')}`);
  const { check, queries = {} } = clients as Partial<Record<keyof ClientsOptions, unknown>>;
  if (typeof check !== 'function')
    throw badUsage(
      'clients.check is required: a function that returns true for a command that apply() can handle',
    );
  if (isAsyncFunction(check)) throw badUsage('clients.check must be synchronous');
  for (const name of READ_GUARDS) {
    const guard: unknown = clients[name];
    if (guard !== undefined && (typeof guard !== 'function' || isAsyncFunction(guard)))
      throw badUsage(
        `clients.${name} must be a synchronous function, which returns true for a caller that may call ${name}()`,
      );
  }
  if (typeof queries !== 'object' || queries === null || Symbol.iterator in queries)
    throw badUsage('clients.queries must be an object with a function for each name');
  for (const [name, query] of Object.entries(queries))
    if (typeof query !== 'function') throw badUsage(`clients.queries.${name} must be a function`);
}
