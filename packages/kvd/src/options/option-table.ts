/**
 * Defines every option of kvd: its name, help text, allowed values and default. Flags, environment variables, the
 * configuration file, --help and docs/OPTIONS.md (`npm run docs:reference`) are all derived from this table. options.ts
 * parses them.
 */
import {
  ALPHA_MAX,
  BATCH_COMMANDS_MAX,
  DEFAULT_HISTORY_BYTES,
  DEFAULT_HISTORY_MS,
  MEMBERS_MAX,
  messageOf,
  REQUEST_BYTES_MAX,
  whyInvalidSite,
} from '@kvd/protocol';
import { LEADER_HOLD_DOWN_MS, type PaxosRole } from '@kvd/log';
import {
  formatAddress,
  type HostPort,
  parseAddress,
  parseAddresses,
  parseDial,
  parsePeers,
  REPLICA_ID_MAX,
  unreachableReasonOf,
} from './addresses.js';
import { expandHome } from './home-path.js';
import { parseHostName, parseOrigin } from './host-names.js';
import { integerIn } from './integer-schema.js';
import { DAY_MS, MIB } from './units.js';
import * as v from 'valibot';

/** Wraps a parser so that it rejects addresses that cannot be connected to. */
function reachable<T>(
  parse: (text: string) => T,
  addressesOf: (parsed: T) => readonly string[],
): (text: string) => T {
  return (text) => {
    const parsed = parse(text);
    for (const address of addressesOf(parsed)) {
      const reason = unreachableReasonOf(address);
      if (reason !== null) throw new Error(`cannot connect to "${address}": ${reason}`);
    }
    return parsed;
  };
}

const addressesOfAll = (peers: readonly { readonly address: string }[]): readonly string[] =>
  peers.map(({ address }) => address);

export interface OptionSpec<T = unknown> {
  /** The help text. It begins with a verb and names the unit. */
  readonly describe: string;
  /** The allowed values, as the end of the sentence "--x must be …". */
  readonly allowed: string;
  /** The type in a configuration file: a number, true or false, a string, or an array of strings. */
  readonly kind: 'number' | 'switch' | 'text' | 'list';
  readonly schema: v.GenericSchema<unknown, T>;
  readonly defaultValue?: T | undefined;
  /** Describes the default when it depends on other options. */
  readonly defaultDescription?: string | undefined;
}

const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const;
export const PAXOS_ROLES: readonly PaxosRole[] = ['acceptor', 'learner', 'proposer'];

/** An option has either a fixed default, or a description of its default for --help, or neither. */
type Default<T> = Pick<OptionSpec<T>, 'defaultValue' | 'defaultDescription'>;

/** An integer option from `min` to `max`. */
function integer(
  describe: string,
  {
    min,
    max,
    defaultValue,
    defaultDescription,
  }: { readonly min: number; readonly max: number } & Default<number>,
): OptionSpec<number> {
  return {
    describe,
    allowed: `an integer from ${min} to ${max}`,
    kind: 'number',
    schema: integerIn(min, max),
    defaultValue,
    defaultDescription,
  };
}

/** A boolean option. The flag without a value means true. */
function booleanOption(describe: string): OptionSpec<boolean> {
  return { describe, allowed: 'true or false', kind: 'switch', schema: v.boolean(), defaultValue: false };
}

/** A schema action that transforms the value with `parse`. An exception becomes the message of the validation issue. */
function parsedBy<I, T>(parse: (input: I) => T): v.RawTransformAction<I, T> {
  return v.rawTransform<I, T>(({ dataset, addIssue, NEVER }) => {
    try {
      return parse(dataset.value);
    } catch (error) {
      addIssue({ message: messageOf(error) });
      return NEVER;
    }
  });
}

