/**
 * Injected network partitions: links to individual replicas that were cut on purpose. Each link heals automatically,
 * because the client that cut it may be gone by then.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { PeerMesh } from '@kvd/transport';
import type { Clock, Timer } from '@kvd/host';

export class LinkFaults {
  readonly #mesh: Pick<PeerMesh, 'blockedPeers'>;
  readonly #clock: Clock;
  /** The timer that heals each link. */
  readonly #timers = new Map<ReplicaId, Timer>();

  constructor(mesh: Pick<PeerMesh, 'blockedPeers'>, clock: Clock) {
    this.#mesh = mesh;
    this.#clock = clock;
  }

  /** Cuts the links to these replicas for `ms` from now, even if they are already cut. */
  cut(ids: readonly ReplicaId[], ms: number): void {
    for (const id of ids) {
      this.#timers.get(id)?.cancel();
      const heal = (): void => {
        this.#timers.delete(id);
        this.#apply();
      };
      this.#timers.set(id, this.#clock.after(ms, heal));
    }
    this.#apply();
  }

  heal(): void {
    for (const timer of this.#timers.values()) timer.cancel();
    this.#timers.clear();
    this.#apply();
  }

  get ids(): readonly ReplicaId[] {
    return [...this.#timers.keys()].sort((a, b) => a - b);
  }

  #apply(): void {
    this.#mesh.blockedPeers = new Set(this.#timers.keys());
  }
}
