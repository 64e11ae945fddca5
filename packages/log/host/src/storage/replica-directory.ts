/**
 * Opens the data directory at startup, and determines this replica's address and peers. There are four sources:
 *
 * - the flags;
 * - the initial members, stored when --peers bootstrapped ("founded") the cluster;
 * - the latest configuration (membership) in the Paxos log;
 * - the replicas named in --join.
 *
 * This file also classifies errors, and warns about everything that was quarantined (moved aside because it is
 * corrupt). The layout of the directory and the detection of corruption are in @kvd/log-directory.
 */
import { isIP } from 'node:net';
import type { LogDirectory, LogDirectoryOptions } from '@kvd/log-directory';
import type { Configuration } from '@kvd/paxos';
import { messageOf } from '@kvd/protocol';
import type { InitialReplica } from '@kvd/log-core';
import { DirectoryError, type DirectoryErrorKind } from '@kvd/storage';
import { warnAndPrint, type HostTrace } from '../warn.js';
import {
  matchesCurrentMembers,
  type DiscoveredCluster,
  findCluster,
  type JoinWaitListener,
  queryAll,
  type Asker,
} from '../network/discovery.js';
import { formatPeers, NO_ADDRESS, parseAddress, parsePeers, type PeerAddress } from '../addresses.js';
import type { HostOptions } from '../options/host-options.js';
import { formatOptions } from '../option-names.js';
import { connectableAddressOf } from '../options/derive-options.js';
import { refuseSecondCluster } from '../options/second-cluster.js';
import { type FailureKind, StartError } from '../start-error.js';

export interface ReplicaDirectory<Opened extends LogDirectory = LogDirectory> {
  readonly opened: Opened;
  /**
   * The initial members, sorted by id, with the addresses given at this start. Null if this replica joined an existing
   * cluster.
   */
  readonly initialMembers: readonly InitialReplica[] | null;
  /**
   * The replicas to contact while no configuration is known. Those found through --join take precedence over those in
   * the initial cluster.
   */
  readonly seedPeers: readonly PeerAddress[];
  /** The HOST:PORT advertised to peers and clients. */
  readonly address: string;
}

const FAILURE_BY_KIND: Readonly<Record<DirectoryErrorKind, FailureKind>> = {
  foreign: 'directory',
  locked: 'directory',
  'newer-format': 'directory',
  'older-format': 'directory',
  'founding-differs': 'badUsage',
  'founding-missing': 'badUsage',
  removed: 'removed',
  io: 'storage',
};

export interface DirectoryPorts<Opened extends LogDirectory> {
  readonly trace: HostTrace;
  readonly asker: Asker;
  /** Opens the directory with the state of the host's service. */
  open(request: LogDirectoryOptions): Promise<Opened>;
  readonly onJoinWait?: JoinWaitListener | undefined;
}

/**
 * Opens the data directory. A replica that joins for the first time waits here until the cluster is found.
 * @throws StartError
 */
export async function openReplicaDirectory<Opened extends LogDirectory>(
  options: HostOptions,
  ports: DirectoryPorts<Opened>,
): Promise<ReplicaDirectory<Opened>> {
  const { trace, asker, onJoinWait } = ports;
  const { id: replicaId, peers, join, witness } = options;
  // The initial members of the directory: a list with --peers, '' if --join names others, and otherwise null.
  const textWithoutPeers = (join ?? []).length > 0 ? '' : null;
  const initialMembersText = peers !== null ? formatPeers(peers) : textWithoutPeers;
  const open = (initialCluster: string | null): Promise<Opened> =>
    ports.open({ replicaId, initialCluster, ...(witness !== null && { witness }) });
  const opened = await open(initialMembersText)
    .catch(async (error: unknown) => {
      // --peers matches neither the stored list nor the log, but the membership may have changed while this replica was
      // offline. If the other replicas confirm --peers, open the directory without a list to compare.
      const peersDiffer = error instanceof DirectoryError && error.kind === 'founding-differs';
      if (peersDiffer && (await matchesCurrentMembers(peers ?? [], replicaId, trace, asker))) return open('');
      throw error;
    })
    .catch((error: unknown) => {
      throw startError(error, options);
    });
  for (const notice of opened.repairNotices)
    warnAndPrint(
      trace,
      'directory-set-aside',
      { what: notice },
      `replica ${replicaId}, ${options.dataDirectory}: ${notice}`,
    );
  if (opened.isNew) trace.event('info', 'directory-formatted', { ...opened.identity });
  try {
    return await resolveMembership(opened, options, trace, asker, onJoinWait);
  } catch (error) {
    await opened.close();
    throw error instanceof DirectoryError ? startError(error, options) : error;
  }
}