/** An option whose text `parse` converts to T. If it throws, the message is shown to the user. */
function parsed<T>(
  describe: string,
  allowed: string,
  parse: (text: string) => T,
  { defaultValue, defaultDescription }: Default<T> = {},
): OptionSpec<T> {
  return {
    describe,
    allowed,
    kind: 'text',
    schema: v.pipe(v.string(), parsedBy(parse)),
    defaultValue,
    defaultDescription,
  };
}

function parseSite(name: string): string {
  const reason = whyInvalidSite(name);
  if (reason !== '') throw new Error(reason);
  return name;
}

const file = (describe: string): OptionSpec<string> => parsed(describe, 'the path of a file', parsePath);

/** An option for an address that others connect to. */
const advertised = (describe: string, defaultDescription: string): OptionSpec<HostPort> =>
  parsed(
    describe,
    'HOST:PORT',
    reachable(parseAddress, (address) => [formatAddress(address)]),
    { defaultDescription },
  );

/** An option that may be given several times, or once with a list. */
function list(
  describe: string,
  allowed: string,
  parse: (item: string) => string,
): OptionSpec<readonly string[]> {
  const parseAll = (input: string | string[]): readonly string[] => {
    const items = [input].flat().flatMap((text) => text.split(','));
    return [...new Set(items.map((item) => parse(item.trim())))];
  };
  const schema = v.pipe(v.union([v.string(), v.array(v.string())]), parsedBy(parseAll));
  return { describe, allowed, kind: 'list', schema, defaultValue: [] };
}

function parseLogLevel(text: string): (typeof LOG_LEVELS)[number] {
  const level = LOG_LEVELS.find((known) => known === text);
  if (level === undefined) throw new Error(`unknown log level "${text}"`);
  return level;
}

/** An option that is one of two words. */
function choiceOption<const Word extends string>(
  describe: string,
  words: readonly [Word, Word],
  defaults: Default<NoInfer<Word>>,
): OptionSpec<Word> {
  const parse = (text: string): Word => {
    const word = words.find((known) => known === text);
    if (word === undefined) throw new Error(`"${text}" is not allowed`);
    return word;
  };
  return parsed(describe, words.join(' or '), parse, defaults);
}

/** @throws Error for an unknown role, or one that is given twice */
function parseRoles(text: string): readonly PaxosRole[] {
  const roles = text.split(',').map((part) => {
    const role = PAXOS_ROLES.find((known) => known === part.trim());
    if (role === undefined) throw new Error(`unknown role "${part.trim()}"`);
    return role;
  });
  if (new Set(roles).size < roles.length) throw new Error('a role is listed twice');
  return roles;
}

function parsePath(text: string): string {
  if (text.trim() === '') throw new Error('it is empty');
  return expandHome(text);
}

export const CHAOS_MS_MAX = 3_600_000;

/**
 * The options by flag name. The first argument of each helper is the help text. There, to "found" a cluster is to
 * bootstrap it, and a slot is a position in the Paxos log. The second argument of parsed() and list() describes the
 * allowed values.
 */
