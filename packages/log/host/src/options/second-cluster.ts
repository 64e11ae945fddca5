/**
 * Keeps options that disagree with the directory about whether this replica is alone from making two clusters, which would
 * both acknowledge writes.
 *
 * 1. Options that found a cluster of one would found an empty one after the loss of the disk, and that cannot be told from
 *    a first start. So a replica with such options adds no member, and does not start once it has others.
 * 2. A replica began as a cluster of one and still is, but its options name other replicas. It would lead by itself, and so
 *    might each of those, as when one backup was restored on every machine. It starts only if one of them waits to be added
 *    to its cluster, which is how a cluster of one grows.
 */
import { type Asker, queryAll } from '../network/discovery.js';
import { badUsage } from '../start-error.js';
import type { PeerAddress } from './addresses.js';
import type { HostOptions } from './host-options.js';
import { formatOptions } from './option-names.js';

export interface StoredMembership {
  /** Empty if the replica belongs to no cluster yet. */
  readonly clusterId: string;
  /** This replica's advertised address. */
  readonly address: string;
  /** Those of the bootstrap, the restore or the recovery. Null if the replica has joined. */
  readonly initialMembers: readonly PeerAddress[] | null;
  /** The latest configuration in the log. Empty if there is none yet. */
  readonly members: readonly PeerAddress[];
}

/** @throws StartError */
export async function refuseSecondCluster(
  options: HostOptions,
  { clusterId, address, initialMembers, members }: StoredMembership,
  asker: Asker,
): Promise<void> {
  const { id, join, dataDirectory, nameOf } = options;
  const others = members.filter((member) => member.id !== id).map((member) => member.address);
  if (others.length > 0 && foundsAlone(options, initialMembers))
    throw badUsage(`the cluster has other members, but ${dangerAndRemedy(options, others, address)}`);
  const isAlone = members.length === 1 && others.length === 0 && initialMembers?.length === 1;
  if (!isAlone || !namesOthers(options) || (await isAwaited(options, clusterId, asker))) return;
  const option = nameOf(join === null ? 'peers' : 'join');
  throw badUsage(
    `${dataDirectory} is a cluster of one, as after a restore or a recovery, so it would lead by itself although ${option} names other replicas, and none of them is waiting to be added to it. To grow it, first start it with ${nameOf('listen')} and without ${option}, and start the others on empty directories with ${nameOf('join')}. To make it a member of another cluster instead, give it an empty directory`,
  );
}

/** Returns why the replica must not add the one at an address to its cluster, or null if it may add members. */
export function growthRefusalOf(
  options: HostOptions,
  { address, initialMembers }: Pick<StoredMembership, 'address' | 'initialMembers'>,
  isRestored: boolean,
): ((newAddress: string) => string) | null {
  // After a disaster, a second copy of the data is more urgent than a restart. The next start demands the options.
  if (isRestored || !foundsAlone(options, initialMembers)) return null;
  return (newAddress) =>
    `restart replica ${options.id} before you add a member. In its options, ${dangerAndRemedy(options, [newAddress], address)}`;
}

/** Whether these are the options with which a founder has made, or would make, a cluster of one. */
function foundsAlone(options: HostOptions, initialMembers: StoredMembership['initialMembers']): boolean {
  if (namesOthers(options)) return false;
  return options.peerAddresses.length > 0 || (options.foundsByDefault && initialMembers?.length === 1);
}

function namesOthers({ id, join, peerAddresses }: HostOptions): boolean {
  return join !== null || peerAddresses.some((peer) => peer.id !== id);
}

function dangerAndRemedy(
  { peerAddresses, nameOf }: HostOptions,
  others: readonly string[],
  address: string,
): string {
  const hasPeers = peerAddresses.length > 0;
  const problem = hasPeers
    ? `${nameOf('peers')} lists only this replica`
    : `neither ${nameOf('peers')} nor ${nameOf('join')} is given`;
  const remedy = hasPeers ? `replace ${nameOf('peers')} with` : 'add';
  return `${problem}, so it would found a second cluster if it lost its disk: ${remedy} ${formatOptions(nameOf, { join: others.join(), advertise: address })}`;
}

/** Whether the replicas that the options name are of this cluster, and miss this replica. A copy of it would not. */
async function isAwaited(
  { id, join, peerAddresses }: HostOptions,
  clusterId: string,
  asker: Asker,
): Promise<boolean> {
  const addresses = join ?? peerAddresses.filter((peer) => peer.id !== id).map((peer) => peer.address);
  const cluster = await queryAll(addresses, () => undefined, asker);
  return (
    cluster?.clusterId === clusterId && cluster.members.some((each) => each.id === id && !each.connected)
  );
}
