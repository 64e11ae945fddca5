/**
 * Turns `entries()` into pages for one remote reader. It reads one page ahead, and no further. Without room for that in the
 * replica's TransferBudget, it fails with KVD_OVERLOADED, and its client resumes later.
 */
import { noRoomError } from '@kvd/host';
import type { UncertainLogEntry, MachineReplica } from '@kvd/machine';
import { KvdError, PAGE_BYTES_MAX, PAGE_ENTRIES_MAX } from '@kvd/protocol';
import { clearTimeout, setImmediate, setTimeout, type Transfer, type TransferPool } from '@kvd/socket';

/** A reader of an idle log gets an empty page after this long. */
export const IDLE_PAGE_MS = 1_000;
/** A replica that cannot confirm a read within this time counts as being without a quorum. */
const QUORUM_MS = 1_500;

export interface Page<Item> {
  readonly items: readonly Item[];
  readonly isLast: boolean;
}

export interface CursorOptions {
  readonly from?: number | undefined;
  readonly follow: boolean;
  readonly unknownOutcomes: boolean;
}

/** What a cursor holds of the replica's limits. */
export interface CursorQuota {
  readonly pool: TransferPool;
  readonly owner: string;
  onClosed(): void;
}

export class EntryCursor<Item> {
  private items: Item[] = [];
  private bytes = 0;
  /** Set when the iteration has ended, with its error if it has failed. */
  private end: { readonly error: unknown } | 'done' | null = null;
  private onReady: (() => void) | null = null;
  private onTaken: (() => void) | null = null;
  private readonly closed = new AbortController();
  private readonly transfer: Transfer;

  /** `encode` returns an item and its size. */
  constructor(
    private readonly replica: MachineReplica,
    options: CursorOptions,
    private readonly encode: (entry: UncertainLogEntry) => readonly [item: Item, bytes: number],
    private readonly quota: CursorQuota,
  ) {
    this.transfer = quota.pool.open(quota.owner, () => {
      this.end = { error: noRoomError() };
      this.close();
    });
    void this.fill(options)
      .then(
        () => (this.end ??= 'done'),
        (error: unknown) => (this.end ??= { error }),
      )
      .then(() => this.onReady?.());
  }

  /**
   * Waits for at most `waitMs`. Rule C6: a page is empty only if a quorum has just confirmed that this replica is up to date.
   * Why: a replica that is cut off would otherwise look like an idle one. One call at a time.
   * @throws KvdError
   */
  async take(waitMs: number): Promise<Page<Item>> {
    if (this.items.length === 0 && this.end === null) {
      const { promise, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, waitMs);
      this.onReady = resolve;
      await promise;
      clearTimeout(timer);
    }
    if (this.items.length === 0 && this.end === null) await this.confirmQuorum();
    const { items, end } = this;
    if (items.length === 0 && end !== null && end !== 'done') throw end.error;
    this.items = [];
    this.bytes = 0;
    this.transfer.resize(0);
    this.onTaken?.();
    return { items, isLast: end === 'done' };
  }

  close(): void {
    if (this.closed.signal.aborted) return;
    this.closed.abort();
    this.items = [];
    this.onTaken?.();
    this.transfer.close();
    this.quota.onClosed();
  }

  private async fill({ from, follow, unknownOutcomes }: CursorOptions): Promise<void> {
    const { replica } = this;
    // The iteration must not end before a command that was acknowledged at another replica.
    if (!follow) await this.confirmQuorum();
    const options = { from, follow, signal: this.closed.signal, unknownOutcomes };
    for await (const entry of replica.entries(options)) {
      const [item, bytes] = this.encode(entry);
      // The iteration also keeps the part of the log that the entry is from.
      if (!this.transfer.tryAdd(2 * bytes)) throw noRoomError();
      this.items.push(item);
      this.bytes += bytes;
      const isFull = this.bytes >= PAGE_BYTES_MAX || this.items.length === PAGE_ENTRIES_MAX;
      // The entries that are at hand all arrive within this turn of the event loop.
      if (this.items.length === 1) setImmediate(() => this.items.length > 0 && this.onReady?.());
      if (isFull && !this.closed.signal.aborted)
        await new Promise<void>((resolve) => (this.onTaken = resolve));
    }
  }

  private async confirmQuorum(): Promise<void> {
    try {
      await this.replica.read(() => undefined, { timeoutMs: QUORUM_MS, signal: this.closed.signal });
    } catch (error) {
      throw error instanceof KvdError && error.code === 'KVD_TIMEOUT'
        ? new KvdError('KVD_UNAVAILABLE', error.message)
        : error;
    }
  }
}