export const OPTION_TABLE = {
  id: integer('set the id of this replica, unique in the cluster', { min: 1, max: REPLICA_ID_MAX }),
  data: parsed('store the data in this directory', 'the path of a directory', parsePath),
  peers: parsed(
    'bootstrap a cluster with these members, ID=HOST:PORT,…, with /witness after the address of a witness; later starts use only the addresses',
    'a list ID=HOST:PORT,…, where the entry of a witness ends in /witness',
    reachable(parsePeers, addressesOfAll),
  ),
  join: parsed(
    'join the cluster of these replicas, HOST:PORT,…, and wait to be added as a member',
    'a list HOST:PORT,…',
    reachable(parseAddresses, (addresses) => addresses),
  ),
  listen: parsed('bind to this HOST:PORT', 'HOST:PORT', parseAddress, {
    defaultDescription: 'the advertised address',
  }),
  advertise: advertised(
    'advertise this HOST:PORT to peers and clients',
    'its entry in --peers, else --listen',
  ),
  etcd: parsed('also serve the etcd v3 API on this HOST:PORT', 'HOST:PORT', parseAddress),
  'etcd-advertise': advertised('advertise this HOST:PORT to clients of the etcd API', '--etcd'),
  dial: parsed(
    'override the addresses used to connect to these replicas, ID=HOST:PORT,…, e.g. for a proxy or a tunnel',
    'a list ID=HOST:PORT,…',
    reachable(parseDial, addressesOfAll),
  ),
  'allow-host': list(
    'also accept requests on a loopback address whose Host header has this name; may be repeated',
    'the name of a host',
    parseHostName,
  ),
  'allow-origin': list(
    'allow browser requests from pages of this origin (CORS); may be repeated',
    'the URL of a page',
    parseOrigin,
  ),
  'tls-cert': file('enable TLS with the certificate in this PEM file'),
  'tls-key': file('use the private key in this PEM file'),
  'tls-ca': file(
    'trust only certificates issued by the CA in this PEM file; a certificate that names a host identifies a replica',
  ),
  'tls-crl': file('reject the certificates in this PEM revocation list (CRL)'),
  tls: choiceOption(
    'require TLS, or also accept connections without it while a cluster is migrated to TLS',
    ['require', 'accept'],
    { defaultDescription: 'require, with a certificate' },
  ),
  'tls-clients': choiceOption(
    'set whether clients must present a certificate issued by the CA (mutual TLS): optional or required',
    ['optional', 'required'],
    { defaultDescription: 'optional' },
  ),
  witness: booleanOption(
    'vote, but store no keys and never lead; takes effect only when the data directory is created',
  ),
  site: parsed(
    'label this replica with its site, such as a data center or an availability zone',
    'a site name, such as berlin',
    parseSite,
  ),
  'hold-upgrade': booleanOption(
    'keep the cluster version until kvctl upgrade finalize, so that replicas can return to the previous release',
  ),
  readmit: choiceOption(
    'set how a member that lost its disk gets its vote back: auto, or manual (with kvctl member readmit)',
    ['auto', 'manual'],
    { defaultValue: 'auto' },
  ),
  'history-days': integer('retain the history for this many days, unless overridden by kvctl compact', {
    min: 1,
    max: 36_500,
    defaultValue: DEFAULT_HISTORY_MS / DAY_MS,
  }),
  'history-mib': integer(
    'retain at most this many MiB of history, and as many again for the system keyspace (kvd/)',
    { min: 1, max: 1_048_576, defaultValue: DEFAULT_HISTORY_BYTES / MIB },
  ),
  'log-level': parsed(
    `log at this level: ${LOG_LEVELS.join(', ')}`,
    `one of ${LOG_LEVELS.join(', ')}`,
    parseLogLevel,
    { defaultValue: 'info' },
  ),
  ephemeral: booleanOption('for tests: reserve no disk space; when stdin closes, exit and delete the data'),
  'log-reads': booleanOption('log which client reads which keys (audit log; event: read)'),
  'hide-deprecated-metrics': booleanOption('omit the deprecated metrics from /metrics'),
  'tick-ms': integer('check timeouts and send due heartbeats at this interval in ms', {
    min: 1,
    max: 1_000,
    defaultDescription: 'half of --heartbeat-ms, at most 50',
  }),
  'heartbeat-ms': integer('send heartbeats at this interval in ms while leader', {
    min: 1,
    max: 60_000,
    defaultDescription: 'a quarter of --election-timeout-ms, at most 100',
  }),
  'election-timeout-ms': integer('elect a new leader when the leader is silent for this many ms', {
    min: 10,
    max: 600_000,
    defaultValue: 400,
  }),
  'slow-leader-ms': integer(
    'transfer leadership after being much slower than the other replicas for this many ms; 0 disables this',
    { min: 0, max: 600_000, defaultValue: 5_000 },
  ),
  'leader-hold-down-ms': integer(
    'transfer leadership to a preferred site once a voter there has been healthy for this many ms',
    { min: 100, max: 600_000, defaultValue: LEADER_HOLD_DOWN_MS },
  ),
  'accept-quorum': integer(
    'commit a write once this many replicas have accepted it; takes effect only when the cluster is founded',
    { min: 1, max: MEMBERS_MAX, defaultDescription: 'a majority' },
  ),
  alpha: integer(
    'delay membership changes by this many slots; takes effect only when the cluster is founded',
    { min: 1, max: ALPHA_MAX, defaultValue: 256 },
  ),
  'in-flight-slots': integer('propose at most this many log slots at the same time', {
    min: 1,
    max: ALPHA_MAX,
    defaultValue: 8,
  }),
  'batch-bytes': integer('put at most this many bytes of commands into a slot', {
    min: 1_024,
    max: REQUEST_BYTES_MAX,
    defaultValue: 1_048_576,
  }),
  'batch-commands': integer('put at most this many commands into a slot', {
    min: 1,
    max: BATCH_COMMANDS_MAX,
    defaultValue: 4_096,
  }),
  'snapshot-slots': integer(
    'keep this many applied slots in the log; a replica that is further behind gets a snapshot',
    { min: 1, max: 10_000_000, defaultValue: 10_000 },
  ),
  'chaos-fail-rate': {
    describe: 'make a Paxos role fail with this probability in each interval',
    allowed: 'a number from 0 to 1',
    kind: 'number',
    schema: v.pipe(v.number(), v.minValue(0), v.maxValue(1)),
    defaultValue: 0,
  } satisfies OptionSpec<number>,
  'chaos-interval-ms': integer('set the fault injection interval in ms', {
    min: 10,
    max: CHAOS_MS_MAX,
    defaultValue: 1_000,
  }),
  'chaos-down-ms': integer('keep a failed role down for this many ms', {
    min: 1,
    max: CHAOS_MS_MAX,
    defaultValue: 1_000,
  }),
  'chaos-roles': parsed<readonly PaxosRole[]>(
    `choose which Paxos roles fail: a list of ${PAXOS_ROLES.join(', ')}`,
    `a list of ${PAXOS_ROLES.join(', ')}`,
    parseRoles,
    { defaultValue: ['acceptor'] },
  ),
  'chaos-seed': integer('seed the random failures, to make them reproducible', {
    min: 0,
    max: 2 ** 32 - 1,
    defaultDescription: 'random',
  }),
} as const;

