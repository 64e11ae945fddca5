/**
 * Defines every option of kvd: its name, help text, allowed values and default. Flags, environment variables, the
 * configuration file, --help and docs/reference/OPTIONS.md (`npm run docs:reference`) are all derived from this table. options.ts
 * parses them.
 */
import { DEFAULT_HISTORY_BYTES, DEFAULT_HISTORY_MS } from '@kvd/store-protocol';
import { LEADER_HOLD_DOWN_MS, type PaxosRole } from '@kvd/log-core';
import {
  parseAddress,
  integerOption,
  parsedOption,
  listOption,
  advertisedOption,
  booleanOption,
  choiceOption,
  type OptionSpec,
  HOST_OPTION_TABLE,
  type HostOptionName,
} from '@kvd/host';
import { parseOrigin } from './origins.js';
import { DAY_MS, MIB } from './units.js';
import * as v from 'valibot';

export const PAXOS_ROLES: readonly PaxosRole[] = ['acceptor', 'learner', 'proposer'];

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

/** Options that kvd shares with kvd/log. Their place in the table is their place in --help. */
function hostOptions<Name extends HostOptionName>(...names: Name[]): Pick<typeof HOST_OPTION_TABLE, Name> {
  return Object.fromEntries(names.map((name) => [name, HOST_OPTION_TABLE[name]])) as Pick<
    typeof HOST_OPTION_TABLE,
    Name
  >;
}

export const CHAOS_MS_MAX = 3_600_000;

/**
 * The options by flag name. The first argument of each helper is the help text. There, to "found" a cluster is to
 * bootstrap it, and a slot is a position in the Paxos log. The second argument of parsedOption() and listOption() describes the
 * allowed values.
 */
export const OPTION_TABLE = {
  ...hostOptions('id', 'data', 'peers', 'join', 'listen', 'advertise'),
  etcd: parsedOption('also serve the etcd v3 API on this HOST:PORT', 'HOST:PORT', parseAddress),
  'etcd-advertise': advertisedOption('advertise this HOST:PORT to clients of the etcd API', '--etcd'),
  ...hostOptions('dial', 'allow-host'),
  'allow-origin': listOption(
    'allow browser requests from pages of this origin (CORS); may be repeated',
    'the URL of a page',
    parseOrigin,
  ),
  ...hostOptions(
    'tls-cert',
    'tls-key',
    'tls-ca',
    'tls-peer-names',
    'tls-client-names',
    'tls-crl',
    'tls',
    'tls-clients',
    'insecure',
  ),
  ...hostOptions('witness', 'site'),
  'hold-upgrade': booleanOption(
    'keep the cluster version until kvctl upgrade finalize, so that replicas can return to the previous release',
  ),
  readmit: choiceOption(
    'set how a member that lost its disk gets its vote back: auto, or manual (with kvctl member readmit)',
    ['auto', 'manual'],
    { defaultValue: 'auto' },
  ),
  'history-days': integerOption('retain the history for this many days, unless overridden by kvctl compact', {
    min: 1,
    max: 36_500,
    defaultValue: DEFAULT_HISTORY_MS / DAY_MS,
  }),
  'history-mib': integerOption(
    'retain at most this many MiB of history, and as many again for the system keyspace (kvd/)',
    { min: 1, max: 1_048_576, defaultValue: DEFAULT_HISTORY_BYTES / MIB },
  ),
  ...hostOptions('log-level'),
  ephemeral: booleanOption('for tests: reserve no disk space; when stdin closes, exit and delete the data'),
  'log-reads': booleanOption('log which client reads which keys (audit log; event: read)'),
  ...hostOptions('tick-ms', 'heartbeat-ms', 'election-timeout-ms', 'slow-leader-ms'),
  'leader-hold-down-ms': integerOption(
    'transfer leadership to a preferred site once a voter there has been healthy for this many ms',
    { min: 100, max: 600_000, defaultValue: LEADER_HOLD_DOWN_MS },
  ),
  ...hostOptions(
    'accept-quorum',
    'alpha',
    'in-flight-slots',
    'batch-bytes',
    'batch-commands',
    'snapshot-slots',
    'scrub-interval-ms',
  ),
  'chaos-fail-rate': {
    describe: 'make a Paxos role fail with this probability in each interval',
    allowed: 'a number from 0 to 1',
    kind: 'number',
    schema: v.pipe(v.number(), v.minValue(0), v.maxValue(1)),
    defaultValue: 0,
  } satisfies OptionSpec<number>,
  'chaos-interval-ms': integerOption('set the fault injection interval in ms', {
    min: 10,
    max: CHAOS_MS_MAX,
    defaultValue: 1_000,
  }),
  'chaos-down-ms': integerOption('keep a failed role down for this many ms', {
    min: 1,
    max: CHAOS_MS_MAX,
    defaultValue: 1_000,
  }),
  'chaos-roles': parsedOption<readonly PaxosRole[]>(
    `choose which Paxos roles fail: a list of ${PAXOS_ROLES.join(', ')}`,
    `a list of ${PAXOS_ROLES.join(', ')}`,
    parseRoles,
    { defaultValue: ['acceptor'] },
  ),
  'chaos-seed': integerOption('seed the random failures, to make them reproducible', {
    min: 0,
    max: 2 ** 32 - 1,
    defaultDescription: 'random',
  }),
} as const;

export type OptionName = keyof typeof OPTION_TABLE;
export const OPTION_NAMES = Object.keys(OPTION_TABLE) as OptionName[];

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
