/** Derives the options of a host from the values of its flags, with the defaults that depend on other options. */
import { normalize } from 'node:path';
import { badUsage } from '../start-error.js';
import type { TlsSettings } from '../tls/tls-settings.js';
import { formatAddress, type HostPort, isWildcard, unreachableReasonOf } from '../addresses.js';
import { BOOTSTRAP_OPTIONS, type HostOptions } from './host-options.js';
import { checkCombinations } from './option-checks.js';
import { required, type ValuesOf, type OptionSources } from './option-values.js';
import type { HOST_OPTION_TABLE } from './host-option-table.js';
import { asFlag, type OptionNamer } from '../option-names.js';

type OptionValues = ValuesOf<typeof HOST_OPTION_TABLE>;

/**
 * The default intervals. A shorter election timeout shortens both, and a shorter heartbeat shortens the tick. The tick
 * is the timer that drives heartbeats and timeouts. The default tick is not shorter, because each tick wakes up an idle
 * replica.
 */
const HEARTBEAT_MS = 100;
const TICK_MS = 50;

/**
 * `sourceOf` tells which values were given explicitly. With `peersAre: 'addresses'`, --peers says only where replicas
 * are, and is not compared with the members.
 * @throws StartError
 */
export function toHostOptions(
  values: OptionValues,
  sourceOf: OptionSources,
  peersAre: 'members' | 'addresses' = 'members',
  nameOf = asFlag,
): HostOptions {
  const { listen = null } = values;
  const peers = peersAre === 'members' ? (values.peers ?? null) : null;
  const id = required(values, 'id');
  const address = addressOf(values, id);
  const electionTimeoutMs = required(values, 'election-timeout-ms');
  const heartbeatMs = values['heartbeat-ms'] ?? fractionOf(electionTimeoutMs, 4, HEARTBEAT_MS);
  const isGiven = (name: string): boolean => sourceOf(name) !== undefined;
  const bootstrapOptions = new Map(
    BOOTSTRAP_OPTIONS.filter(isGiven).map((name) => [name, required(values, name)]),
  );
  const alpha = required(values, 'alpha');
  const inFlightSlots = required(values, 'in-flight-slots');
  const options: HostOptions = {
    nameOf,
    id,
    peers,
    peerAddresses: values.peers ?? [],
    join: values.join?.filter((other) => other !== address) ?? null,
    foundsByDefault: false,
    listen,
    address,
    dialOverrides: values.dial ?? [],
    allowHosts: required(values, 'allow-host'),
    witness: witnessOf(values, peers, id),
    dataDirectory: withoutDetours(required(values, 'data')),
    tls: tlsOf(values, nameOf),
    insecure: required(values, 'insecure'),
    tickMs: values['tick-ms'] ?? fractionOf(heartbeatMs, 2, TICK_MS),
    electionTimeoutMs,
    heartbeatMs,
    slowLeaderMs: required(values, 'slow-leader-ms'),
    site: values.site ?? '',
    acceptQuorum: values['accept-quorum'] ?? 0,
    alpha,
    bootstrapOptions,
    // It must not exceed --alpha. The default is lowered, so that giving only a small --alpha is no error.
    inFlightSlots: isGiven('in-flight-slots') ? inFlightSlots : Math.min(inFlightSlots, alpha),
    batchBytes: required(values, 'batch-bytes'),
    batchCommands: required(values, 'batch-commands'),
    snapshotSlots: required(values, 'snapshot-slots'),
    scrubIntervalMs: required(values, 'scrub-interval-ms'),
    logLevel: required(values, 'log-level'),
  };
  checkCombinations(options);
  return options;
}

/** Returns `ms / divisor`, capped at `msMax`, so that a user who shortens one interval need not shorten the others. */
function fractionOf(ms: number, divisor: number, msMax: number): number {
  return Math.max(1, Math.min(msMax, Math.floor(ms / divisor)));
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

const TLS_FILES = ['tls-cert', 'tls-key', 'tls-ca'] as const;

/** @throws StartError if only some of the required TLS options are given */
function tlsOf(values: OptionValues, nameOf: OptionNamer): TlsSettings | null {
  const { 'tls-cert': cert, 'tls-key': key, 'tls-ca': ca, 'tls-crl': crl } = values;
  const { tls: mode = 'require', 'tls-clients': clients = 'optional', 'tls-peer-names': peerNames } = values;
  const clientNames = values['tls-client-names'];
  if (cert !== undefined && key !== undefined && ca !== undefined)
    return {
      paths: { cert, key, ca, ...(crl !== undefined && { crl }) },
      mode,
      clients,
      ...(peerNames && { peerNames }),
      ...(clientNames && { clientNames }),
    };
  const names = [
    ...TLS_FILES,
    'tls-crl',
    'tls-peer-names',
    'tls-client-names',
    'tls',
    'tls-clients',
  ] as const;
  const firstGiven = names.find((name) => values[name] !== undefined);
  if (firstGiven === undefined) return null;
  const missing = TLS_FILES.filter((name) => values[name] === undefined).map(nameOf);
  throw badUsage(`${nameOf(firstGiven)} requires ${missing.join(' and ')}`);
}

/**
 * Whether this replica is a witness, which votes but stores no keys. Null if none of --witness, --peers and --join
 * says, so that the role stored in the data directory applies.
 */
function witnessOf(
  { witness = false, join }: OptionValues,
  peers: HostOptions['peers'],
  id: number,
): boolean | null {
  const ownEntry = peers?.find((peer) => peer.id === id);
  if (ownEntry !== undefined) return witness || ownEntry.role === 'witness';
  if (witness) return true;
  return join === undefined ? null : false;
}

/** Storage resolves `a/../b` without looking at `a`, but a system call needs `a` to exist. All parts must mean the same directory. */
function withoutDetours(directory: string): string {
  return directory.includes('..') ? normalize(directory) : directory;
}
