/**
 * Parses the options of kvd. The order of precedence is: flag, environment (KVD_TICK_MS), --config file, default. Reads
 * no file except the --config file, and prints nothing. Every error is a StartError (exit 2).
 */
import { readFileSync } from 'node:fs';
import { decodeText, JsonError, parseJson, fsErrorReason } from '@kvd/store-protocol';
import {
  badUsage,
  type StartError,
  formatAddress,
  isWildcard,
  parseAddress,
  expandHome,
  type HostOptions,
  type OptionSource,
  readValues,
  required,
  toHostOptions,
  type ValuesOf,
} from '@kvd/host';
import { readFlags } from './flags.js';
import type { EtcdOptions, KvdOptions } from './kvd-options.js';
import { OPTION_TABLE, type OptionName } from './option-table.js';
import { DAY_MS, MIB } from './units.js';

export type ParsedCommandLine =
  | { readonly type: 'run'; readonly options: KvdOptions }
  /** For --help and --version: print the text and exit with 0. */
  | { readonly type: 'print'; readonly text: string };

type OptionValues = ValuesOf<typeof OPTION_TABLE>;

const CONFIG_BYTES_MAX = 1024 * 1024;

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
  const values = await readValues(OPTION_TABLE, sourceOf);
  for (const name of ['id', 'data'] as const) {
    if (values[name] === undefined)
      throw badUsage(`--${name} is missing: ${OPTION_TABLE[name].allowed}; see kvd --help`);
  }
  return toOptions(values, toHostOptions(values, sourceOf));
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
    content = parseJson(decodeText(bytes));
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

function toOptions(values: OptionValues, host: HostOptions): KvdOptions {
  return {
    ...host,
    etcd: etcdOf(values, host.address),
    allowOrigins: required(values, 'allow-origin'),
    readmit: required(values, 'readmit'),
    leaderHoldDownMs: required(values, 'leader-hold-down-ms'),
    holdUpgrade: required(values, 'hold-upgrade'),
    history: {
      ms: required(values, 'history-days') * DAY_MS,
      bytes: required(values, 'history-mib') * MIB,
    },
    logReads: required(values, 'log-reads'),
    ephemeral: required(values, 'ephemeral'),
    chaos: {
      failRate: required(values, 'chaos-fail-rate'),
      intervalMs: required(values, 'chaos-interval-ms'),
      downMs: required(values, 'chaos-down-ms'),
      roles: required(values, 'chaos-roles'),
    },
    chaosSeed: values['chaos-seed'] ?? null,
  };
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
