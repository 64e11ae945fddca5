/** Defines the options that kvd and kvd/log share: the name of the flag, its help text, allowed values and default. */
import { ALPHA_MAX, BATCH_COMMANDS_MAX, MEMBERS_MAX, REQUEST_BYTES_MAX, whyInvalidSite } from '@kvd/protocol';
import {
  formatAddress,
  type HostPort,
  parseAddress,
  parseAddresses,
  parseDial,
  parsePeers,
  REPLICA_ID_MAX,
  unreachableReasonOf,
} from '../addresses.js';
import { parseHostName } from '../http/web-pages.js';
import { parseClientNames } from '../tls/client-names.js';
import { parsePeerNames } from '../tls/peer-names.js';
import { expandHome } from './home-path.js';
import {
  integerOption,
  listOption,
  parsedOption,
  booleanOption,
  choiceOption,
  type OptionSpec,
} from './option-spec.js';

export const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'] as const;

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

function parseSite(name: string): string {
  const reason = whyInvalidSite(name);
  if (reason !== '') throw new Error(reason);
  return name;
}

const file = (describe: string): OptionSpec<string> => ({
  ...parsedOption(describe, 'the path of a file, or PEM text', parsePath),
  takesPem: true,
});

function parseLogLevel(text: string): (typeof LOG_LEVELS)[number] {
  const level = LOG_LEVELS.find((known) => known === text);
  if (level === undefined) throw new Error(`unknown log level "${text}"`);
  return level;
}

function parsePath(text: string): string {
  if (text.trim() === '') throw new Error('it is empty');
  return expandHome(text);
}

/** An option for an address that others connect to. */
export const advertisedOption = (describe: string, defaultDescription: string): OptionSpec<HostPort> =>
  parsedOption(
    describe,
    'HOST:PORT',
    reachable(parseAddress, (address) => [formatAddress(address)]),
    { defaultDescription },
  );

export const HOST_OPTION_TABLE = {
  id: integerOption('set the id of this replica, unique in the cluster', { min: 1, max: REPLICA_ID_MAX }),
  data: parsedOption('store the data in this directory', 'the path of a directory', parsePath),
  peers: parsedOption(
    'bootstrap a cluster with these members, ID=HOST:PORT,…, with /witness after the address of a witness; later starts use only the addresses',
    'a list ID=HOST:PORT,…, where the entry of a witness ends in /witness',
    reachable(parsePeers, addressesOfAll),
  ),
  join: parsedOption(
    'join the cluster of these replicas, HOST:PORT,…, and wait to be added as a member; a cluster of one that is to grow gives its own address',
    'a list HOST:PORT,…',
    reachable(parseAddresses, (addresses) => addresses),
  ),
  listen: parsedOption('bind to this HOST:PORT', 'HOST:PORT', parseAddress, {
    defaultDescription: 'the advertised address',
  }),
  advertise: advertisedOption(
    'advertise this HOST:PORT to peers and clients',
    'its entry in --peers, else --listen',
  ),
  dial: parsedOption(
    'override the addresses used to connect to these replicas, ID=HOST:PORT,…, e.g. for a proxy or a tunnel',
    'a list ID=HOST:PORT,…',
    reachable(parseDial, addressesOfAll),
  ),
  'allow-host': listOption(
    'also accept requests without TLS whose Host header has this name; may be repeated',
    'the name of a host',
    parseHostName,
  ),
  'tls-cert': file('enable TLS with the certificate in this PEM file'),
  'tls-key': file('use the private key in this PEM file'),
  'tls-ca': file('trust only certificates issued by the CA in this PEM file'),
  'tls-peer-names': parsedOption(
    "give a replica's rights to certificates for these hosts, besides the members'; a CA from kvctl cert create does not need this",
    'a list of host names or IP addresses, where *.DOMAIN stands for the names directly below DOMAIN',
    parsePeerNames,
  ),
  'tls-client-names': parsedOption(
    "accept certificates with these names as clients, without a replica's rights; a CA from kvctl cert create does not need this",
    'a list of common names or alternative names, where *.DOMAIN stands for the names directly below DOMAIN',
    parseClientNames,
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
  insecure: booleanOption(
    'serve other machines without TLS, or without a token or certificate; anyone who can reach the port then has full access',
  ),
  witness: booleanOption(
    'vote, but store no keys and never lead; takes effect only when the data directory is created',
  ),
  site: parsedOption(
    'label this replica with its site, such as a data center or an availability zone',
    'a site name, such as berlin',
    parseSite,
  ),
  'scrub-interval-ms': integerOption(
    'check the whole log for damage soon after the start, and then at this interval',
    { min: 1, max: 366 * 86_400_000, defaultValue: 86_400_000 },
  ),
  'log-level': parsedOption<(typeof LOG_LEVELS)[number]>(
    `log at this level: ${LOG_LEVELS.join(', ')}`,
    `one of ${LOG_LEVELS.join(', ')}`,
    parseLogLevel,
    { defaultValue: 'info' },
  ),
  'tick-ms': integerOption('check timeouts and send due heartbeats at this interval in ms', {
    min: 1,
    max: 1_000,
    defaultDescription: 'half of --heartbeat-ms, at most 50',
  }),
  'heartbeat-ms': integerOption('send heartbeats at this interval in ms while leader', {
    min: 1,
    max: 60_000,
    defaultDescription: 'a quarter of --election-timeout-ms, at most 100',
  }),
  'election-timeout-ms': integerOption('elect a new leader when the leader is silent for this many ms', {
    min: 10,
    max: 600_000,
    defaultValue: 400,
  }),
  'slow-leader-ms': integerOption(
    'transfer leadership after being much slower than the other replicas for this many ms; 0 disables this',
    { min: 0, max: 600_000, defaultValue: 5_000 },
  ),
  'accept-quorum': integerOption(
    'commit a write once this many replicas have accepted it; takes effect only when the cluster is founded',
    { min: 1, max: MEMBERS_MAX, defaultDescription: 'a majority' },
  ),
  alpha: integerOption(
    'delay membership changes by this many slots; takes effect only when the cluster is founded',
    { min: 1, max: ALPHA_MAX, defaultValue: 256 },
  ),
  'in-flight-slots': integerOption('propose at most this many log slots at the same time', {
    min: 1,
    max: ALPHA_MAX,
    defaultValue: 8,
  }),
  'batch-bytes': integerOption('put at most this many bytes of commands into a slot', {
    min: 1_024,
    max: REQUEST_BYTES_MAX,
    defaultValue: 1_048_576,
  }),
  'batch-commands': integerOption('put at most this many commands into a slot', {
    min: 1,
    max: BATCH_COMMANDS_MAX,
    defaultValue: 4_096,
  }),
  'snapshot-slots': integerOption(
    'keep this many applied slots in the log; a replica that is further behind gets a snapshot',
    { min: 1, max: 10_000_000, defaultValue: 10_000 },
  ),
} as const;

export type HostOptionName = keyof typeof HOST_OPTION_TABLE;
