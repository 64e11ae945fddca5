/**
 * Injected network partitions: the replica is isolated from all its peers, or its links to some of them are cut. Clients
 * are not affected. A cut link heals automatically, because the client that cut it may be gone by then.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { ConnectionGate } from '@kvd/transport';
import type { Clock, Timer } from '@kvd/host';

export class LinkFaults implements ConnectionGate {
  readonly #clock: Clock;
  readonly #onChange: () => void;
  /** The timer that heals each link. */
  readonly #timers = new Map<ReplicaId, Timer>();
  #isIsolated = false;

  /** @param onChange makes the peer mesh enforce this gate */
  constructor(clock: Clock, onChange: () => void) {
    this.#clock = clock;
    this.#onChange = onChange;
  }

  whyForbidden(id: ReplicaId | null): string | null {
    const isCut = this.#isIsolated || (id !== null && this.#timers.has(id));
    return isCut ? 'partitioned by fault injection' : null;
  }

  get isIsolated(): boolean {
    return this.#isIsolated;
  }

  /** An isolation has no time limit, and heal() does not end it. */
  set isIsolated(isIsolated: boolean) {
    if (isIsolated === this.#isIsolated) return;
    this.#isIsolated = isIsolated;
    this.#onChange();
  }

  /** Cuts the links to these replicas for `ms` from now, even if they are already cut. */
  cut(ids: readonly ReplicaId[], ms: number): void {
    for (const id of ids) {
      this.#timers.get(id)?.cancel();
      const heal = (): void => {
        this.#timers.delete(id);
        this.#onChange();
      };
      this.#timers.set(id, this.#clock.after(ms, heal));
    }
    this.#onChange();
  }

  heal(): void {
    for (const timer of this.#timers.values()) timer.cancel();
    this.#timers.clear();
    this.#onChange();
  }

  get ids(): readonly ReplicaId[] {
    return [...this.#timers.keys()].sort((a, b) => a - b);
  }
}
