/**
 * Parses the options of kvd. The order of precedence is: flag, environment (KVD_TICK_MS), --config file, default. Reads
 * no file except the --config file, and prints nothing. Every error is a StartError (exit 2).
 */
import { readFileSync } from 'node:fs';
import { normalize } from 'node:path';
import { JsonError, parseJson, readPlainText, fsErrorReason } from '@kvd/protocol';
import * as v from 'valibot';
import { badUsage, type StartError } from '../process/exit-codes.js';
import type { TlsSettings } from '../tls/tls-settings.js';
import { formatAddress, type HostPort, isWildcard, parseAddress, unreachableReasonOf } from './addresses.js';
import { readFlags } from './flags.js';
import { withFreePort } from './free-port.js';
import { expandHome } from './home-path.js';
import { type EtcdOptions, BOOTSTRAP_OPTIONS, type BootstrapOption, type KvdOptions } from './kvd-options.js';
import { checkCombinations } from './option-checks.js';
import {
  OPTION_NAMES,
  OPTION_TABLE,
  type OptionName,
  type OptionSpec,
  type OptionValue,
} from './option-table.js';
import { DAY_MS, MIB } from './units.js';

export type ParsedCommandLine =
  | { readonly type: 'run'; readonly options: KvdOptions }
  /** For --help and --version: print the text and exit with 0. */
  | { readonly type: 'print'; readonly text: string };

/** A raw option value, and where it came from, for error messages. */
export interface OptionSource {
  readonly value: unknown;
  readonly origin: string;
}

type OptionValues = { [N in OptionName]?: OptionValue<N> };

const CONFIG_BYTES_MAX = 1024 * 1024;
/**
 * The default intervals. A shorter election timeout shortens both, and a shorter heartbeat shortens the tick. The tick
 * is the timer that drives heartbeats and timeouts. The default tick is not shorter, because each tick wakes up an idle
 * replica.
 */
const HEARTBEAT_MS = 100;
const TICK_MS = 50;

/**
 * @param argv without node and script
 * @throws StartError (exit 2) that says what is wrong and what is allowed
 */
export async function parseCommandLine(
  argv: readonly string[],
  env: Readonly<Record<string, string | undefined>>,
  version: string,
): Promise<ParsedCommandLine> {
  const flagValues = await readFlags(argv, version);
  if (typeof flagValues === 'string') return { type: 'print', text: flagValues };
  const flags = new Map<string, OptionSource>(
    [...flagValues].map(([name, text]) => [
      name,
      { value: fromText(name, text), origin: 'on the command line' },
    ]),
  );
  const configPath = flags.get('config') ?? fromEnvironment(env, 'config');
  const config =
    configPath === undefined ? new Map<string, OptionSource>() : readConfig(String(configPath.value));
  const options = await readOptions(
    (name) => flags.get(name) ?? fromEnvironment(env, name) ?? config.get(name),
  );
  return { type: 'run', options };
}

/**
 * Validates the options that `sourceOf` returns by name, and applies the defaults.
 * @throws StartError (exit 2)
 */
export async function readOptions(sourceOf: (name: string) => OptionSource | undefined): Promise<KvdOptions> {
  // New values for the address options in which port 0 was replaced by a free port.
  const valuesWithFreePort = await withFreePort(sourceOf);
  const values: OptionValues = {};
  // The explicitly given options that apply only when a cluster is bootstrapped. They cause a warning if ignored.
  const bootstrapOptions = new Map<BootstrapOption, number>();
  for (const name of OPTION_NAMES) {
    const value = valuesWithFreePort.get(name);
    const source = value === undefined ? sourceOf(name) : { value, origin: 'with a free port' };
    assignValue(values, name, source);
    const bootstrapOption = BOOTSTRAP_OPTIONS.find((option) => option === name);
    if (bootstrapOption !== undefined && source !== undefined)
      bootstrapOptions.set(bootstrapOption, required(values, bootstrapOption));
    // --in-flight-slots must not exceed --alpha. Lower its default, so that giving only a small --alpha is no error.
    if (name === 'in-flight-slots' && source === undefined) {
      values[name] = Math.min(required(values, name), required(values, 'alpha'));
    }
  }
  return toOptions(values, bootstrapOptions);
}

function isOptionName(name: string): name is OptionName {
  return Object.hasOwn(OPTION_TABLE, name);
}

