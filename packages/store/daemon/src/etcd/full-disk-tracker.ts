/**
 * Tracks which members have a full disk. Such a member broadcasts the fact, so that every member can report it to etcd
 * clients, as the NOSPACE alarm. The broadcasts are "host messages": messages between the daemons that host the
 * replicas, which Paxos does not interpret.
 */
import type { ReplicaApi } from '@kvd/store-service';

const TOPIC = 'disk-full';
const BROADCAST_MS = 2_000;
/** After more consecutive missed messages than this, the other members assume that the disk has free space again. */
const MISSED_BROADCASTS_MAX = 3;

export class FullDiskTracker {
  readonly #replica: Pick<ReplicaApi, 'status' | 'sendToHost'>;
  readonly #isFull: () => boolean;
  readonly #broadcastMs: number;
  readonly #timer: NodeJS.Timeout;
  /** When each other member last reported a full disk. */
  readonly #lastReportMs = new Map<number, number>();

  constructor(
    replica: Pick<ReplicaApi, 'status' | 'sendToHost'>,
    isFull: () => boolean,
    broadcastMs: number = BROADCAST_MS,
  ) {
    this.#replica = replica;
    this.#isFull = isFull;
    this.#broadcastMs = broadcastMs;
    this.#timer = setInterval(() => this.#broadcast(), broadcastMs);
    this.#timer.unref();
  }

  /** The members that have no disk space for their log. */
  members(): readonly number[] {
    const { id: ownId, members } = this.#replica.status();
    return members.flatMap(({ id }) =>
      (id === ownId ? this.#isFull() : this.#lastReportMs.has(id)) ? [id] : [],
    );
  }

  /** Handles a message from the daemon of another replica. */
  onHostMessage(from: number, topic: string): void {
    if (topic === TOPIC) this.#lastReportMs.set(from, performance.now());
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #broadcast(): void {
    const cutoffMs = performance.now() - MISSED_BROADCASTS_MAX * this.#broadcastMs;
    for (const [id, lastReportMs] of this.#lastReportMs)
      if (lastReportMs < cutoffMs) this.#lastReportMs.delete(id);
    if (!this.#isFull()) return;
    const { id, members } = this.#replica.status();
    for (const member of members)
      if (member.id !== id && member.connected) this.#replica.sendToHost(member.id, TOPIC, new Uint8Array(0));
  }
}
