/**
 * Maps kvd's identifiers to those of the etcd API (version, revisions and lease ids), and builds the header of every
 * response.
 */
import { type LeaseId, leaseNumber, type Revision } from '@kvd/store-protocol';
import type { ReplicaApi } from '@kvd/store-service';
import { createHash } from 'node:crypto';
import type { DraftOf, Int64 } from '../codec/message.js';
import type { ResponseHeader } from '../codec/kv-messages.js';
import { status } from './status.js';

/**
 * The etcd version that this API emulates. Clients check it before they use newer features: Kubernetes requests watch
 * progress from 3.5.13 on.
 */
export const ETCD_VERSION = '3.6.0';

type HeaderDraft = DraftOf<typeof ResponseHeader>;

/** How long the cluster id, member id and term of a response header are cached. */
const CACHE_TTL_MS = 100;

/**
 * A new etcd is at revision 1, a new kvd at 0, and some clients reject 0. So all revisions are one higher in the etcd
 * API. Revision 0 means none on both sides.
 */
export function etcdRevision(revision: Revision): number {
  return revision + 1;
}

export function kvdRevision(revision: number): Revision {
  return revision - 1;
}

/**
 * Lease ids have up to 63 bits in etcd. kvd identifies a lease by a 53-bit number that is derived from the id.
 * @throws StatusError if the id is negative, since no lease has such an id
 */
export function leaseNumberOf(id: Int64): LeaseId {
  if (id < 0) throw status('leaseNotFound');
  return typeof id === 'bigint' ? leaseNumber(id) : id;
}

/** The lease id that an etcd client sees. `lease` is kvd's 53-bit number, and `leaseId`, if present, the full id. */
export function leaseIdOf({ lease, leaseId }: { readonly lease: LeaseId; readonly leaseId?: bigint }): Int64 {
  return leaseId ?? lease;
}

/** The Raft term to report for a ballot, which is written COUNTER.REPLICA: 7 for '7.2'. 0 if there is no ballot. */
export function termOf(ballot: string): number {
  return Number.parseInt(ballot, 10) || 0;
}

/** Builds response headers, which identify the responding cluster and member, and the revision. */
export class ResponseHeaders {
  readonly #replica: Pick<ReplicaApi, 'status'>;
  #cachedAtMs = Number.NEGATIVE_INFINITY;
  #cached: HeaderDraft = {};

  constructor(replica: Pick<ReplicaApi, 'status'>) {
    this.#replica = replica;
  }

  /** The header of a response served at this kvd revision. */
  at(revision: Revision): HeaderDraft {
    const nowMs = performance.now();
    if (nowMs - this.#cachedAtMs > CACHE_TTL_MS) {
      this.#cachedAtMs = nowMs;
      const { clusterId, id, ballot } = this.#replica.status();
      // Only 48 bits, because larger numbers are slow to encode.
      const cluster_id = createHash('sha256').update(clusterId).digest().readUIntBE(0, 6);
      this.#cached = { cluster_id, member_id: id, raft_term: termOf(ballot) };
    }
    const { cluster_id, member_id, raft_term } = this.#cached;
    return { cluster_id, member_id, revision: etcdRevision(revision), raft_term };
  }

  /** The header at the revision that this replica has reached. */
  now(): HeaderDraft {
    return this.at(this.#replica.status().revision);
  }
}
