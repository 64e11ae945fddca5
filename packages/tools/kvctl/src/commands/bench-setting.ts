/** Validates the options of `kvctl bench` and fills in defaults that depend on other options. No I/O. */
import { VALUE_BYTES_MAX, WATCHES_PER_CONNECTION_MAX } from '@kvd/store-protocol';
import { usage } from '../errors.js';
import { workloadOf } from '@kvd/load-generator';
import {
  type BenchSettings,
  TIMESTAMP_BYTES,
  type Workload,
  type WorkloadName,
} from '@kvd/load-generator/load';

export const DURATION_MS = 10_000;
/**
 * The default of --in-flight. In a closed loop, each response triggers the next request. In an open loop (--rate),
 * requests start at a fixed rate.
 */
const IN_FLIGHT = { closed: 64, open: 1_024 };
/**
 * The most bytes of values that the benchmark may have in flight on one connection. This is the client's limit on
 * pending bytes (ConnectOptions in @kvd/client), less an allowance for the keys.
 */
const IN_FLIGHT_BYTES_MAX = 64 * 1024 * 1024;

/** The options from the command line. Undefined: not given. */
export interface BenchArgs {
  readonly workload: WorkloadName;
  readonly rate?: number | undefined;
  readonly connections: number;
  readonly inFlight?: number | undefined;
  readonly valueSize?: number | undefined;
  readonly keys: number;
  readonly duration?: number | undefined;
  readonly count?: number | undefined;
  readonly warmUp: number;
  readonly seed: number;
  readonly reads?: number | undefined;
  readonly watchers?: number | undefined;
  readonly keep: boolean;
}

/** @throws CliError usage if options conflict */
export function toBenchSettings(args: BenchArgs): BenchSettings {
  const { connections, keys, rate } = args;
  const workload = workloadOf(args.workload, args.reads);
  const inFlight =
    args.inFlight ?? Math.max(connections, rate === undefined ? IN_FLIGHT.closed : IN_FLIGHT.open);
  const valueBytes = args.valueSize ?? workload.valueBytes;
  const watchers = args.workload === 'watch' ? (args.watchers ?? 1) : 0;
  if (args.reads !== undefined && args.workload !== 'mixed')
    throw usage('--reads can only be used with the mixed workload');
  if (args.watchers !== undefined && args.workload !== 'watch')
    throw usage('--watchers can only be used with the watch workload');
  if (inFlight < connections)
    throw usage(
      `--in-flight is the total across all connections: ${inFlight} leaves some of the ${connections} idle`,
    );
  if (args.workload === 'txn' && keys < 2) throw usage('--keys: the txn workload needs at least 2');
  if (watchers > 0 && valueBytes < TIMESTAMP_BYTES)
    throw usage(`--value-size: the watch workload needs ${TIMESTAMP_BYTES} bytes for a timestamp`);
  if (watchers > connections * WATCHES_PER_CONNECTION_MAX)
    throw usage(`--watchers: at most ${WATCHES_PER_CONNECTION_MAX} per connection`);
  if (valueBytes > VALUE_BYTES_MAX) throw usage(`--value-size: at most ${VALUE_BYTES_MAX} bytes`);
  checkInFlightBytes(workload, Math.ceil(inFlight / connections), valueBytes);
  return {
    workload,
    rate: rate ?? null,
    connections,
    inFlight,
    keys,
    valueBytes,
    warmUpMs: args.warmUp,
    durationMs: args.duration ?? (args.count === undefined ? DURATION_MS : Number.POSITIVE_INFINITY),
    count: args.count ?? Number.POSITIVE_INFINITY,
    seed: args.seed,
    watchers,
    keep: args.keep,
  };
}

/** The client rejects requests beyond the capacity of a connection, so the run would measure only rejections. */
function checkInFlightBytes({ mix }: Workload, inFlight: number, valueBytes: number): void {
  // `mix` has a field for each kind of operation in the workload. A transaction writes two values.
  const values = mix.txn === undefined ? 1 : 2;
  const writes = Object.keys(mix).some((kind) => kind !== 'get' && kind !== 'scan');
  if (!writes || inFlight * values * valueBytes <= IN_FLIGHT_BYTES_MAX) return;
  const inFlightMax = Math.floor(IN_FLIGHT_BYTES_MAX / (values * valueBytes));
  throw usage(`--in-flight: with values of ${valueBytes} bytes at most ${inFlightMax} for each connection`);
}