export type OptionName = keyof typeof OPTION_TABLE;
export const OPTION_NAMES = Object.keys(OPTION_TABLE) as OptionName[];
export type OptionValue<N extends OptionName> = v.InferOutput<(typeof OPTION_TABLE)[N]['schema']>;

/** Whether the option may be given several times. */
export function isList(name: string): boolean {
  const table: Readonly<Record<string, OptionSpec | undefined>> = OPTION_TABLE;
  return table[name]?.kind === 'list';
}

/** The default as a user would write it, without JSON's quotes and brackets. Empty if there is no default. */
export function defaultText(name: OptionName): string {
  const { defaultValue, defaultDescription }: OptionSpec = OPTION_TABLE[name];
  if (defaultDescription !== undefined) return defaultDescription;
  return defaultValue === undefined ? '' : JSON.stringify(defaultValue).replaceAll(/["[\]]/g, '');
}

/** The help text of an option: its description, allowed range and default. */
export function helpText(name: OptionName): string {
  const { describe, allowed }: OptionSpec = OPTION_TABLE[name];
  // Extracts "1 to 1000" from "an integer from 1 to 1000".
  const [, range] = /from (.*)/.exec(allowed) ?? [];
  const defaultValue = defaultText(name);
  return [
    describe,
    ...(range === undefined ? [] : [`(${range})`]),
    ...(defaultValue === '' ? [] : [`[${defaultValue}]`]),
  ].join(' ');
}
