/**
 * Opens one of three in-process replicas: the real Replica on the real log and state, over an in-memory disk. The
 * caller supplies the network and the clock.
 */
import type { Identity, ReplicaId } from '@kvd/paxos';
import type { KvdOptions } from '@kvd/daemon';
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import { type LogEvent, type Purger, Replica } from '@kvd/store-service';
import type { Transport } from '@kvd/log-core';
import { DEFAULT_STATE_OPTIONS, type KvState } from '@kvd/state';
import { MemoryDisk, openMemoryDirectory } from '@kvd/data-directory';
import { DISK_WAL_LIMITS, type Schedule, scheduleMicrotask } from '@kvd/storage';
import { seededRandom } from '../../support/random.js';

export const REPLICAS: readonly ReplicaId[] = [1, 2, 3];

/** How a replica reaches its network and is notified of completed writes. */
export interface Wiring {
  readonly send: Transport['send'];
  /** If absent, no link is ever congested. */
  readonly isLate?: Transport['isBacklogged'];
  readonly sendAhead?: Transport['sendPriority'];
  readonly arriving: Transport['peersWithPartialFrames'];
  /** If absent, the replica sends no pings and proves no freshness. */
  readonly steadyMs?: () => number;
  /** Runs a task at the end of the turn. */
  readonly endOfTurn: (task: () => void) => void;
  /** Takes the callback of a completed write, to be called when the caller chooses. */
  readonly completed: (task: () => void) => void;
}

export interface OpenedReplica {
  readonly identity: Identity;
  readonly replica: Replica;
  readonly state: KvState;
  readonly disk: MemoryDisk;
  /** What the replica has logged. */
  readonly events: readonly LogEvent[];
}

export async function openReplica(
  id: ReplicaId,
  options: KvdOptions,
  wiring: Wiring,
  stateOptions = DEFAULT_STATE_OPTIONS,
): Promise<OpenedReplica> {
  const disk = new MemoryDisk(DISK_WAL_LIMITS);
  let schedule: Schedule = scheduleMicrotask;
  const { identity, log, state } = await openMemoryDirectory(
    disk,
    {
      replicaId: id,
      initialCluster: REPLICAS.map((peer) => `${peer}=${addressOf(peer)}`).join(','),
      state: stateOptions,
      newIncarnation: () => String(id).repeat(32),
    },
    (task, kind) => schedule(task, kind),
  );
  schedule = (task) => wiring.completed(task);
  const events: LogEvent[] = [];
  const replica = new Replica(
    {
      ...options,
      witness: false,
      initialMembers: REPLICAS.map((peer) => ({ id: peer, address: addressOf(peer) })),
      newClusterId: 'c'.repeat(32),
      mayBootstrap: true,
      address: addressOf(id),
    },
    {
      log,
      state,
      transport: {
        send: wiring.send,
        sendDelayed: wiring.send,
        isBacklogged: wiring.isLate ?? (() => false),
        sendPriority: wiring.sendAhead ?? (() => false),
        peersWithPartialFrames: wiring.arriving,
        setPeers: () => undefined,
        setCluster: () => undefined,
      },
      purger: memoryPurger(state as KvState, wiring),
      trace: { event: (_level, event) => void events.push(event) },
      random: seededRandom(id),
      ...(wiring.steadyMs && { steadyMs: wiring.steadyMs }),
      endOfTurn: wiring.endOfTurn,
    },
  );
  replica.start();
  return { identity, replica, state: state as KvState, disk, events };
}

/** An in-memory disk keeps no deleted bytes, so a purge only has to be recorded. */
function memoryPurger(state: KvState, wiring: Wiring): Purger {
  return {
    purgedThrough: 0,
    purgedRevision: 0,
    quarantined: [],
    purge({ erasureId }, done) {
      const purgedRevision = state.erasures.list(erasureId - 1, 1)[0]?.revision ?? 0;
      wiring.completed(() => {
        Object.assign(this, { purgedThrough: erasureId, purgedRevision });
        done(null, undefined);
      });
    },
  };
}

/** Notifies each replica that it is connected to every other one. */
export function connectAll(members: Iterable<Pick<OpenedReplica, 'identity' | 'replica'>>): void {
  const all = [...members];
  for (const { replica } of all)
    for (const other of all)
      if (other.replica !== replica)
        replica.onPeerConnected(other.identity, addressOf(other.identity.replicaId), '', CLUSTER_VERSION);
}

function addressOf(id: ReplicaId): string {
  return `127.0.0.1:${id}`;
}
