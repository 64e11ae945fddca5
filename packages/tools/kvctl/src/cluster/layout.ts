/**
 * Reads and writes cluster.json, the layout of a local cluster (kvd processes on this machine that `kvctl cluster`
 * manages): which processes exist, and their ports and flags. The file is written when the cluster is created and when
 * a process is added. The Paxos membership is separate: it is recorded in the replicated log.
 */
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { describeError, fsErrorReason, refused, usage } from '../errors.js';
import { makeDirectory } from '../io/files.js';
import { isTopology, REPLICAS_MAX, roundTripMs, type Topology, topologyFlags } from './topology.js';

/** A replica that was added after the cluster was created. */
export interface JoinedReplica {
  readonly id: number;
  /** True for a member that votes but stores no keys. */
  readonly witness: boolean;
  /** Present if the cluster has sites. */
  readonly site?: string;
}

export interface Layout {
  readonly version: 1;
  /** The number of initial members. Their ids begin at 1. */
  readonly replicas: number;
  /** The replicas that were added later, in that order. */
  readonly joined: readonly JoinedReplica[];
  /** The port of replica 1. Replica N uses this port plus N - 1. */
  readonly port: number;
  /** Flags passed to every kvd. */
  readonly flags: readonly string[];
  /** True if the cluster uses TLS and tokens (secrets.ts). */
  readonly secure: boolean;
  /** The etcd API port of replica 1. Replica N uses this port plus N - 1. 0 disables the etcd API. */
  readonly etcd: number;
  /** True once the sample data is loaded completely. */
  readonly sampleLoaded: boolean;
  /** Absent if the cluster has no sites. */
  readonly topology?: Topology;
}

export const HOST = '127.0.0.1';
/** The default port of etcd clients. */
const ETCD_PORT = 2379;

/**
 * Parses the --etcd option, whose port is optional.
 * @throws CliError usage
 */
export function etcdPortOf(option: unknown): number | undefined {
  // No --etcd gives undefined. --etcd without a port, which is parsed as true, gives the default port.
  if (option === undefined || option === true) return option && ETCD_PORT;
  const port = Number(option);
  if (Number.isSafeInteger(port) && port >= 1 && port + REPLICAS_MAX <= 65_535) return port;
  throw usage(
    `--etcd: ${JSON.stringify(option)} is not a valid port, or is too high for the ports of the other replicas`,
  );
}

/** The layout that the user requests. Omitted fields keep their current value or get their default. */
export interface LayoutOptions {
  readonly replicas?: number | undefined;
  readonly port?: number | undefined;
  readonly flags?: readonly string[] | undefined;
  readonly secure?: boolean | undefined;
  readonly etcd?: number | undefined;
  readonly topology?: Topology | undefined;
}

/**
 * Returns the layout in `dir`, or null if there is no cluster.
 * @throws CliError if cluster.json is damaged
 */
export function readLayout(dir: string): Layout | null {
  const file = path.join(dir, 'cluster.json');
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch (error) {
    if (describeError(error).code === 'ENOENT') return null;
    throw refused(`cannot read ${file}: ${fsErrorReason(error)}`);
  }
  const layout = parseLayout(text);
  if (layout === null) throw refused(`${file} is damaged: it does not describe a cluster`);
  return layout;
}

/**
 * Writes the layout atomically, and with it delays.json, which the replicas read (link-delays.ts in kvd).
 * @throws CliError refused if it cannot be written
 */
export function writeLayout(dir: string, layout: Layout): void {
  makeDirectory(dir);
  const delaysFile = path.join(dir, 'delays.json');
  const { topology } = layout;
  if (topology === undefined || topology.roundTrips.length === 0) rmSync(delaysFile, { force: true });
  else writeJson(delaysFile, oneWayDelaysOf(layout, topology));
  writeJson(path.join(dir, 'cluster.json'), layout);
}

/** The site of a replica, or undefined if the cluster has no sites. */
export function siteOf({ topology, joined }: Layout, id: number): string | undefined {
  return topology?.sites[id - 1] ?? joined.find((replica) => replica.id === id)?.site;
}

/** The delay of each link in ms, by receiver and sender. */
function oneWayDelaysOf(layout: Layout, topology: Topology): Record<number, Record<number, number>> {
  const ids = [...topology.sites.map((_, index) => index + 1), ...layout.joined.map(({ id }) => id)];
  const delayMs = (to: number, from: number): number =>
    roundTripMs(topology, siteOf(layout, to) ?? '', siteOf(layout, from) ?? '') / 2;
  return Object.fromEntries(
    ids.map((to) => [to, Object.fromEntries(ids.map((from) => [from, delayMs(to, from)]))]),
  );
}

