/** The option `clients` of openLog(): its types, and its validation. */
import { isAsyncFunction } from 'node:util/types';
import { badUsage } from '@kvd/host';

/** Who has made a call. */
export interface Caller {
  /** The name in the caller's certificate, or null without one. */
  readonly name: string | null;
}

/** What a replica offers to `connectLog()`, to HTTP and to `kvctl log`. Give every replica the same. */
export interface ClientsOptions {
  /**
   * Validates a command before it is submitted. It must be synchronous, and refuses by throwing: the client then gets
   * KVD_BAD_REQUEST with the message, or the code of a KvdError. Returning false also refuses. Any other value is ignored.
   *
   * A command that makes `apply()` throw stops every replica, so refuse all that `apply()` cannot handle. Leave rules that depend
   * on the state to `apply()`. It gets a copy of the command, and may see one again after a failover.
   */
  check(command: unknown, caller: Caller): void;
  /**
   * The reads that clients may run, by name. Each runs as in `log.read()`, and returns a value that a command could hold. One that
   * throws fails only its call. `args` comes from the client, unchecked. Default: none.
   */
  readonly queries?:
    | Readonly<Record<string, { query(args: unknown, caller: Caller): unknown }['query']>>
    | undefined;
  /** Returns true if the caller may read all commands, with `entries()`. Default: nobody may. */
  readonly entries?: ((caller: Caller) => boolean) | undefined;
}

const NAMES = ['check', 'queries', 'entries'];

/** @throws StartError */
export function checkClientsOptions(clients: ClientsOptions | undefined): void {
  if (clients === undefined) return;
  if (typeof clients !== 'object' || clients === null)
    throw badUsage('clients must be an object, such as { check(command) { … } }');
  const unknown = Object.keys(clients).find((name) => !NAMES.includes(name));
  if (unknown !== undefined)
    throw badUsage(`clients has no option '${unknown}'; valid options: ${NAMES.join(', ')}`);
  const { check, queries = {}, entries } = clients as Partial<Record<keyof ClientsOptions, unknown>>;
  if (typeof check !== 'function')
    throw badUsage(
      'clients.check is required: a function that throws for a command that apply() cannot handle',
    );
  if (isAsyncFunction(check)) throw badUsage('clients.check must be synchronous');
  if (entries !== undefined && (typeof entries !== 'function' || isAsyncFunction(entries)))
    throw badUsage(
      'clients.entries must be a synchronous function, which returns true for a caller that may read the commands',
    );
  if (typeof queries !== 'object' || queries === null || Symbol.iterator in queries)
    throw badUsage('clients.queries must be an object with a function for each name');
  for (const [name, query] of Object.entries(queries))
    if (typeof query !== 'function') throw badUsage(`clients.queries.${name} must be a function`);
}
