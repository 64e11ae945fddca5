/** Derives the types of a log's client from those of its service. Nothing here exists at run time. */
import type { OperationOptions } from '../options.js';
import type { LogClient, LogSubmitOptions } from './log-client.js';

/**
 * The options `machine` and `clients` of `openLog()`. Export their type, and give it to {@link connectLog}.
 *
 * To make a result depend on the `type` of its command, add a field to the machine that only TypeScript sees:
 * `declare resultTypes: { place: OrderId; cancel: void }`.
 */
export interface LogService {
  /** The first argument of its `apply()` is the command, and the second is an `ApplyContext<Event>`. */
  readonly machine: { apply(command: never, context: never): unknown };
  /** The first argument of each query is what the client must pass. */
  readonly clients?: object | undefined;
}

/** The commands of a service. */
type CommandOf<Service extends LogService> = Parameters<Service['machine']['apply']>[0];

/** The result of a command with this `type`. */
type ResultOf<Service extends LogService, Type = string> = Service['machine'] extends {
  readonly resultTypes: infer Results;
}
  ? Type extends keyof Results
    ? Results[Type]
    : ReturnType<Service['machine']['apply']>
  : ReturnType<Service['machine']['apply']>;

/** The events of a service. */
type EventOf<Service extends LogService> =
  Parameters<Service['machine']['apply']> extends [unknown, { readonly emit: (event: infer Event) => void }]
    ? Event
    : unknown;

/** The queries of a service, by name. */
type QueriesOf<Service> = Service extends { readonly clients: { readonly queries?: infer Queries } }
  ? NonNullable<Queries>
  : Record<never, never>;

/** What follows the name in a call of this query. */
type QueryArguments<Query> = Query extends () => unknown
  ? [
      args?: Query extends (args: infer Args) => unknown ? (unknown extends Args ? undefined : Args) : never,
      options?: OperationOptions,
    ]
  : Query extends (args: infer Args, ...others: never) => unknown
    ? undefined extends Args
      ? [args?: Args, options?: OperationOptions]
      : [args: Args, options?: OperationOptions]
    : never;

/** What a query resolves to. */
type QueryResult<Query> = Query extends (...args: never) => infer Result ? Awaited<Result> : never;

/** The values of a command's field `type`. */
type TypeOf<Command> = Command extends { readonly type: infer Type } ? Type : never;

/** What `connectLog<Service>()` returns: the methods of a {@link LogClient}, with the types of a {@link LogService}. */
export interface ServiceClient<Service extends LogService>
  extends Omit<LogClient<CommandOf<Service>, ResultOf<Service>, EventOf<Service>>, 'submit' | 'query'> {
  /** See {@link LogClient}. The result is the one that the machine's `resultTypes` has for the command's `type`. */
  submit<Type extends TypeOf<CommandOf<Service>>>(
    command: CommandOf<Service> & { readonly type: Type },
    options?: LogSubmitOptions,
  ): Promise<ResultOf<Service, Type>>;
  /** For a command without a `type`. */
  submit(command: CommandOf<Service>, options?: LogSubmitOptions): Promise<ResultOf<Service>>;
  /** See {@link LogClient}. */
  query<Name extends keyof QueriesOf<Service> & string>(
    name: Name,
    ...args: QueryArguments<QueriesOf<Service>[Name]>
  ): Promise<QueryResult<QueriesOf<Service>[Name]>>;
}
