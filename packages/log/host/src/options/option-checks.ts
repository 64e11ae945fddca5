/** Validates the command-line options of kvd that depend on each other. Every error is a StartError. */
import { whyInvalid } from '@kvd/paxos';
import { badUsage } from '../start-error.js';
import { formatPeers, formatAddress, type InitialMember } from '../addresses.js';
import type { HostOptions } from './host-options.js';

/** `alpha` is the delay, in slots, after which a membership change takes effect. It limits the slots in flight. */
export function checkCombinations(options: HostOptions): void {
  const { tickMs, heartbeatMs, electionTimeoutMs, alpha, inFlightSlots, nameOf } = options;

  checkUsage(
    tickMs <= heartbeatMs,
    `${nameOf('tick-ms')} (${tickMs}) must not be above ${nameOf('heartbeat-ms')} (${heartbeatMs})`,
  );
  checkUsage(
    heartbeatMs < electionTimeoutMs,
    `${nameOf('heartbeat-ms')} (${heartbeatMs}) must be below ${nameOf('election-timeout-ms')} (${electionTimeoutMs})`,
  );
  checkUsage(
    inFlightSlots <= alpha,
    `${nameOf('in-flight-slots')} (${inFlightSlots}) must not be above ${nameOf('alpha')} (${alpha})`,
  );
  if (options.peers !== null) checkBootstrap(options, options.peers);
  if (options.join !== null) checkJoining(options);
}

function checkUsage(condition: boolean, message: string): void {
  if (!condition) throw badUsage(message);
}

/** Checks the options of a replica that bootstraps a cluster with --peers. A witness votes but stores no keys. */
function checkBootstrap(
  { id, join, witness, alpha, acceptQuorum, nameOf }: HostOptions,
  peers: readonly InitialMember[],
): void {
  checkUsage(
    join === null,
    `${nameOf('peers')} founds a cluster and ${nameOf('join')} joins one: only one of them can be given`,
  );
  const ownEntry = peers.find((peer) => peer.id === id);
  checkUsage(
    ownEntry !== undefined,
    `${nameOf('peers')} does not list this replica (${nameOf('id')} ${id}): ${formatPeers(peers)}`,
  );
  checkUsage(
    witness === (ownEntry?.role === 'witness'),
    `${nameOf('witness')}: the entry of replica ${id} in ${nameOf('peers')} does not end in /witness`,
  );
  const members = peers.map(({ id: replicaId, address, role }) => ({
    replicaId,
    incarnation: '',
    address,
    role,
  }));
  // Validate the would-be first configuration. Fields that are not known yet have empty placeholders.
  const reason = whyInvalid({ clusterId: '', alpha, replaces: 0, members, acceptQuorum });
  checkUsage(reason === '', `invalid initial cluster configuration: ${reason}`);
}

/** Checks the options of a replica that joins a cluster. An `acceptQuorum` of 0 means that the flag was not given. */
function checkJoining({ address, listen, acceptQuorum, nameOf }: HostOptions): void {
  checkUsage(
    address !== null,
    listen === null
      ? `${nameOf('join')} needs ${nameOf('advertise')} or ${nameOf('listen')}, so that peers and clients can reach this replica`
      : `${nameOf('listen')} ${formatAddress(listen)} is an address to bind, and not one that peers can reach: specify ${nameOf('advertise')} too`,
  );
  checkUsage(
    acceptQuorum === 0,
    `${nameOf('accept-quorum')} takes effect only when a cluster is founded, so it cannot be given with ${nameOf('join')}`,
  );
}
