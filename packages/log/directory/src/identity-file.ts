/**
 * Encodes and decodes `identity.json`, which says which replica and cluster a data directory belongs to. The file is
 * written last when the directory is formatted. It has a checksum, so that a flipped bit is not mistaken for another
 * replica's identity.
 *
 * Two numbers tell a release whether it can open the directory. The format tells the store (6 or 7) from kvd/log (1001).
 * The cluster version (`level`) covers every change of the layout since release 0.2.0.
 *
 * Formats before 6 were never released, and are rejected. But release 0.1.0 relabeled such directories as format 6
 * without rewriting their content. So a directory of the store may be an **older directory**, with
 *
 * - old versions of keys that are sorted by key alone, not grouped into spans of revisions (version-spans.ts)
 * - large values stored among the state's records (state-store.ts), or no separate values database (kv-file-disk.ts)
 * - command batches that name no leader (batch.ts)
 * - head (metadata) records of the state and the log that lack their last fields (state-records.ts, log-records.ts)
 *
 * The code in those files that reads these older layouts must stay.
 */
import type { ClusterId, Identity } from '@kvd/paxos';
import { crc32 } from 'node:zlib';
import { CLUSTER_VERSION_MIN } from '@kvd/protocol';
import { damaged } from '@kvd/storage';

export const FORMAT_VERSION = 7;
/** The format in which earlier releases left a directory while its cluster version was 0. Release 0.1.0 has no other. */
export const FORMAT_OF_CLUSTER_VERSION_0 = 6;

/** What runs on a log: the key-value store, or an application's own state machine. */
export type Service = 'kvd' | 'kvd/log';

/**
 * The formats of each service, from the oldest that can be opened to the one that is written. Those of kvd/log are above
 * kvd's, so that releases which do not know kvd/log refuse its directories too.
 */
export const FORMATS = {
  kvd: { oldest: FORMAT_OF_CLUSTER_VERSION_0, latest: FORMAT_VERSION },
  'kvd/log': { oldest: 1001, latest: 1001 },
} as const;

/**
 * What the identity file must say before this release writes a log of this cluster version.
 *
 * Rule: it is at least CLUSTER_VERSION_MIN, also while the cluster is still below that. (L8)
 * Why safe: the log's files have the formats of that version, and releases that lack them refuse such a directory.
 */
export function requirementOf(
  service: Service,
  clusterVersion: number,
): Pick<DirectoryIdentity, 'format' | 'level'> {
  return { format: FORMATS[service].latest, level: Math.max(clusterVersion, CLUSTER_VERSION_MIN) };
}

/** kvd/log keeps all its files in this subdirectory of its option `data`. */
export const LOG_SUBDIRECTORY = 'kvd-log';

export function serviceOf({ format }: DirectoryIdentity): Service {
  return format >= FORMATS['kvd/log'].oldest ? 'kvd/log' : 'kvd';
}

export interface DirectoryIdentity extends Identity {
  readonly format: number;
  /** Empty until it is known. */
  readonly clusterId: ClusterId;
  /**
   * The initial members as `ID=HOST:PORT,…` sorted by id, as given when the directory was formatted. Empty
   * if the replica joined an existing cluster.
   */
  readonly founding: string;
  /**
   * True if the replica may take part in bootstrapping a cluster. False once the directory has been
   * quarantined (its damaged files moved aside), and for a replica that joined an existing cluster.
   */
  readonly mayFound: boolean;
  /** True if the replica votes but stores no key-value data. Only written if it is true. */
  readonly witness: boolean;
  /**
   * The cluster version that a release must support to open the log (PROTOCOL, "Cluster versions"). Only
   * written if above 0.
   */
  readonly level: number;
}

type Field = keyof DirectoryIdentity;

/** The fields, in the order in which they are written, with their types. */
const FIELDS: Readonly<Record<Field, string>> = {
  format: 'number',
  replicaId: 'number',
  incarnation: 'string',
  clusterId: 'string',
  founding: 'string',
  mayFound: 'boolean',
  witness: 'boolean',
  level: 'number',
};
/** Default values, which are omitted so that older releases find the file in the form that they expect. */
const DEFAULTS: Readonly<Record<string, unknown>> = { witness: false, level: 0 };

export function encodeIdentity(identity: DirectoryIdentity): string {
  const storedFields = Object.fromEntries(
    fieldsOf(identity).filter(([name, value]) => value !== DEFAULTS[name]),
  );
  return `${JSON.stringify({ ...storedFields, check: checksumOf(storedFields) })}\n`;
}

/** @throws StoreError damaged. A newer format is returned as far as it can be read. */
export function decodeIdentity(text: string): DirectoryIdentity {
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch {
    throw damaged('the identity file is not JSON');
  }
  if (typeof parsed !== 'object' || parsed === null) throw damaged('the identity file is not a JSON object');
  const { check, ...storedFields }: { check?: unknown } = parsed;
  const fields = fieldsOf({ ...DEFAULTS, ...storedFields });
  if (fields.some(([name, value]) => typeof value !== FIELDS[name]))
    throw damaged('the identity file lacks a field');
  if (check !== checksumOf(storedFields)) throw damaged('the identity file fails its checksum');
  return Object.fromEntries(fields) as unknown as DirectoryIdentity;
}

function fieldsOf(identity: Partial<Record<Field, unknown>>): (readonly [Field, unknown])[] {
  return (Object.keys(FIELDS) as Field[]).map((name) => [name, identity[name]]);
}

/** The checksum of all fields in order. Later formats must keep this rule, so that corruption can be detected. */
export function checksumOf(storedFields: object): string {
  return crc32(JSON.stringify(storedFields)).toString(16).padStart(8, '0');
}
