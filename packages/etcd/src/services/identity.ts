/** How kvd's numbers look at this door: version, revisions, ids of leases, and the header of every answer. */
import { type LeaseId, leaseNumber, type Revision } from '@kvd/protocol';
import type { ReplicaApi } from '@kvd/replica';
import { createHash } from 'node:crypto';
import type { DraftOf, Int64 } from '../codec/message.js';
import type { ResponseHeader } from '../codec/kv-messages.js';
import { status } from './status.js';

/**
 * The version of etcd whose API this is. Clients ask for it before they use newer features: Kubernetes asks
 * for the progress of a watch from 3.5.13 on.
 */
export const ETCD_VERSION = '3.6.0';

type HeaderDraft = DraftOf<typeof ResponseHeader>;

/** The leader's term is looked up this often. */
const FRESH_MS = 100;

/**
 * A new etcd is at revision 1, a new kvd at 0, and some clients refuse 0. So all revisions are one higher at this
 * door. Revision 0 means none on both sides.
 */
export function etcdRevision(revision: Revision): number {
  return revision + 1;
}

export function kvdRevision(revision: number): Revision {
  return revision - 1;
}

/**
 * Ids of leases have up to 63 bits in etcd. kvd knows a lease by a number of 53 bits, which follows from the id.
 * @throws StatusError: no lease has an id below 0
 */
export function leaseNumberOf(id: Int64): LeaseId {
  if (id < 0) throw status('leaseNotFound');
  return typeof id === 'bigint' ? leaseNumber(id) : id;
}

/** The id of the lease of an entry or a lease, as the client knows it. */
export function leaseIdOf({ lease, leaseId }: { readonly lease: LeaseId; readonly leaseId?: bigint }): Int64 {
  return leaseId ?? lease;
}

export function termOf(ballot: string): number {
  return Number.parseInt(ballot, 10) || 0;
}

/** Says which cluster and member gave an answer, and at which revision. */
export class Headers {
  readonly #replica: Pick<ReplicaApi, 'status'>;
  #lookedUpMs = Number.NEGATIVE_INFINITY;
  #known: HeaderDraft = {};

  constructor(replica: Pick<ReplicaApi, 'status'>) {
    this.#replica = replica;
  }

  /** The header of an answer that was given at this revision of kvd. */
  at(revision: Revision): HeaderDraft {
    const nowMs = performance.now();
    if (nowMs - this.#lookedUpMs > FRESH_MS) {
      this.#lookedUpMs = nowMs;
      const { clusterId, id, ballot } = this.#replica.status();
      // It has 48 bits, because larger numbers take long to write.
      const cluster_id = createHash('sha256').update(clusterId).digest().readUIntBE(0, 6);
      this.#known = { cluster_id, member_id: id, raft_term: termOf(ballot) };
    }
    const { cluster_id, member_id, raft_term } = this.#known;
    return { cluster_id, member_id, revision: etcdRevision(revision), raft_term };
  }

  /** The header at the revision that this replica has reached. */
  now(): HeaderDraft {
    return this.at(this.#replica.status().revision);
  }
}
