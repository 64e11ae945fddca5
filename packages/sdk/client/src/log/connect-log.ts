/** connectLog(), which checks its options and opens the client of a `kvd/log` cluster. */
import { requireRealTimers } from '@kvd/socket';
import { badRequest, checkFields, checkFlag, checkSignal, toSettings } from '../checks.js';
import { HANDSHAKE_MS } from '../connection/first-connection.js';
import type { ConnectOptions } from '../options.js';
import { LogClient } from './log-client.js';
import { LogClientDriver } from './log-client-driver.js';
import type { LogService, ServiceClient } from './service-types.js';

const OPTION_NAMES = [
  'endpoints',
  'tls',
  'timeoutMs',
  'connectTimeoutMs',
  'failFast',
  'name',
  'inFlightMax',
  'inFlightBytesMax',
  'queueMax',
  'queueBytesMax',
  'signal',
] as const;

/** The options of {@link connectLog}, which mean what they do for `connect()`. At most 4,096 commands with 4 MiB are in flight. */
export type ConnectLogOptions = Pick<
  ConnectOptions,
  | 'endpoints'
  | 'tls'
  | 'timeoutMs'
  | 'connectTimeoutMs'
  | 'failFast'
  | 'name'
  | 'inFlightMax'
  | 'inFlightBytesMax'
  | 'queueMax'
  | 'queueBytesMax'
  | 'signal'
>;

/**
 * Connects to a `kvd/log` cluster whose replicas were opened with the option `clients`. One endpoint is enough: the client
 * learns the members from it, prefers the leader, and fails over by itself. It keeps the process alive until it is closed.
 *
 * In TypeScript, give it the type of the service, as in `connectLog<Exchange>(…)`. See {@link LogService}.
 *
 * @example
 * await using client = await connectLog({ endpoints: '127.0.0.1:17001' });
 * await client.submit({ to: 'a', cents: 500 });
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is invalid. KVD_UNAVAILABLE: no endpoint responded. KVD_NOT_FOUND: the replicas
 *   serve no clients. KVD_UNAUTHENTICATED: a certificate was not accepted. KVD_WRONG_CLUSTER: the endpoints are not those of one log.
 */
export function connectLog<Service extends LogService = never>(
  // Without a type argument, and with `any`, the next signature applies.
  options: [Service] extends [never] ? never : 0 extends 1 & Service ? never : ConnectLogOptions,
): Promise<ServiceClient<Service>>;
/** With the types of commands, results and events in place of a service. Queries are then unchecked. */
export function connectLog<Command = unknown, Result = unknown, Event = unknown>(
  options: ConnectLogOptions,
): Promise<LogClient<Command, Result, Event>>;
export async function connectLog(options: ConnectLogOptions): Promise<unknown> {
  requireRealTimers();
  if (typeof options !== 'object' || options === null)
    throw badRequest('connectLog() needs { endpoints }, HOST:PORT of one or more replicas');
  checkFields('connectLog() has no option', options, OPTION_NAMES);
  const settings = toSettings(options);
  const firstConnection = {
    timeoutMs: settings.connectTimeoutMs,
    countsLookups: options.connectTimeoutMs !== undefined,
    failsFast: checkFlag('failFast', options.failFast),
    signal: checkSignal(options.signal),
  };
  const driver = new LogClientDriver(settings, Math.min(HANDSHAKE_MS, settings.connectTimeoutMs));
  try {
    await driver.connect(firstConnection);
  } catch (error) {
    await driver.close();
    throw error;
  }
  return new LogClient(driver);
}
