/**
 * Refuses options that disagree with the directory about whether this replica is alone. Either way, they lead to two clusters
 * that both acknowledge writes.
 *
 * 1. A cluster of one has grown, but the options of its founder still found a cluster of one. After the loss of its disk, they
 *    would found an empty one. That cannot be told from a first start, so they are refused while the disk still works.
 * 2. A replica began as a cluster of one and still is, but its options name other replicas. It would lead by itself, and so
 *    might each of those, as when one backup was restored on every machine.
 */
import { badUsage } from '../start-error.js';
import type { PeerAddress } from './addresses.js';
import type { HostOptions } from './host-options.js';
import { formatOptions } from './option-names.js';

export interface StoredMembership {
  /** This replica's advertised address. */
  readonly address: string;
  /** Those of the bootstrap, the restore or the recovery. Null if the replica has joined. */
  readonly initialMembers: readonly PeerAddress[] | null;
  /** The latest configuration in the log. Empty if there is none yet. */
  readonly members: readonly PeerAddress[];
}

/** @throws StartError */
export function refuseSecondCluster(
  { id, peerAddresses, join, foundsByDefault, dataDirectory, nameOf }: HostOptions,
  { address, initialMembers, members }: StoredMembership,
): void {
  if (initialMembers?.length !== 1 && peerAddresses.length !== 1) return;
  const others = members.filter((member) => member.id !== id).map((member) => member.address);
  const namesOthers = join !== null || peerAddresses.some((peer) => peer.id !== id);
  const hasPeers = peerAddresses.length > 0;
  if (others.length > 0 && !namesOthers && (hasPeers || foundsByDefault)) {
    const problem = hasPeers
      ? `${nameOf('peers')} lists only this replica`
      : `neither ${nameOf('peers')} nor ${nameOf('join')} is given`;
    const remedy = hasPeers ? `replace ${nameOf('peers')} with` : 'add';
    throw badUsage(
      `the cluster has other members, but ${problem}, so it would found a second cluster if it lost its disk: ${remedy} ${formatOptions(nameOf, { join: others.join(), advertise: address })}`,
    );
  }
  if (members.length === 1 && others.length === 0 && initialMembers?.length === 1 && namesOthers) {
    const option = nameOf(join === null ? 'peers' : 'join');
    throw badUsage(
      `${dataDirectory} is a cluster of one, as after a restore or a recovery, so it would lead by itself although ${option} names other replicas. To grow it, start it with ${nameOf('listen')} and without ${option}, start the others on empty directories with ${nameOf('join')}, and add them. To make it a member of another cluster instead, give it an empty directory`,
    );
  }
}
