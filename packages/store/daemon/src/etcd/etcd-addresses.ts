/**
 * The advertised etcd API address of each member. Replicas broadcast their own address, so that an etcd client that
 * knows one member can discover the rest. The broadcasts are "host messages": messages between the daemons that host
 * the replicas, which Paxos does not interpret.
 */
import type { ReplicaApi } from '@kvd/store-service';

const TOPIC = 'etcd';
const BROADCAST_MS = 2_000;
/** Bounds the map, which keeps the addresses of former members until the process exits. Further ids are ignored. */
const ADDRESSES_MAX = 256;

export class EtcdAddresses {
  readonly #replica: Pick<ReplicaApi, 'status' | 'sendToHost'>;
  readonly #ownAddress: Buffer;
  readonly #byMember = new Map<number, string>();
  readonly #timer: NodeJS.Timeout;

  constructor(replica: Pick<ReplicaApi, 'status' | 'sendToHost'>, ownAddress: string) {
    this.#replica = replica;
    this.#ownAddress = Buffer.from(ownAddress);
    this.#timer = setInterval(() => this.#broadcast(), BROADCAST_MS);
    this.#timer.unref();
    this.#byMember.set(replica.status().id, ownAddress);
  }

  /** Returns HOST:PORT, or undefined if the member has no etcd address or has not announced it yet. */
  addressOf(member: number): string | undefined {
    return this.#byMember.get(member);
  }

  /** Handles a message from the daemon of another replica. */
  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic !== TOPIC || (this.#byMember.size >= ADDRESSES_MAX && !this.#byMember.has(from))) return;
    this.#byMember.set(from, Buffer.from(body).toString());
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #broadcast(): void {
    const { id, members } = this.#replica.status();
    for (const member of members)
      if (member.id !== id && member.connected) this.#replica.sendToHost(member.id, TOPIC, this.#ownAddress);
  }
}
