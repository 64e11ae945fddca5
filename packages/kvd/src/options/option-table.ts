/**
 * Defines every option of kvd: its name, help text, allowed values and default. Flags, environment variables, the
 * configuration file and --help are all derived from this table. options.ts parses them.
 */
import {
  ALPHA_MAX,
  BATCH_COMMANDS_MAX,
  DEFAULT_HISTORY_BYTES,
  DEFAULT_HISTORY_MS,
  MEMBERS_MAX,
  REQUEST_BYTES_MAX,
} from '@kvd/protocol';
import type { PaxosRole } from '@kvd/replica';
import * as v from 'valibot';
import { messageOf } from '../log/error-message.js';
import {
  formatAddress,
  type HostPort,
  parseAddress,
  parseAddresses,
  parseDial,
  parsePeers,
  REPLICA_ID_MAX,
  whyUnreachable,
} from './addresses.js';
import { expandHome } from './home-path.js';
import { parseHostName, parseOrigin } from './host-names.js';
import { integerIn } from './integer-schema.js';
import { DAY_MS, MIB } from './units.js';

/** Wraps a parser so that it rejects addresses that cannot be connected to. */
function reachable<T>(
  parse: (text: string) => T,
  addressesOf: (parsed: T) => readonly string[],
): (text: string) => T {
  return (text) => {
    const parsed = parse(text);
    for (const address of addressesOf(parsed)) {
      const why = whyUnreachable(address);
      if (why !== null) throw new Error(`nobody can connect to "${address}": ${why}`);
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
  readonly fallback?: T | undefined;
  /** Describes the default when it depends on other options. */
  readonly otherwise?: string | undefined;
}

const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const;
export const PAXOS_ROLES: readonly PaxosRole[] = ['acceptor', 'learner', 'proposer'];

function integer(
  describe: string,
  min: number,
  max: number,
  fallback?: number,
  otherwise?: string,
): OptionSpec<number> {
  return {
    describe,
    allowed: `an integer from ${min} to ${max}`,
    kind: 'number',
    schema: integerIn(min, max),
    fallback,
    otherwise,
  };
}

/** A boolean option. The flag without a value means true. */
function onOrOff(describe: string): OptionSpec<boolean> {
  return { describe, allowed: 'true or false', kind: 'switch', schema: v.boolean(), fallback: false };
}

/** A schema action that transforms the value with `parse`. An exception becomes the message of the validation issue. */
function parsedBy<I, T>(parse: (given: I) => T): v.RawTransformAction<I, T> {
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
  fallback?: T,
  otherwise?: string,
): OptionSpec<T> {
  return {
    describe,
    allowed,
    kind: 'text',
    schema: v.pipe(v.string(), parsedBy(parse)),
    fallback,
    otherwise,
  };
}

const file = (describe: string): OptionSpec<string> => parsed(describe, 'the path of a file', parsePath);

/** An address that others connect to. */
const advertised = (describe: string, otherwise: string): OptionSpec<HostPort> =>
  parsed(
    describe,
    'HOST:PORT',
    reachable(parseAddress, (address) => [formatAddress(address)]),
    undefined,
    otherwise,
  );

/** An option that may be given several times, or once with a list. */
function list(
  describe: string,
  allowed: string,
  parse: (item: string) => string,
): OptionSpec<readonly string[]> {
  const parseAll = (given: string | string[]): readonly string[] => {
    const items = [given].flat().flatMap((text) => text.split(','));
    return [...new Set(items.map((item) => parse(item.trim())))];
  };
  const schema = v.pipe(v.union([v.string(), v.array(v.string())]), parsedBy(parseAll));
  return { describe, allowed, kind: 'list', schema, fallback: [] };
}

function parseLevel(text: string): (typeof LOG_LEVELS)[number] {
  const level = LOG_LEVELS.find((known) => known === text);
  if (level === undefined) throw new Error(`there is no level "${text}"`);
  return level;
}

/** An option that is one of two words. */
function either<const Word extends string>(
  describe: string,
  words: readonly [Word, Word],
  fallback?: NoInfer<Word>,
  otherwise?: string,
): OptionSpec<Word> {
  const parse = (text: string): Word => {
    const word = words.find((known) => known === text);
    if (word === undefined) throw new Error(`"${text}" is neither`);
    return word;
  };
  return parsed(describe, words.join(' or '), parse, fallback, otherwise);
}

/** @throws Error for an unknown role, or one that is given twice */
function parseRoles(text: string): readonly PaxosRole[] {
  const roles = text.split(',').map((part) => {
    const role = PAXOS_ROLES.find((known) => known === part.trim());
    if (role === undefined) throw new Error(`there is no role "${part.trim()}"`);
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

export const OPTION_TABLE = {
  id: integer('give this replica a number, unique in the cluster', 1, REPLICA_ID_MAX),
  data: parsed('keep the data in this directory', 'the path of a directory', parsePath),
  peers: parsed(
    'found a cluster of these members, ID=HOST:PORT,…; a witness ends in /witness; later starts only take addresses from it',
    'a list ID=HOST:PORT,…, where the entry of a witness ends in /witness',
    reachable(parsePeers, addressesOfAll),
  ),
  join: parsed(
    'join the cluster of these replicas, HOST:PORT,…, and wait to be made a member',
    'a list HOST:PORT,…',
    reachable(parseAddresses, (addresses) => addresses),
  ),
  listen: parsed('bind to this HOST:PORT', 'HOST:PORT', parseAddress, undefined, 'its own address'),
  advertise: advertised(
    'let peers and clients connect to this HOST:PORT',
    'its entry in --peers, else --listen',
  ),
  etcd: parsed('serve the etcd v3 API on this HOST:PORT, too', 'HOST:PORT', parseAddress),
  'etcd-advertise': advertised('let clients of the etcd API connect to this HOST:PORT', '--etcd'),
  dial: parsed(
    'reach these replicas elsewhere, ID=HOST:PORT,…, as through a proxy or a tunnel',
    'a list ID=HOST:PORT,…',
    reachable(parseDial, addressesOfAll),
  ),
  'allow-host': list(
    'take requests over loopback under this name, too; may be repeated',
    'the name of a host',
    parseHostName,
  ),
  'allow-origin': list(
    'let pages of this URL use this replica from a browser; may be repeated',
    'the URL of a page',
    parseOrigin,
  ),
  'tls-cert': file('speak TLS with the certificate in this PEM file'),
  'tls-key': file('use the key in this PEM file'),
  'tls-ca': file('take only certificates of the CA in this PEM file; one that names a host makes a replica'),
  'tls-crl': file('refuse the certificates that this PEM file revokes'),
  tls: either(
    'require TLS, or accept connections without it, too, while a cluster is moved',
    ['require', 'accept'],
    undefined,
    'require, with a certificate',
  ),
  'tls-clients': either(
    'say whether clients must show a certificate of the CA: optional or required',
    ['optional', 'required'],
    undefined,
    'optional',
  ),
  witness: onOrOff('vote, but keep no keys and never lead; counts only when the data directory is created'),
  readmit: either(
    'readmit members that lost their disk: auto, or manual with kvctl member readmit',
    ['auto', 'manual'],
    'auto',
  ),
  'history-days': integer(
    'keep the history for this many days, unless kvctl compact has set something else',
    1,
    36_500,
    DEFAULT_HISTORY_MS / DAY_MS,
  ),
  'history-mib': integer(
    'keep at most this many MiB of it, and as many of what programs write below kvd/',
    1,
    1_048_576,
    DEFAULT_HISTORY_BYTES / MIB,
  ),
  'log-level': parsed(
    `log at this level: ${LOG_LEVELS.join(', ')}`,
    `one of ${LOG_LEVELS.join(', ')}`,
    parseLevel,
    'info',
  ),
  ephemeral: onOrOff('for tests: keep no reserve on the disk; when stdin ends, end and remove the data'),
  'log-reads': onOrOff('log who reads which keys, as the event read'),
  'tick-ms': integer(
    'count time in ticks of this many ms',
    1,
    1_000,
    undefined,
    'half of --heartbeat-ms, at most 50',
  ),
  'heartbeat-ms': integer(
    'send a heartbeat every so many ms while leading',
    1,
    60_000,
    undefined,
    'a quarter of --election-timeout-ms, at most 100',
  ),
  'election-timeout-ms': integer('elect a new leader when it is silent for this many ms', 10, 600_000, 400),
  'slow-leader-ms': integer(
    'hand over leadership after being much slower than others for this many ms; 0: never',
    0,
    600_000,
    5_000,
  ),
  'accept-quorum': integer(
    'choose values with this many votes; counts only when the cluster is founded',
    1,
    MEMBERS_MAX,
    undefined,
    'a majority',
  ),
  alpha: integer(
    'let a change of members take effect this many slots later; counts only when the cluster is founded',
    1,
    ALPHA_MAX,
    256,
  ),
  'in-flight-slots': integer('propose this many slots at the same time', 1, ALPHA_MAX, 8),
  'batch-bytes': integer(
    'put at most this many bytes of commands into a slot',
    1_024,
    REQUEST_BYTES_MAX,
    1_048_576,
  ),
  'batch-commands': integer('put at most this many commands into a slot', 1, BATCH_COMMANDS_MAX, 4_096),
  'snapshot-slots': integer('keep this many applied slots in the log', 1, 10_000_000, 10_000),
  'chaos-fail-rate': {
    describe: 'let a role fail with this probability at each try',
    allowed: 'a number from 0 to 1',
    kind: 'number',
    schema: v.pipe(v.number(), v.minValue(0), v.maxValue(1)),
    fallback: 0,
  } satisfies OptionSpec<number>,
  'chaos-interval-ms': integer('try to fail every so many ms', 10, CHAOS_MS_MAX, 1_000),
  'chaos-down-ms': integer('keep a failed role down for this many ms', 1, CHAOS_MS_MAX, 1_000),
  'chaos-roles': parsed<readonly PaxosRole[]>(
    `let these roles fail, a list of ${PAXOS_ROLES.join(', ')}`,
    `a list of ${PAXOS_ROLES.join(', ')}`,
    parseRoles,
    ['acceptor'],
  ),
  'chaos-seed': integer('repeat the random failures of this seed', 0, 2 ** 32 - 1, undefined, 'random'),
} as const;

export type OptionName = keyof typeof OPTION_TABLE;
export const OPTION_NAMES = Object.keys(OPTION_TABLE) as OptionName[];
export type OptionValue<N extends OptionName> = v.InferOutput<(typeof OPTION_TABLE)[N]['schema']>;

/** Whether the option may be given several times. */
export function isList(name: string): boolean {
  const table: Readonly<Record<string, OptionSpec | undefined>> = OPTION_TABLE;
  return table[name]?.kind === 'list';
}

/** The default as a user would write it, or empty. */
function defaultText(name: OptionName): string {
  const { fallback }: OptionSpec = OPTION_TABLE[name];
  return fallback === undefined ? '' : JSON.stringify(fallback).replaceAll(/["[\]]/g, '');
}

/** The help text of an option: its description, allowed range and default. */
export function helpText(name: OptionName): string {
  const { describe, allowed, otherwise }: OptionSpec = OPTION_TABLE[name];
  const [, range] = /from (.*)/.exec(allowed) ?? [];
  const fallback = otherwise ?? defaultText(name);
  return [
    describe,
    ...(range === undefined ? [] : [`(${range})`]),
    ...(fallback === '' ? [] : [`[${fallback}]`]),
  ].join(' ');
}