/** Works out this replica's address and the peers to contact. Discovers the cluster of --join if necessary. */
async function resolveMembership<Opened extends LogDirectory>(
  opened: Opened,
  options: HostOptions,
  trace: HostTrace,
  asker: Asker,
  onJoinWait: JoinWaitListener | undefined,
): Promise<ReplicaDirectory<Opened>> {
  const { initialCluster, identity } = opened;
  const { id } = options;
  const storedInitialMembers = initialCluster === '' ? null : parsePeers(initialCluster);
  const configuration = opened.log.recovered.configurations.at(-1)?.configuration;
  const membersInLog = (configuration?.members ?? []).map((member) => ({ ...member, id: member.replicaId }));
  const initialAddress = storedInitialMembers?.find((each) => each.id === id)?.address;
  const ownMember = membersInLog.find((each) => each.id === id);
  const address = advertisedAddressOf(options, initialAddress, ownMember?.address);
  const peersFromFlag = options.peerAddresses;
  const currentAddress = (each: PeerAddress): string =>
    each.id === id ? address : (peersFromFlag.find((peer) => peer.id === each.id)?.address ?? each.address);
  const initialMembers =
    storedInitialMembers?.map((each) => ({ ...each, address: currentAddress(each) })) ?? null;
  warnAboutIgnoredOptions(options, configuration, trace);
  refuseSecondCluster(options, { address, initialMembers: storedInitialMembers, members: membersInLog });
  warnAboutOldAddress(options, address, trace);
  // An incarnation identifies one data directory. If the log lists this one as a member, no discovery is needed.
  const isMember = ownMember?.incarnation === identity.incarnation;
  const knowsPeers =
    storedInitialMembers !== null || membersInLog.length > 0 || peersFromFlag.some((each) => each.id !== id);
  const cluster = isMember ? null : await clusterToJoin(options, knowsPeers, trace, asker, onJoinWait);
  if (cluster !== null) adoptCluster(opened, cluster, id, trace);
  const fallbackPeers = storedInitialMembers === null ? membersInLog : [];
  const seedPeers = [...peersFromFlag, ...(cluster?.members ?? fallbackPeers)]
    .filter((each) => each.id !== id)
    .map((each) => ({ id: each.id, address: each.address }));
  return { opened, initialMembers, seedPeers, address };
}

/** Stores the id of the discovered cluster, and warns if another of its running members has this replica's id. */
function adoptCluster(
  opened: LogDirectory,
  cluster: DiscoveredCluster,
  replicaId: number,
  trace: HostTrace,
): void {
  opened.setClusterId(cluster.clusterId);
  trace.event('info', 'cluster-found', { ...cluster });
  const sameIdMember = cluster.members.find((each) => each.id === replicaId);
  if (sameIdMember?.connected && sameIdMember.incarnation !== opened.identity.incarnation) {
    const reason = 'another running process is already a member with the id of this replica';
    trace.event('warn', 'number-in-use', { ...sameIdMember, reason });
  }
}

/**
 * Determines this replica's advertised address. `initialAddress` is its address in the initial cluster, and
 * `addressInLog` its address in the log.
 * @throws StartError if no source specifies it
 */
function advertisedAddressOf(
  { id, address, listen, nameOf }: HostOptions,
  initialAddress: string | undefined,
  addressInLog: string | undefined,
): string {
  // 1. The address that the flags give for this replica, such as --advertise.
  if (address !== null) return address;
  // 2. The --listen address, unless this replica already had an address as an initial member.
  const hasInitialAddress = initialAddress !== undefined && initialAddress !== NO_ADDRESS;
  const listenAddress = hasInitialAddress ? null : connectableAddressOf(listen);
  if (isRealAddress(listenAddress)) return listenAddress;
  // 3. A stored address, the more recent one first.
  const storedAddress = [addressInLog, initialAddress].find(isRealAddress);
  if (storedAddress !== undefined) return storedAddress;
  // 4. A replica that had no port, and still has none, keeps its placeholder.
  if (listen === null && initialAddress !== undefined) return initialAddress;
  const cause =
    initialAddress === undefined ? 'no known configuration contains it' : 'it has not had a port before';
  throw new StartError(
    'badUsage',
    `the address of replica ${id} is not known, because ${cause}: specify ${nameOf('advertise')}`,
  );
}

