/**
 * Parses the options of commands that create a new cluster from saved data. --peers has the syntax of kvd --peers:
 * `1=a:7000,2=b:7000,3=c:7000/witness`, where a witness is a member that votes but stores no keys.
 */
import { ADDRESS_BYTES_MAX, MEMBERS_MAX, WITNESS_SUFFIX } from '@kvd/store-protocol';
import type { BootstrapMember } from '@kvd/recovery';
import { usage } from '../errors.js';
import { number, read, text } from './option-kinds.js';

export const REPLICA_ID_MAX = 2 ** 31 - 1;
const ENTRY = /^(\d{1,10})=([^\s,/=]+):(\d{1,5})$/;

/** Returns the members sorted by id. @throws CliError usage that names the wrong entry */
export function parseMembers(text: string): BootstrapMember[] {
  const members = text.split(',').map((part) => parseMember(part.trim()));
  if (members.length > MEMBERS_MAX) throw usage(`--peers: at most ${MEMBERS_MAX} members are allowed`);
  for (const [i, { replicaId, address }] of members.entries()) {
    const duplicate = members.find(
      (other, j) => j < i && (other.replicaId === replicaId || other.address === address),
    );
    if (duplicate !== undefined)
      throw usage(
        `--peers: ${replicaId}=${address} and ${duplicate.replicaId}=${duplicate.address} have the same id or address`,
      );
  }
  return members.sort((a, b) => a.replicaId - b.replicaId);
}

function parseMember(part: string): BootstrapMember {
  const isWitness = part.endsWith(WITNESS_SUFFIX);
  const match = ENTRY.exec(isWitness ? part.slice(0, -WITNESS_SUFFIX.length) : part);
  const [, id = '', host = '', port = ''] = match ?? [];
  const replicaId = Number(id);
  const isPort = Number(port) >= 1 && Number(port) <= 65_535;
  if (
    match === null ||
    replicaId < 1 ||
    replicaId > REPLICA_ID_MAX ||
    !isPort ||
    // 6 bytes are left for the colon and the port.
    Buffer.byteLength(host) > ADDRESS_BYTES_MAX - 6
  )
    throw usage(`--peers: '${part}' is not ID=HOST:PORT`);
  return { replicaId, address: `${host}:${Number(port)}`, role: isWitness ? 'witness' : 'voter' };
}

/** Revisions must stay below 2^53, so a cluster's revision can be advanced by this much only once. */
const REVISION_STEP_MAX = 2 ** 52;

/** The options shared by `snapshot restore`, `archive restore` and `recover apply`. */
export const NEW_CLUSTER_OPTIONS = {
  data: text('create replica-1, replica-2, … in this new or empty directory (required)'),
  // The commands call requirePeers() once they know that their source is usable.
  peers: read('the members, ID=HOST:PORT,…; a witness ends in /witness (required)', parseMembers),
  'revision-step': number(
    'start this many revisions above the restored state [by the clock, at least a billion]',
    1,
    REVISION_STEP_MAX,
  ),
};

/** For the commands that also take the files of kvd/log, whose new cluster has one member, and gets its address later. */
export const NEW_CLUSTER_OR_LOG_OPTIONS = {
  ...NEW_CLUSTER_OPTIONS,
  data: text(
    'create replica-1, replica-2, … in this new or empty directory; for kvd/log, the new data directory (required)',
  ),
  peers: read(
    'the members, ID=HOST:PORT,…; a witness ends in /witness (required, except for kvd/log)',
    parseMembers,
  ),
};

/** @throws CliError usage */
export function requirePeers(peers: BootstrapMember[] | undefined): BootstrapMember[] {
  if (peers === undefined) throw usage('--peers must be given');
  return peers;
}
