/**
 * Reads and writes cluster.json, the layout of a local cluster (kvd processes on this machine that `kvctl cluster`
 * manages): which processes exist, and their ports and flags. The file is written when the cluster is created and when
 * a process is added. The Paxos membership is separate: it is recorded in the replicated log.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describeError, fsErrorReason, refused, usage } from '../errors.js';
import { makeDirectory } from '../io/files.js';

/** A replica that was added after the cluster was created. */
export interface JoinedReplica {
  readonly id: number;
  /** True for a member that votes but stores no keys. */
  readonly witness: boolean;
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
}

const REPLICAS_MAX = 9;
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
 * Writes the layout atomically.
 * @throws CliError refused if it cannot be written
 */
export function writeLayout(dir: string, layout: Layout): void {
  makeDirectory(dir);
  const file = path.join(dir, 'cluster.json');
  try {
    writeFileSync(`${file}.new`, `${JSON.stringify(layout, null, 2)}\n`);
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
  const replicas = existing?.replicas ?? requested.replicas ?? 5;
  const port = requested.port ?? existing?.port ?? 15_000;
  if (!Number.isSafeInteger(replicas) || replicas < 1 || replicas > REPLICAS_MAX) {
    throw usage(`--replicas: ${replicas} is not a number from 1 to ${REPLICAS_MAX}`);
  }
  if (!Number.isSafeInteger(port) || port < 1 || port + replicas - 1 > 65_535) {
    throw usage(`--port: ${port} is out of range for ${replicas} replicas`);
  }
  const flags = requested.flags ?? existing?.flags ?? [];
  const joined = existing?.joined ?? [];
  if (existing?.secure === true && requested.secure === false)
    throw usage(`${dir} holds a cluster with TLS and tokens: omit --secure`);
  const secure = requested.secure ?? existing?.secure ?? false;
  const etcd = requested.etcd ?? existing?.etcd ?? 0;
  const sampleLoaded = existing?.sampleLoaded ?? false;
  return { version: 1, replicas, joined, port, flags, secure, etcd, sampleLoaded };
}

function parseLayout(text: string): Layout | null {
  try {
    // Earlier versions wrote no `joined`, no `secure` and no `etcd`.
    const { version, replicas, joined = [], port, flags, secure, etcd = 0, sampleLoaded } = JSON.parse(text);
    const ok =
      version === 1 &&
      [replicas, port, etcd].every(Number.isSafeInteger) &&
      Array.isArray(joined) &&
      joined.every(({ id, witness }) => Number.isSafeInteger(id) && typeof witness === 'boolean') &&
      Array.isArray(flags) &&
      flags.every((flag: unknown) => typeof flag === 'string');
    if (!ok) return null;
    const switches = { secure: secure === true, sampleLoaded: sampleLoaded === true };
    return { version, replicas, joined, port, flags, etcd, ...switches };
  } catch {
    return null;
  }
}
