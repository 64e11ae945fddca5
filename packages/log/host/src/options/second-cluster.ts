/**
 * Keeps options that disagree with the directory about whether this replica is alone from making two clusters, which would
 * both acknowledge writes.
 *
 * 1. Options that found a cluster of one would found an empty one after the loss of the disk, and that cannot be told from
 *    a first start. So a replica with such options adds no member, and does not start once it has others. With its own
 *    address in `join`, it founds nothing.
 * 2. A replica began as a cluster of one and still is, but its options name other replicas. It would lead by itself, and so
 *    might each of those, as when one backup was restored on every machine.
 */
import { badUsage } from '../start-error.js';
import type { PeerAddress } from '../addresses.js';
import type { HostOptions } from './host-options.js';
import { formatOptions } from '../option-names.js';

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
  options: HostOptions,
  { address, initialMembers, members }: StoredMembership,
): void {
  const { id, join, dataDirectory, nameOf } = options;
  const others = members.filter((member) => member.id !== id).map((member) => member.address);
  if (others.length > 0 && foundsAlone(options, initialMembers))
    throw badUsage(`the cluster has other members, but ${dangerAndRemedy(options, others, address)}`);
  const isAlone = members.length === 1 && others.length === 0 && initialMembers?.length === 1;
  if (!isAlone || !namesOthers(options)) return;
  const option = nameOf(join === null ? 'peers' : 'join');
  throw badUsage(
    `${dataDirectory} is a cluster of one, as after a restore or a recovery, so it would lead by itself although ${option} names other replicas. To grow it, start it with only its own address in ${nameOf('join')}, start the others on empty directories with the same ${nameOf('join')}, and add them. To make it a member of another cluster instead, give it an empty directory`,
  );
}

/** Returns why the replica must not add members, or null if it may. */
export function growthRefusalOf(
  options: HostOptions,
  { address, initialMembers }: Pick<StoredMembership, 'address' | 'initialMembers'>,
): string | null {
  if (!foundsAlone(options, initialMembers)) return null;
  return `restart replica ${options.id} before you add a member. In its options, ${dangerAndRemedy(options, [address], address)}`;
}

/** Whether these are the options with which a founder has made, or would make, a cluster of one. */
function foundsAlone(options: HostOptions, initialMembers: StoredMembership['initialMembers']): boolean {
  if (options.join !== null || namesOthers(options)) return false;
  return options.peerAddresses.length > 0 || (options.foundsByDefault && initialMembers?.length === 1);
}

/** `join` lacks this replica's own address. */
function namesOthers({ id, join, peerAddresses }: HostOptions): boolean {
  return (join ?? []).length > 0 || peerAddresses.some((peer) => peer.id !== id);
}

function dangerAndRemedy(
  { foundsByDefault, nameOf }: HostOptions,
  join: readonly string[],
  address: string,
): string {
  // A program that has given neither option gets `peers` by default.
  const problem = foundsByDefault
    ? `there is no ${nameOf('join')}, and no other replica in ${nameOf('peers')}`
    : `${nameOf('peers')} lists only this replica`;
  const remedy = foundsByDefault ? `omit ${nameOf('peers')}, and give` : `replace ${nameOf('peers')} with`;
  return `${problem}, so it would found a second cluster if it lost its disk: ${remedy} ${formatOptions(nameOf, { join: join.join(), advertise: address })}`;
}
