/**
 * GET /v1/snapshot streams a backup of the state (docs/guide/BACKUP.md) from this replica's disk. It is read and sent in
 * chunks, with backpressure, while the replica keeps serving. Later writes do not appear in it.
 *
 * By default the backup contains everything that was acknowledged before the request: the replica asks the leader how
 * far the log is chosen, and waits until its on-disk state has reached that slot. Waiting for a revision would not do,
 * because leases, client sessions and stored responses have no revision. With ?consistency=stale the backup contains
 * whatever this replica has, even without a quorum. It can also serve as the base of a continuous
 * backup, on which the log from GET /v1/log is replayed. In every mode, `openDurable()` waits until the erasures that
 * this replica has applied are on disk (rule E2 of ERASURE.md).
 */
import type { ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { COMMON_HEADERS, drained } from '@kvd/host';
import { KvdError, LIST_MEMBERS, messageOf, type ScanRequest } from '@kvd/store-protocol';
import { BackupWriter } from '@kvd/recovery';
import type { Replica, ReplicaStatus } from '@kvd/store-service';
import { type KvState, PLAIN_SCAN, type StateSnapshot } from '@kvd/state';
import { asPromise } from '@kvd/storage';
import type { Requester } from '../../../requests/requester.js';
import { type HttpCall, expectResponse } from '../../call.js';

/** Each open snapshot keeps LevelDB from discarding older data, and takes time on the only thread. */
const SNAPSHOTS_MAX = 2;
/** The number of bytes that are checked and sent at once. This blocks all other work, so it is small. */
const PART_BYTES = 128 * 1024;
/**
 * How often to check whether the on-disk state has caught up. The state is flushed every 100 ms, or every second if
 * only counters changed.
 */
const POLL_MS = 10;
/** While a voter is down, a comparison takes up to ten seconds. */
const COMPARISON_MS_MAX = 15_000;

/** A trivial read. It is sent only to find out whether it is rejected, as all reads are if the state may be corrupt. */
export const MINIMAL_READ: ScanRequest = { ...PLAIN_SCAN, limit: 1, keysOnly: true };

/** @throws KvdError KVD_UNAVAILABLE on a witness, a member that votes but keeps no state */
export function requireState<State>(state: State | null): State {
  if (state === null) throw new KvdError('KVD_UNAVAILABLE', 'this replica is a witness and keeps no state');
  return state;
}

/** The on-disk state: the last slot that it includes, and a way to open a snapshot of it. */
export type BackupState = Pick<KvState, 'durableThrough' | 'openDurable'>;

export interface SnapshotPorts {
  /** Null when this replica keeps no state. */
  readonly state: BackupState | null;
  readonly status: () => Pick<ReplicaStatus, 'id' | 'clusterId'>;
  /** The version of kvd. */
  readonly version: string;
  /** The wall-clock time, for display. */
  readonly wallMs: () => number;
}

export interface SnapshotStreamPorts extends SnapshotPorts {
  readonly comparisons: Pick<Replica, 'divergences' | 'hasCompared'>;
}

export class SnapshotStreams {
  #openStreams = 0;

  constructor(private readonly ports: SnapshotStreamPorts) {}

  /**
   * Streams a snapshot until it is complete or the client disconnects.
   * @param requester sends the preparatory reads as the replica itself, since a backup token may be unable to read keys
   * @throws KvdError before anything is sent
   */
  async serve(call: HttpCall, requester: Requester): Promise<void> {
    const { query } = call;
    const { consistency, bounds } = query.consistency();
    const { response, timeoutMs } = call;
    const state = requireState(this.ports.state);
    if (this.#openStreams >= SNAPSHOTS_MAX)
      throw new KvdError('KVD_OVERLOADED', `too many concurrent snapshots (limit: ${SNAPSHOTS_MAX})`);
    this.#openStreams += 1;
    response.once('close', () => {
      this.#openStreams -= 1;
    });
    // The bounds are proven for the state in memory, and the disk lags behind it. A linearizable backup meets them all.
    if (consistency === 'linearizable' || bounds !== undefined)
      await this.#catchUp(state, timeoutMs, requester);
    const { comparisons } = this.ports;
    const { divergences } = comparisons;
    // Like every read, this is rejected while the state may be corrupt.
    expectResponse(await requester.request({ ...MINIMAL_READ, timeoutMs }), 'page');
    const backup = await this.#openBackup(state);
    try {
      const hasDiverged = (): boolean => comparisons.divergences > divergences;
      if (consistency === 'linearizable') await this.#awaitComparison(state.durableThrough, hasDiverged);
      await sendBackup(response, backup, hasDiverged);
    } finally {
      backup.close();
    }
  }

  /**
   * Waits until the on-disk state contains everything that has been acknowledged so far.
   * @throws KvdError
   */
  async #catchUp(state: BackupState, timeoutMs: number, requester: Requester): Promise<void> {
    const deadline = performance.now() + timeoutMs;
    // The leader answers a request for the member list, and its report includes the last chosen slot.
    const { report } = expectResponse(
      await requester.request({ type: 'members', timeoutMs, ...LIST_MEMBERS }),
      'members',
    );
    while (state.durableThrough < report.chosenThrough) {
      if (performance.now() > deadline) {
        const message = `this replica is at slot ${state.durableThrough}, the cluster at ${report.chosenThrough}; use another replica, or request a stale snapshot`;
        throw new KvdError('KVD_TIMEOUT', message);
      }
      await sleep(POLL_MS);
    }
  }

  /** Waits until the other replicas have had their say on the state after this slot (S12). @throws KvdError */
  async #awaitComparison(slot: number, hasDiverged: () => boolean): Promise<void> {
    const deadline = performance.now() + COMPARISON_MS_MAX;
    while (!hasDiverged() && !this.ports.comparisons.hasCompared(slot)) {
      if (performance.now() > deadline)
        throw new KvdError(
          'KVD_TIMEOUT',
          'too few replicas have confirmed the state; request a stale snapshot',
        );
      await sleep(POLL_MS);
    }
  }

  async #openBackup(state: BackupState): Promise<BackupWriter> {
    const { version, status, wallMs } = this.ports;
    const { id: replicaId, clusterId } = status();
    // 'present': the current data, without the history of keys.
    const snapshot = await asPromise<StateSnapshot>((done) => state.openDurable('present', done)).catch(
      (error: unknown) => {
        throw new KvdError('KVD_UNAVAILABLE', `the state cannot be read: ${messageOf(error)}`);
      },
    );
    // A configuration is a set of members. A replica that has none has not joined a cluster yet.
    if (snapshot.configurations.length > 0)
      return new BackupWriter(snapshot, { version, clusterId, replicaId, wallMs: wallMs() });
    snapshot.close();
    throw new KvdError('KVD_UNAVAILABLE', 'this replica knows no configuration yet');
  }
}

async function sendBackup(
  response: ServerResponse,
  backup: BackupWriter,
  hasDiverged: () => boolean,
): Promise<void> {
  response.writeHead(200, {
    ...COMMON_HEADERS,
    'Content-Type': 'application/octet-stream',
    'Kvd-Revision': String(backup.revision),
    'Kvd-Content-Hash': backup.contentHash,
  });
  for (;;) {
    const part = await asPromise<Buffer | null>((done) => backup.next(PART_BYTES, done));
    if (response.destroyed) return;
    if (hasDiverged())
      throw new KvdError('KVD_STATE_DIVERGED', 'the state of this replica differs from those of the others');
    if (part === null) break;
    if (!response.write(part)) await drained(response);
    if (response.destroyed) return;
  }
  response.end();
}
