/**
 * The limit on the bytes that are in transit between a replica and all its clients: request bodies and messages that have arrived in
 * part, and responses and pages that have not been read yet. Whoever is about to allocate such bytes asks first, and waits or refuses.
 *
 * Each direction has half of the budget, so that slow readers cannot block writers, nor the reverse. Three rules keep one client from
 * starving another:
 * - The first FREE_BYTES of a transfer do not count, so a small call is always served. The limits on connections bound those bytes.
 * - Beyond the limit there is a reserve for the owners that hold little (capacity-reserve.ts).
 * - Once a transfer has found no room, those that have stalled are evicted, until half of the room is free. The newest goes first, so
 *   on a slow link the oldest ones still finish.
 */
import { hasCapacityFor, UsageByOwner } from '@kvd/protocol';
import { clearInterval, setInterval } from './timers.js';

export const FREE_BYTES = 16 * 1024;
const SWEEP_MS = 50;
/** Two seconds. It counts sweeps rather than time, so that a pause of this process does not make its clients appear stalled. */
const STALLED_SWEEPS = 40;
const WAITING_SWEEPS_MAX = 10_000 / SWEEP_MS;

export class TransferBudget {
  readonly input: TransferPool;
  readonly output: TransferPool;

  constructor(bytesMax: number) {
    this.input = new TransferPool(bytesMax / 2);
    this.output = new TransferPool(bytesMax / 2);
  }
}

interface Waiter {
  readonly bytes: number;
  readonly lastSweep: number;
  readonly resolve: (hasRoom: boolean) => void;
}

/** One direction of a budget. */
export class TransferPool {
  bytes = 0;
  readonly #usage = new UsageByOwner();
  /** The transfers that count, each with the sweep of its last progress. The longest stalled comes first. */
  readonly #holders = new Map<Transfer, number>();
  readonly #waiters = new Map<Transfer, Waiter>();
  #sweeps = 0;
  /** Runs only while room is short. */
  #timer: NodeJS.Timeout | null = null;

  constructor(readonly bytesMax: number) {}

  /** `evict` must free the transfer's bytes, which count no longer. It is called from a timer. */
  open(owner: string, evict: () => void): Transfer {
    return new Transfer(this, owner, evict);
  }

  hasRoomFor(owner: string, bytes: number): boolean {
    if (hasCapacityFor(this.#usage.get(owner) + bytes, this.bytes + bytes, this.bytesMax)) return true;
    this.#timer ??= setInterval(() => this.#sweep(), SWEEP_MS).unref();
    return false;
  }

  // Called by the transfers

  count(transfer: Transfer, change: number): void {
    this.bytes += change;
    this.#usage.add(transfer.owner, change);
    if (change < 0 || !this.#holders.has(transfer)) this.noteProgress(transfer);
  }

  noteProgress(transfer: Transfer): void {
    this.#holders.delete(transfer);
    if (transfer.bytes > FREE_BYTES) this.#holders.set(transfer, this.#sweeps);
  }

  wait(transfer: Transfer, bytes: number): Promise<boolean> {
    const lastSweep = this.#sweeps + WAITING_SWEEPS_MAX;
    return new Promise((resolve) => this.#waiters.set(transfer, { bytes, lastSweep, resolve }));
  }

  #sweep(): void {
    this.#sweeps += 1;
    for (const [transfer, sweep] of [...this.#holders].reverse()) {
      if (this.bytes <= this.bytesMax / 2) break;
      if (this.#sweeps - sweep < STALLED_SWEEPS) continue;
      transfer.close();
      transfer.evict();
    }
    for (const [transfer, { bytes, lastSweep, resolve }] of this.#waiters) {
      const hasRoom = transfer.tryAdd(bytes);
      if (!hasRoom && this.#sweeps < lastSweep) continue;
      this.#waiters.delete(transfer);
      resolve(hasRoom);
    }
    if (this.#waiters.size > 0 || this.bytes > this.bytesMax / 2) return;
    clearInterval(this.#timer ?? undefined);
    this.#timer = null;
  }
}

/** The bytes that one connection, request or reader holds in one direction. */
export class Transfer {
  bytes = 0;
  #isClosed = false;

  constructor(
    private readonly pool: TransferPool,
    readonly owner: string,
    readonly evict: () => void,
  ) {}

  hasRoomFor(bytes: number): boolean {
    return this.bytes + bytes <= FREE_BYTES || this.pool.hasRoomFor(this.owner, bytes);
  }

  /** Returns false, and counts nothing, if there is no room. */
  tryAdd(bytes: number): boolean {
    if (!this.hasRoomFor(bytes)) return false;
    this.resize(this.bytes + bytes);
    return true;
  }

  /** After tryAdd() has failed, it keeps trying for ten seconds. One call at a time. */
  waitToAdd(bytes: number): Promise<boolean> {
    return this.pool.wait(this, bytes);
  }

  /** Sets what it holds, whatever the limit. Holding less counts as progress. */
  resize(bytes: number): void {
    if (this.#isClosed) return;
    const change = Math.max(bytes, FREE_BYTES) - Math.max(this.bytes, FREE_BYTES);
    this.bytes = bytes;
    if (change !== 0) this.pool.count(this, change);
  }

  /** Called when more of a body or a message has arrived. */
  noteProgress(): void {
    if (this.bytes > FREE_BYTES) this.pool.noteProgress(this);
  }

  /** Nothing is counted afterward. */
  close(): void {
    this.resize(0);
    this.#isClosed = true;
  }
}
