/**
 * Applies log slots to a state machine outside a running replica: during a recovery, and when a log archive is
 * replayed.
 *
 * Applied changes stay in memory ("dirty") until a flush. A flush first freezes the changes, and then writes the frozen
 * set to disk while new changes accumulate separately.
 */
import type { Slot, Value } from '@kvd/paxos';
import type { Revision } from '@kvd/store-protocol';
import { asPromise } from '@kvd/storage';
import type { KvState } from '../kv-state.js';

/** During a flush, the number of log entries that are applied before yielding to the event loop. */
const ENTRIES_PER_TURN = 16;

/**
 * Prefetches what the slot needs from disk, and applies it.
 * @param lastRevision the commands after the one that creates this revision are skipped
 */
export async function applyOffline(
  state: KvState,
  { slot, value }: { readonly slot: Slot; readonly value: Value },
  lastRevision?: Revision,
): Promise<void> {
  let isReady = false;
  const loaded = new Promise<void>((resolve, reject) => {
    isReady = state.prepare(value, (error) => (error === null ? resolve() : reject(error)));
  });
  // Most slots need no prefetch, and yielding to the event loop for each would be slow.
  if (!isReady) await loaded;
  state.apply(slot, value, lastRevision);
}

/** Flushes applied slots in the background while more are being applied. */
export class BackgroundFlush {
  #isBusy = false;
  #writing: Promise<void> = Promise.resolve();
  #entries = 0;

  constructor(private readonly state: KvState) {}

  /**
   * Call this after each entry. Starts a flush when the number of dirty keys reaches `keys`, or their size reaches
   * `bytes`.
   */
  async onApplied(keys: number, bytes: number): Promise<void> {
    const { state } = this;
    // While a flush is running, allow twice as many dirty keys before blocking on it.
    const thresholdFactor = this.#isBusy ? 2 : 1;
    if (state.dirtyRecords >= thresholdFactor * keys || state.dirtyBytes >= bytes) {
      await this.#writing;
      state.captureSnapshot();
      this.#isBusy = true;
      this.#writing = asPromise<void>((done) => state.persistSnapshot(done)).finally(() => {
        this.#isBusy = false;
      });
      // The error is thrown where the promise is awaited.
      this.#writing.catch(() => undefined);
    } else if (this.#isBusy && (this.#entries += 1) % ENTRIES_PER_TURN === 0) {
      // A flush prepares its writes over several event loop turns, so it progresses only if we yield.
      await new Promise((resolve) => setImmediate(resolve));
    }
  }

  /** Waits for the flush in progress, and then flushes the remaining changes. */
  async finish(): Promise<void> {
    await this.#writing;
    await flushOffline(this.state);
  }
}

export async function flushOffline(state: KvState): Promise<void> {
  state.captureSnapshot();
  await asPromise<void>((done) => state.persistSnapshot(done));
}
