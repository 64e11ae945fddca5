/**
 * The identity of a data directory: a small JSON file, written last when the directory is formatted. It has a
 * checksum, so that a flipped bit is not taken for another replica.
 *
 * Formats before 6 were never released, and are refused. But release 0.1.0 relabelled such directories as
 * format 6 without writing their content again. So a directory of format 6 may be an **older directory**,
 * with
 *
 * - versions of the past that are not in spans (version-spans.ts)
 * - values among the records of the state (state-store.ts), or no database of values (file-disk.ts)
 * - batches, a head of the state and a head of the log that lack their last fields (wire/batch.ts in
 *   replica, state-records.ts, log-records.ts). New directories, too, begin with a head of the state that
 *   names no leader.
 *
 * Code that reads these must stay.
 */
import type { ClusterId, Identity } from '@kvd/paxos';
import { crc32 } from 'node:zlib';
import { damaged } from '../../errors.js';

export const FORMAT_VERSION = 7;
/**
 * The format while the cluster is at level 0: release 0.1.0 can open it. A higher level makes it
 * FORMAT_VERSION.
 */
export const FORMAT_OF_LEVEL_0 = 6;

export interface DirectoryIdentity extends Identity {
  readonly format: number;
  /** Empty until it is known. */
  readonly clusterId: ClusterId;
  /**
   * `ID=HOST:PORT,…` sorted by id, as given when the directory was formatted. Empty if the replica joined an
   * existing cluster.
   */
  readonly founding: string;
  /** False once a directory was set aside, and for a replica that joined. */
  readonly mayFound: boolean;
  /** True if the replica keeps no state. Only written if it is true. */
  readonly witness: boolean;
  /** The level that a program must know to open the log (PROTOCOL, "Levels"). Only written above 0. */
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
/** Values that are not written, so that older releases find the file as they know it. */
const DEFAULTS: Readonly<Record<string, unknown>> = { witness: false, level: 0 };

export function encodeIdentity(identity: DirectoryIdentity): string {
  const said = Object.fromEntries(fieldsOf(identity).filter(([name, value]) => value !== DEFAULTS[name]));
  return `${JSON.stringify({ ...said, check: checkOf(said) })}\n`;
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
  const { check, ...said }: { check?: unknown } = parsed;
  const fields = fieldsOf({ ...DEFAULTS, ...said });
  if (fields.some(([name, value]) => typeof value !== FIELDS[name]))
    throw damaged('the identity file lacks a field');
  if (check !== checkOf(said)) throw damaged('the identity file fails its checksum');
  return Object.fromEntries(fields) as unknown as DirectoryIdentity;
}

function fieldsOf(identity: Partial<Record<Field, unknown>>): (readonly [Field, unknown])[] {
  return (Object.keys(FIELDS) as Field[]).map((name) => [name, identity[name]]);
}

/** The checksum of all fields in order. Later formats keep this rule, so that damage can be told. */
function checkOf(said: object): string {
  return crc32(JSON.stringify(said)).toString(16).padStart(8, '0');
}
