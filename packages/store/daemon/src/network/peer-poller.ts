/**
 * Periodically polls the other replicas for their wall-clock time (clock-poller.ts in @kvd/log-core), and with it for the size
 * of their state and the positions of log readers. A log reader is an archiver: a backup process that copies the Paxos
 * log through any one replica. Data safety does not depend on this polling. The size is used to estimate how long a
 * snapshot transfer will take. The positions tell this replica how much log to retain, in case an archiver connects here
 * next.
 */
import type { Clock, LogReaders, ReaderReport, Timer } from '@kvd/host';
import { CLOCK_POLL_MS, ClockPoller, type ClockPollerPorts } from '@kvd/log-core';

interface PeerPollerPorts extends Pick<ClockPollerPorts<Facts>, 'peers' | 'sendToHost' | 'clocks'> {
  /** The size of this replica's key-value data, or 0 until it has been measured. */
  readonly stateBytes: () => number;
  readonly readers: LogReaders;
  readonly clock: Clock;
}

interface Facts {
  readonly stateBytes: number;
  readonly readers: readonly ReaderReport[];
}

const FAST_POLL_MS = 2_000;

export class PeerPoller {
  readonly clocks: ClockPoller<Facts>;
  readonly #ports: PeerPollerPorts;
  readonly #stateBytes = new Map<number, number>();
  #timer: Timer | null = null;

  constructor(ports: PeerPollerPorts) {
    this.#ports = ports;
    this.clocks = new ClockPoller({
      ...ports,
      facts: () => ({ stateBytes: ports.stateBytes(), readers: ports.readers.report() }),
      onFacts: (from, { stateBytes, readers }) => {
        ports.readers.merge(readers);
        this.#stateBytes.set(from, stateBytes);
      },
    });
  }

  start(delayMs = FAST_POLL_MS): void {
    this.#timer = this.#ports.clock.after(delayMs, () => {
      this.clocks.poll();
      const peers = this.#ports.peers();
      for (const id of this.#stateBytes.keys()) if (!peers.includes(id)) this.#stateBytes.delete(id);
      const sizes = [...this.#stateBytes.values()];
      // Poll again soon if a size is missing. A peer reports 0 at first, while it measures its size in the background.
      this.start(sizes.length === 0 || sizes.includes(0) ? FAST_POLL_MS : CLOCK_POLL_MS);
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** Returns 0 if unknown. */
  stateBytesOf(id: number): number {
    return this.#stateBytes.get(id) ?? 0;
  }
}
