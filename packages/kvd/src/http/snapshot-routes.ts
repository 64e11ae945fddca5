/**
 * GET /v1/snapshot sends a backup of the state (docs/BACKUP.md) from this replica's disk. It is read and sent
 * part by part, no faster than the client takes it, while everything else goes on. Later writes do not appear
 * in it.
 *
 * By default it contains everything that was acknowledged before the request. The leader is asked how far the
 * log is chosen, and the replica waits until its state on disk has got there. It does not wait for a
 * revision, because leases, sessions and kept answers have none. With ?consistency=stale it is what this
 * replica has, even without a quorum. With ?archive=true, the log can be replayed on it (log-routes.ts).
 */
import type { ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { KvdError, type ScanRequest } from '@kvd/protocol';
import type { ReplicaStatus } from '@kvd/replica';
import { asPromise, BackupWriter, type KvState, PLAIN_SCAN, type StateSnapshot } from '@kvd/store';
import { messageOf } from '../basics.js';
import type { Requester } from '../requests/requester.js';
import { type Call, mustBe } from './call.js';
import { drained } from './json-lines.js';
import { ONLY_LOOK } from './member-routes.js';
import { COMMON_HEADERS } from './respond.js';

/** Each snapshot keeps LevelDB from dropping older data, and uses a part of the only thread. */
const SNAPSHOTS_MAX = 2;
/** The bytes that are checked and sent at once. Everybody else waits meanwhile, so this is small. */
const PART_BYTES = 128 * 1024;
/** The state is flushed every 100 ms, or every second when only numbers changed, so the wait is short. */
const POLL_MS = 10;

/** A read that costs nothing. It is refused where the state may be wrong. */
export const NEXT_TO_NOTHING: ScanRequest = { ...PLAIN_SCAN, limit: 1, keysOnly: true };

/** @throws KvdError KVD_UNAVAILABLE: there is none */
export function mustHave<State>(state: State | null): State {
  if (state === null) throw new KvdError('KVD_UNAVAILABLE', 'this replica is a witness and keeps no state');
  return state;
}

export type BackupState = Pick<KvState, 'durableThrough' | 'openDurable'>;

export interface SnapshotPorts {
  /** Null when this replica keeps no state. */
  readonly state: BackupState | null;
  readonly status: () => Pick<ReplicaStatus, 'id' | 'clusterId'>;
  /** The version of kvd. */
  readonly version: string;
  /** The wall-clock time, for people. */
  readonly wallMs: () => number;
}

export class SnapshotStreams {
  #open = 0;

  constructor(private readonly ports: SnapshotPorts) {}

  /** Sends a snapshot, until its end or until the client leaves. @throws KvdError before anything was sent */
  async serve(call: Call, requester: Requester): Promise<void> {
    const query = call.query('consistency', 'archive');
    const consistency = query.consistency();
    const forArchive = query.flag('archive');
    const { response, timeoutMs } = call;
    const state = mustHave(this.ports.state);
    if (this.#open >= SNAPSHOTS_MAX)
      throw new KvdError('KVD_OVERLOADED', `more than ${SNAPSHOTS_MAX} snapshots at once`);
    this.#open += 1;
    response.once('close', () => {
      this.#open -= 1;
    });
    if (consistency === 'linearizable') await this.#catchUp(state, timeoutMs, requester);
    // Refused while the state may be wrong, as every read is.
    mustBe(await requester.request({ ...NEXT_TO_NOTHING, timeoutMs }), 'page');
    const backup = await this.#openBackup(state, forArchive);
    try {
      await sendBackup(response, backup);
    } finally {
      backup.close();
    }
  }

  /** Waits until this disk has everything that is acknowledged by now. @throws KvdError */
  async #catchUp(state: BackupState, timeoutMs: number, requester: Requester): Promise<void> {
    const deadline = performance.now() + timeoutMs;
    const { report } = mustBe(
      await requester.request({ type: 'members', timeoutMs, ...ONLY_LOOK }),
      'members',
    );
    while (state.durableThrough < report.chosenThrough) {
      if (performance.now() > deadline) {
        const message = `this replica is at slot ${state.durableThrough}, the cluster at ${report.chosenThrough}; ask another one, or for a stale snapshot`;
        throw new KvdError('KVD_TIMEOUT', message);
      }
      await sleep(POLL_MS);
    }
  }

  async #openBackup(state: BackupState, forArchive: boolean): Promise<BackupWriter> {
    const { version, status, wallMs } = this.ports;
    const { id: replicaId, clusterId } = status();
    const snapshot = await asPromise<StateSnapshot>((done) => state.openDurable('present', done)).catch(
      (error: unknown) => {
        throw new KvdError('KVD_UNAVAILABLE', `the state cannot be read: ${messageOf(error)}`);
      },
    );
    if (snapshot.configurations.length > 0)
      return new BackupWriter(snapshot, { version, clusterId, replicaId, wallMs: wallMs() }, forArchive);
    snapshot.close();
    throw new KvdError('KVD_UNAVAILABLE', 'this replica knows no configuration yet');
  }
}

async function sendBackup(response: ServerResponse, backup: BackupWriter): Promise<void> {
  response.writeHead(200, {
    ...COMMON_HEADERS,
    'Content-Type': 'application/octet-stream',
    'Kvd-Revision': String(backup.revision),
    'Kvd-Content-Hash': backup.contentHash,
  });
  for (;;) {
    const part = await asPromise<Buffer | null>((done) => backup.next(PART_BYTES, done));
    if (response.destroyed) return;
    if (part === null) break;
    if (!response.write(part)) await drained(response);
    if (response.destroyed) return;
  }
  response.end();
}