/** Converts text from a flag or the environment to the JSON value that it stands for. */
function fromText(name: string, text: string): string | number | boolean {
  switch (isOptionName(name) ? OPTION_TABLE[name].kind : 'text') {
    case 'number':
      return /^-?\d+(\.\d+)?$/.test(text) ? Number(text) : text;
    case 'switch':
      // A flag without a value means true. Any other text is left for the schema to reject.
      return text === '' || text === 'true' ? true : text === 'false' ? false : text;
    case 'text':
    case 'list':
      return text;
  }
}

/** The environment variable of an option: KVD_TICK_MS for --tick-ms. */
export function variableOf(name: string): string {
  return `KVD_${name.toUpperCase().replaceAll('-', '_')}`;
}

/** An empty variable counts as not set, because compose files leave them empty. */
function fromEnvironment(
  env: Readonly<Record<string, string | undefined>>,
  name: string,
): OptionSource | undefined {
  const variable = variableOf(name);
  const text = env[variable];
  if (text === undefined || text === '') return undefined;
  return { value: fromText(name, text), origin: `${variable} in the environment` };
}

function readConfig(path: string): Map<string, OptionSource> {
  const invalid = (reason: string): StartError => badUsage(`--config ${path}: ${reason}`);
  let content: unknown;
  try {
    const bytes = readFileSync(expandHome(path));
    if (bytes.length > CONFIG_BYTES_MAX) throw new Error(`it is larger than ${CONFIG_BYTES_MAX} bytes`);
    content = parseJson(readPlainText(bytes));
  } catch (error) {
    throw invalid(error instanceof JsonError ? `not JSON: ${error.message}` : fsErrorReason(error));
  }
  if (typeof content !== 'object' || content === null || Array.isArray(content)) {
    throw invalid('the file must hold one JSON object');
  }
  const config = new Map<string, OptionSource>();
  for (const [name, value] of Object.entries(content)) {
    if (!isOptionName(name))
      throw invalid(`unknown name ${JSON.stringify(name)}; the names are those of the flags`);
    config.set(name, { value, origin: `in ${path}` });
  }
  return config;
}

/** Stores the validated value of an option in `values`, or its default if `source` is undefined. */
function assignValue<N extends OptionName>(
  values: OptionValues,
  name: N,
  source: OptionSource | undefined,
): void {
  const spec: OptionSpec = OPTION_TABLE[name];
  if (source === undefined) {
    if (spec.defaultValue !== undefined) values[name] = spec.defaultValue as OptionValues[N];
    return;
  }
  const result = v.safeParse(spec.schema, source.value);
  if (!result.success) {
    const issue = result.issues[0];
    // A `raw_transform` issue comes from one of kvd's own parsers, whose message is meant for the user.
    const reason =
      issue.type === 'raw_transform' ? `${issue.message}` : `not ${JSON.stringify(source.value)}`;
    throw badUsage(`--${name} must be ${spec.allowed}: ${reason} (${source.origin})`);
  }
  values[name] = result.output as OptionValues[N];
}

function toOptions(values: OptionValues, bootstrapOptions: KvdOptions['bootstrapOptions']): KvdOptions {
  const { peers = null, listen = null } = values;
  const id = required(values, 'id');
  const address = addressOf(values, id);
  const electionTimeoutMs = required(values, 'election-timeout-ms');
  const heartbeatMs = values['heartbeat-ms'] ?? fractionOf(electionTimeoutMs, 4, HEARTBEAT_MS);
  const options: KvdOptions = {
    id,
    peers,
    join: values.join?.filter((other) => other !== address) ?? null,
    listen,
    address,
    etcd: etcdOf(values, address),
    dialOverrides: values.dial ?? [],
    allowHosts: required(values, 'allow-host'),
    allowOrigins: required(values, 'allow-origin'),
    witness: witnessOf(values, id),
    dataDirectory: withoutDetours(required(values, 'data')),
    tls: tlsOf(values),
    tickMs: values['tick-ms'] ?? fractionOf(heartbeatMs, 2, TICK_MS),
    electionTimeoutMs,
    heartbeatMs,
    readmit: required(values, 'readmit'),
    slowLeaderMs: required(values, 'slow-leader-ms'),
    site: values.site ?? '',
    leaderHoldDownMs: required(values, 'leader-hold-down-ms'),
    holdUpgrade: required(values, 'hold-upgrade'),
    acceptQuorum: values['accept-quorum'] ?? 0,
    alpha: required(values, 'alpha'),
    bootstrapOptions,
    inFlightSlots: required(values, 'in-flight-slots'),
    batchBytes: required(values, 'batch-bytes'),
    batchCommands: required(values, 'batch-commands'),
    snapshotSlots: required(values, 'snapshot-slots'),
    history: {
      ms: required(values, 'history-days') * DAY_MS,
      bytes: required(values, 'history-mib') * MIB,
    },
    logLevel: required(values, 'log-level'),
    logReads: required(values, 'log-reads'),
    hideDeprecatedMetrics: required(values, 'hide-deprecated-metrics'),
    ephemeral: required(values, 'ephemeral'),
    chaos: {
      failRate: required(values, 'chaos-fail-rate'),
      intervalMs: required(values, 'chaos-interval-ms'),
      downMs: required(values, 'chaos-down-ms'),
      roles: required(values, 'chaos-roles'),
    },
    chaosSeed: values['chaos-seed'] ?? null,
  };
  checkCombinations(options);
  return options;
}