/** False for a missing address, and for NO_ADDRESS, the placeholder of a replica without a port. */
function isRealAddress(address: string | null | undefined): address is string {
  return Boolean(address) && address !== NO_ADDRESS;
}

/** Warns about options that take effect only when a cluster is bootstrapped, if the cluster has different values. */
function warnAboutIgnoredOptions(
  options: HostOptions,
  configuration: Configuration | undefined,
  trace: HostTrace,
): void {
  if (configuration === undefined && options.join === null) return;
  for (const [option, givenValue] of options.bootstrapOptions) {
    const actualValue = option === 'alpha' ? configuration?.alpha : configuration?.acceptQuorum;
    if (actualValue === givenValue) continue;
    const actualValueText =
      actualValue === undefined ? '' : `, and this one has ${actualValue === 0 ? 'a majority' : actualValue}`;
    const reason = `${options.nameOf(option)} ${givenValue} is ignored: it takes effect only when a cluster is founded${actualValueText}`;
    warnAndPrint(
      trace,
      'option-ignored',
      { option, given: givenValue, reason },
      `replica ${options.id}: ${reason}`,
    );
  }
}

/**
 * Warns if --listen differs from the stored IP address that peers connect to. This is no error, because --listen may be
 * the internal address of a forwarded port. Only the operator knows whether the replica has moved.
 */
function warnAboutOldAddress(
  { id, address, listen, nameOf }: HostOptions,
  storedAddress: string,
  trace: HostTrace,
): void {
  const bound = connectableAddressOf(listen);
  if (
    address !== null ||
    bound === null ||
    bound === storedAddress ||
    isIP(parseAddress(storedAddress).host) === 0
  )
    return;
  const reason = `peers and clients still connect to it at ${storedAddress}: if it has moved, specify ${formatOptions(nameOf, { advertise: bound })}`;
  warnAndPrint(trace, 'address-kept', { address: storedAddress, reason }, `replica ${id}: ${reason}`);
}

/**
 * Discovers the cluster of --join. A replica that already knows other members asks only once, and goes on without an
 * answer. Otherwise a cluster whose replicas are all started with --join at the same time would never start.
 */
async function clusterToJoin(
  { join, dataDirectory, nameOf }: HostOptions,
  knowsPeers: boolean,
  trace: HostTrace,
  asker: Asker,
  onWait: JoinWaitListener | undefined,
): Promise<DiscoveredCluster | null> {
  if (join === null || join.length === 0) {
    if (knowsPeers) return null;
    const message = `${dataDirectory} joined a cluster and knows none of its members yet: ${nameOf('join')} must name one of them`;
    throw new StartError('badUsage', message);
  }
  trace.event('info', 'joining', { asked: join });
  if (!knowsPeers) return findCluster(join, trace, asker, onWait);
  const onProblem = (address: string, reason: string): void =>
    trace.event('info', 'join-unanswered', { address, reason });
  return queryAll(join, onProblem, asker);
}

function startError(error: unknown, { dataDirectory, join, nameOf }: HostOptions): StartError {
  if (error instanceof StartError) return error;
  const reason = messageOf(error);
  if (!(error instanceof DirectoryError)) {
    return new StartError('storage', `the data directory cannot be used: ${reason}`, { cause: error });
  }
  if (error.kind === 'founding-missing' && join !== null)
    return new StartError(
      'badUsage',
      `${dataDirectory} belongs to no cluster, and ${nameOf('join')} lists only this replica itself: specify another replica of the cluster`,
    );
  const hint =
    error.kind === 'founding-missing'
      ? ` (${nameOf('peers')}; or ${nameOf('join')}, for a cluster that others founded; the directory is ${dataDirectory})`
      : '';
  return new StartError(FAILURE_BY_KIND[error.kind], `${reason}${hint}`, { cause: error });
}

/**
 * The replicas to connect to, and to direct clients to, until the membership is known: the cluster's initial members
 * and the seed peers (the other known replicas). For the same id, the seed peer wins.
 */
export function startupPeersOf({ initialMembers, seedPeers }: ReplicaDirectory): readonly PeerAddress[] {
  return [...new Map([...(initialMembers ?? []), ...seedPeers].map((peer) => [peer.id, peer])).values()];
}
