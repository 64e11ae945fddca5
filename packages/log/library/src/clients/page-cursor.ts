/**
 * Turns a sequence, such as `entries()`, into pages for one remote reader. It reads one page ahead, and no further. Without room for that in the
 * replica's TransferBudget, it fails with KVD_OVERLOADED, and its client resumes later.
 */
import { noRoomError } from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';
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

export interface CursorSource<Item, Value> {
  /** The member of the option `clients` that says who may read it. */
  readonly guard: 'entries' | 'events' | 'snapshot';
  /** False if it waits for more. */
  readonly hasEnd: boolean;
  /** A source calls `hold` with the bytes that it keeps for later values. That throws if there is no room. */
  open(replica: MachineReplica, signal: AbortSignal, hold: (bytes: number) => void): AsyncIterable<Value>;
  encode(value: Value): readonly [item: Item, bytes: number];
}

/** What a cursor holds of the replica's limits. */
export interface CursorQuota {
  readonly pool: TransferPool;
  readonly owner: string;
  onClosed(): void;
}

export class PageCursor<Item> {
  private items: Item[] = [];
  private bytes = 0;
  private heldBytes = 0;
  /** Set when the iteration has ended, with its error if it has failed. */
  private end: { readonly error: unknown } | 'done' | null = null;
  private onReady: (() => void) | null = null;
  private onTaken: (() => void) | null = null;
  private readonly closed = new AbortController();
  private readonly transfer: Transfer;

  constructor(
    private readonly replica: MachineReplica,
    source: CursorSource<Item, unknown>,
    private readonly quota: CursorQuota,
  ) {
    this.transfer = quota.pool.open(quota.owner, () => {
      this.end = { error: noRoomError() };
      this.close();
    });
    void this.fill(source)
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
    this.transfer.resize(this.heldBytes);
    this.onTaken?.();
    return { items, isLast: end === 'done' };
  }

  close(): void {
    if (this.closed.signal.aborted) return;
    this.closed.abort(new KvdError('KVD_CLOSED', 'the reader was closed'));
    this.items = [];
    this.onTaken?.();
    this.transfer.close();
    this.quota.onClosed();
  }

  private async fill(source: CursorSource<Item, unknown>): Promise<void> {
    // The iteration must not end before a command that was acknowledged at another replica.
    if (source.hasEnd) await this.confirmQuorum();
    for await (const value of source.open(this.replica, this.closed.signal, (bytes) => this.hold(bytes))) {
      this.closed.signal.throwIfAborted();
      const [item, bytes] = source.encode(value);
      // The iteration also keeps the part of the file that the value is from.
      if (!this.transfer.tryAdd(2 * bytes)) await this.awaitRoom(source, 2 * bytes);
      this.items.push(item);
      this.bytes += bytes;
      const isFull = this.bytes >= PAGE_BYTES_MAX || this.items.length === PAGE_ENTRIES_MAX;
      // The values that are at hand all arrive within this turn of the event loop.
      if (this.items.length === 1) setImmediate(() => this.items.length > 0 && this.onReady?.());
      if (isFull && !this.closed.signal.aborted)
        await new Promise<void>((resolve) => (this.onTaken = resolve));
    }
  }

  /** A reader that can resume lets go of what it has read. A copy of the state would have to begin again, so it waits. */
  private async awaitRoom({ guard }: CursorSource<Item, unknown>, bytes: number): Promise<void> {
    if (guard !== 'snapshot' || !(await this.transfer.waitToAdd(bytes))) throw noRoomError();
  }

  /** The items count for up to a page. More than a quarter of the budget counts as a quarter, so that it can still be sent. */
  private hold(bytes: number): void {
    const { transfer, quota } = this;
    const counted = bytes <= PAGE_BYTES_MAX ? 0 : Math.min(bytes, quota.pool.bytesMax / 4);
    const added = counted - this.heldBytes;
    if (added > 0 && !transfer.tryAdd(added)) throw noRoomError();
    if (added < 0) transfer.resize(transfer.bytes + added);
    this.heldBytes = counted;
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