/** Returns `ms / divisor`, capped at `msMax`, so that a user who shortens one interval need not shorten the others. */
function fractionOf(ms: number, divisor: number, msMax: number): number {
  return Math.max(1, Math.min(msMax, Math.floor(ms / divisor)));
}

function required<N extends OptionName>(values: OptionValues, name: N): NonNullable<OptionValues[N]> {
  const value = values[name];
  if (value === undefined || value === null) {
    throw badUsage(`--${name} is missing: ${OPTION_TABLE[name].allowed}; see kvd --help`);
  }
  return value;
}

/**
 * This replica's address as given at this start. It is --advertise, else the replica's entry in --peers, else (only
 * with --join) --listen. Null if none of them gives an address.
 */
function addressOf({ advertise, listen, peers, join }: OptionValues, id: number): string | null {
  const ownEntry = peers?.find((peer) => peer.id === id);
  if (advertise !== undefined) return formatAddress(advertise);
  if (ownEntry !== undefined) return ownEntry.address;
  return join === undefined ? null : connectableAddressOf(listen ?? null);
}

/** The address to bind, if others can connect to it, else null. */
export function connectableAddressOf(listen: HostPort | null): string | null {
  if (listen === null || isWildcard(listen)) return null;
  const address = formatAddress(listen);
  return unreachableReasonOf(address) === null ? address : null;
}

/** If the listener binds all interfaces, etcd clients are directed to the host of the replica's own address. */
function etcdOf(
  { etcd: listen, 'etcd-advertise': advertise }: OptionValues,
  replicaAddress: string | null,
): EtcdOptions | null {
  if (listen !== undefined) {
    const host =
      isWildcard(listen) && replicaAddress !== null ? parseAddress(replicaAddress).host : listen.host;
    return { listen, address: formatAddress(advertise ?? { host, port: listen.port }) };
  }
  if (advertise === undefined) return null;
  throw badUsage('--etcd-advertise requires --etcd');
}

const TLS_FILES = ['tls-cert', 'tls-key', 'tls-ca'] as const;

/** @throws StartError if only some of the required TLS options are given */
function tlsOf(values: OptionValues): TlsSettings | null {
  const { 'tls-cert': cert, 'tls-key': key, 'tls-ca': ca, 'tls-crl': crl } = values;
  const { tls: mode = 'require', 'tls-clients': clients = 'optional' } = values;
  if (cert !== undefined && key !== undefined && ca !== undefined)
    return { paths: { cert, key, ca, ...(crl !== undefined && { crl }) }, mode, clients };
  const names = [...TLS_FILES, 'tls-crl', 'tls', 'tls-clients'] as const;
  const firstGiven = names.find((name) => values[name] !== undefined);
  if (firstGiven === undefined) return null;
  const missing = TLS_FILES.filter((name) => values[name] === undefined).map((name) => `--${name}`);
  throw badUsage(`--${firstGiven} requires ${missing.join(' and ')}`);
}

/**
 * Whether this replica is a witness, which votes but stores no keys. Null if none of --witness, --peers and --join
 * says, so that the role stored in the data directory applies.
 */
function witnessOf({ witness = false, peers, join }: OptionValues, id: number): boolean | null {
  const ownEntry = peers?.find((peer) => peer.id === id);
  if (ownEntry !== undefined) return witness || ownEntry.role === 'witness';
  if (witness) return true;
  return join === undefined ? null : false;
}

/** Storage resolves `a/../b` without looking at `a`, but a system call needs `a` to exist. All parts must mean the same directory. */
function withoutDetours(directory: string): string {
  return directory.includes('..') ? normalize(directory) : directory;
}