function writeJson(file: string, value: object): void {
  try {
    writeFileSync(`${file}.new`, `${JSON.stringify(value, null, 2)}\n`);
    renameSync(`${file}.new`, file);
  } catch (error) {
    throw refused(`cannot write ${file}: ${fsErrorReason(error)}`);
  }
}

/**
 * Returns the layout to start with.
 * @throws CliError usage if the requested options conflict with the existing layout
 */
export function decideLayout(dir: string, existing: Layout | null, requested: LayoutOptions): Layout {
  if (existing !== null && requested.replicas !== undefined && requested.replicas !== existing.replicas) {
    throw usage(
      `${dir} holds a cluster of ${existing.replicas} replicas, not ${requested.replicas}: omit --replicas, ` +
        'or choose another --dir, or remove this one',
    );
  }
  const topology = decideTopology(dir, existing, requested);
  const replicas = existing?.replicas ?? topology?.sites.length ?? requested.replicas ?? 5;
  const port = requested.port ?? existing?.port ?? 15_000;
  if (!Number.isSafeInteger(replicas) || replicas < 1 || replicas > REPLICAS_MAX) {
    throw usage(`--replicas: ${replicas} is not a number from 1 to ${REPLICAS_MAX}`);
  }
  if (!Number.isSafeInteger(port) || port < 1 || port + replicas - 1 > 65_535) {
    throw usage(`--port: ${port} is out of range for ${replicas} replicas`);
  }
  const flags = requested.flags ?? existing?.flags ?? [];
  if (topology !== undefined && flags.some((flag) => flag.split('=', 1)[0] === '--site'))
    throw usage('--site cannot be passed to every kvd, because --sites gives each replica its own');
  const joined = existing?.joined ?? [];
  if (existing?.secure === true && requested.secure === false)
    throw usage(`${dir} holds a cluster with TLS and tokens: omit --secure`);
  const secure = requested.secure ?? existing?.secure ?? false;
  const etcd = requested.etcd ?? existing?.etcd ?? 0;
  const sampleLoaded = existing?.sampleLoaded ?? false;
  return {
    version: 1,
    replicas,
    joined,
    port,
    flags,
    secure,
    etcd,
    sampleLoaded,
    ...(topology && { topology }),
  };
}

/** The topology is fixed at the first start. Repeating --sites without --rtt keeps the round trips. */
function decideTopology(
  dir: string,
  existing: Layout | null,
  requested: LayoutOptions,
): Topology | undefined {
  const { topology, replicas } = requested;
  if (topology === undefined) return existing?.topology;
  if (replicas !== undefined && replicas !== topology.sites.length)
    throw usage(`--sites lists ${topology.sites.length} replicas, not ${replicas}: omit --replicas`);
  if (existing === null) return topology;
  const current = existing.topology;
  const isSame =
    isDeepStrictEqual(topology.sites, current?.sites) &&
    (topology.roundTrips.length === 0 || isDeepStrictEqual(topology.roundTrips, current?.roundTrips));
  if (isSame) return current;
  throw usage(
    `${dir} holds a cluster ${current === undefined ? 'without sites' : `with ${topologyFlags(current)}`}: ` +
      'omit --sites and --rtt, or choose another --dir, or remove this one',
  );
}

function parseLayout(text: string): Layout | null {
  try {
    // Earlier versions wrote no `joined`, no `secure` and no `etcd`.
    const {
      version,
      replicas,
      joined = [],
      port,
      flags,
      secure,
      etcd = 0,
      sampleLoaded,
      topology,
    } = JSON.parse(text);
    const ok =
      version === 1 &&
      [replicas, port, etcd].every(Number.isSafeInteger) &&
      Array.isArray(joined) &&
      joined.every(({ id, witness }) => Number.isSafeInteger(id) && typeof witness === 'boolean') &&
      (topology === undefined || isTopology(topology, replicas)) &&
      Array.isArray(flags) &&
      flags.every((flag: unknown) => typeof flag === 'string');
    if (!ok) return null;
    const switches = { secure: secure === true, sampleLoaded: sampleLoaded === true };
    return { version, replicas, joined, port, flags, etcd, ...switches, ...(topology && { topology }) };
  } catch {
    return null;
  }
}
