/** Validates the options that depend on each other. Every error is a StartError (exit 2). */
import { whyImpossible } from '@kvd/paxos';
import { badUsage } from '../process/exit-codes.js';
import { describePeers, formatAddress, type Founder } from './addresses.js';
import type { KvdOptions } from './kvd-options.js';

/** Checks options that depend on each other. */
export function checkCombinations(options: KvdOptions): void {
  const { tickMs, heartbeatMs, electionTimeoutMs, alpha, inFlightSlots } = options;

  demand(tickMs <= heartbeatMs, `--tick-ms (${tickMs}) must not be above --heartbeat-ms (${heartbeatMs})`);
  demand(
    heartbeatMs < electionTimeoutMs,
    `--heartbeat-ms (${heartbeatMs}) must be below --election-timeout-ms (${electionTimeoutMs})`,
  );
  demand(inFlightSlots <= alpha, `--in-flight-slots (${inFlightSlots}) must not be above --alpha (${alpha})`);
  if (options.peers !== null) checkFounding(options, options.peers);
  if (options.join !== null) checkJoining(options, options.join);
}

function demand(holds: boolean, message: string): void {
  if (!holds) throw badUsage(message);
}

function checkFounding(
  { id, join, witness, alpha, acceptQuorum }: KvdOptions,
  peers: readonly Founder[],
): void {
  demand(join === null, '--peers founds a cluster and --join joins one: only one of them can be given');
  const own = peers.find((peer) => peer.id === id);
  demand(own !== undefined, `--peers does not list this replica (--id ${id}): ${describePeers(peers)}`);
  demand(
    witness === (own?.role === 'witness'),
    `--witness: the entry of replica ${id} in --peers does not end in /witness`,
  );
  const members = peers.map(({ id: replicaId, address, role }) => ({
    replicaId,
    incarnation: '',
    address,
    role,
  }));
  const reason = whyImpossible({ clusterId: '', alpha, replaces: 0, members, acceptQuorum });
  demand(reason === '', `a cluster cannot be founded like this: ${reason}`);
}

function checkJoining({ address, listen, acceptQuorum }: KvdOptions, join: readonly string[]): void {
  demand(join.length > 0, '--join lists only this replica itself: specify another replica of the cluster');
  demand(
    address !== null,
    listen === null
      ? '--join needs --advertise or --listen, so that peers and clients can reach this replica'
      : `--listen ${formatAddress(listen)} is an address to bind, and not one that peers can reach: specify --advertise too`,
  );
  demand(
    acceptQuorum === 0,
    '--accept-quorum takes effect only when a cluster is founded; use kvctl member quorum to change a running cluster',
  );
}
