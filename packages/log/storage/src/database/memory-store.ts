/**
 * An in-memory stand-in for LevelDB (an OrderedStore) with fault injection, for tests and the deterministic simulator.
 * MemoryContent models the disk: it survives crashes, and tests can corrupt it. MemoryStore is one process's open
 * handle on that disk.
 *
 * It uses no clock and no randomness. A write that has not completed when the process crashes is lost.
 */
import type { Done } from '@kvd/log-core';
import { keyBytes, keyText, lowerBoundIn } from '../bytes/bytes.js';
import { asStoreError, StoreError } from '../errors.js';
import {
  type CompactableStore,
  type KeyCount,
  countPairs,
  failedReader,
  type KeyRange,
  type Pair,
  RANGE_PAGE_BYTES,
  type PurgeScope,
  type RangeReader,
  type StoreBatch,
  type StoreOp,
  writePages,
} from './ordered-store.js';

/** Calls `task` when a read or write completes. Writes must complete in the order in which they were issued. */
export type Schedule = (task: () => void, kind: 'read' | 'write') => void;

export const scheduleMicrotask: Schedule = (task) => queueMicrotask(task);

/** Maximum number of batches that loseTail can undo. */
const UNDO_MAX = 64;

/** Reverts one operation: `before` is the key's previous record, or undefined if it had none. */
interface Undo {
  readonly key: string;
  readonly before: Pair | undefined;
}

/**
 * Which writes fail: the next one (`once`), or all until heal() (`always`). `once-written` reports a failure although
 * the write reaches the disk, as after a failed fsync.
 */
export type FailingWrites = 'once' | 'once-written' | 'always';

interface WriteFault {
  readonly error: Error;
  readonly extent: FailingWrites;
}

/** The content of a simulated disk, and its injected faults. */
export class MemoryContent {
  /** The records, by key string (one character per byte of the key). */
  private readonly pairs = new Map<string, Pair>();
  /** The keys in order. */
  private readonly order: string[] = [];
  /** For each recent batch, oldest first, what loseTail() needs to revert it. */
  private readonly undo: Undo[][] = [];
  /** Snapshots of open readers, which still see earlier content. */
  private readonly views = new Set<SnapshotView>();
  /** True from the time a write fails with a persistent fault until the disk is healed. */
  isRejectingWrites = false;
  private writeFault: WriteFault | null = null;
  private readFault: Error | null = null;

  get size(): number {
    return this.pairs.size;
  }

  get(key: Buffer): Buffer | undefined {
    this.assertReadable();
    return this.peek(key);
  }

  /** Like get(), but it never fails. */
  peek(key: Buffer): Buffer | undefined {
    return this.pairs.get(keyText(key))?.[1];
  }

  /** @throws the error given to failReads */
  assertReadable(): void {
    if (this.readFault !== null) throw this.readFault;
  }

  /** All keys in order, so that a simulator can pick one to corrupt. */
  keys(): Buffer[] {
    return this.order.map((key) => keyBytes(key));
  }

  /** Flips one bit of a record. Returns false if there is no such record. */
  corrupt(key: Buffer, byteIndex: number): boolean {
    const pair = this.pairs.get(keyText(key));
    if (pair === undefined || pair[1].length === 0) return false;
    const value = Buffer.from(pair[1]);
    const at = byteIndex % value.length;
    value.writeUInt8(value.readUInt8(at) ^ 1, at);
    this.pairs.set(keyText(key), [pair[0], value]);
    return true;
  }

  /** Loses a record silently. */
  drop(key: Buffer): void {
    this.put(keyText(key), undefined);
  }

  /** Undoes the last synced batches, at most 64, like a disk that acknowledged an fsync without persisting the data. */
  loseTail(batches: number): void {
    for (let i = 0; i < batches; i += 1) {
      const undo = this.undo.pop();
      if (undo === undefined) return;
      for (const { key, before } of undo.reverse()) this.put(key, before);
    }
  }

  failWrites(error: Error, extent: FailingWrites): void {
    this.writeFault = { error, extent };
  }

  failReads(error: Error): void {
    this.readFault = error;
  }

  /** Ends the faults injected with failWrites() and failReads(). Corrupt or lost records are not restored. */
  heal(): void {
    this.isRejectingWrites = false;
    this.writeFault = null;
    this.readFault = null;
  }

  /** An independent copy, as if the directory had been copied. */
  clone(): MemoryContent {
    const copy = new MemoryContent();
    for (const [key, pair] of this.pairs) copy.put(key, pair);
    return copy;
  }

  /** Returns the fault that the next write suffers, or null. A one-time fault is cleared. */
  takeWriteFault(): WriteFault | null {
    const fault = this.writeFault;
    this.isRejectingWrites = fault?.extent === 'always';
    if (!this.isRejectingWrites) this.writeFault = null;
    return fault;
  }

  /** Applies a batch atomically. */
  apply(ops: readonly StoreOp[]): void {
    const undo: Undo[] = [];
    for (const { key, value } of ops) {
      const text = keyText(key);
      undo.push({ key: text, before: this.pairs.get(text) });
      this.put(text, value === null ? undefined : [Buffer.from(key), Buffer.from(value)]);
    }
    this.undo.push(undo);
    if (this.undo.length > UNDO_MAX) this.undo.shift();
  }

  /** Opens a snapshot of the current content, which does not change until it is closed. */
  openView(): SnapshotView {
    const view = new SnapshotView((key) => this.pairs.get(key));
    this.views.add(view);
    return view;
  }

  closeView(view: SnapshotView): void {
    this.views.delete(view);
  }

  /** The current key-value pairs in a range. */
  slice({ gte, lt, reverse = false }: KeyRange): Pair[] {
    this.assertReadable();
    const pairs: Pair[] = [];
    const end = lowerBoundIn(this.order, keyText(lt));
    for (let i = lowerBoundIn(this.order, keyText(gte)); i < end; i += 1) {
      const pair = this.pairs.get(this.order[i] ?? '');
      if (pair !== undefined) pairs.push(pair);
    }
    return reverse ? pairs.reverse() : pairs;
  }

  /** Sets a key, or deletes it if `pair` is undefined. */
  private put(key: string, pair: Pair | undefined): void {
    for (const view of this.views) view.beforeChange(key);
    const exists = this.pairs.has(key);
    if (pair === undefined) {
      if (exists) this.order.splice(lowerBoundIn(this.order, key), 1);
      this.pairs.delete(key);
      return;
    }
    if (!exists) this.order.splice(lowerBoundIn(this.order, key), 0, key);
    this.pairs.set(key, pair);
  }
}

/** A copy-on-write snapshot of the content. It saves the old value of each key that changes after its creation. */
class SnapshotView {
  private readonly originals = new Map<string, Pair | undefined>();

  constructor(private readonly current: (key: string) => Pair | undefined) {}

  get(key: string): Pair | undefined {
    return this.originals.has(key) ? this.originals.get(key) : this.current(key);
  }

  beforeChange(key: string): void {
    if (!this.originals.has(key)) this.originals.set(key, this.current(key));
  }
}

export class MemoryStore implements CompactableStore {
  private readonly content: MemoryContent;
  private readonly schedule: Schedule;
  private state: 'open' | 'closed' | 'crashed' = 'open';
  private readonly views = new Set<SnapshotView>();
  /** The first failed write since the store was opened. All later writes fail too, as they do in level-store.ts. */
  private failure: Error | null = null;
  /** Number of times the store was closed. A reader fails once the store was closed after its creation. */
  closeCount = 0;

  constructor(content: MemoryContent, schedule: Schedule = scheduleMicrotask) {
    this.content = content;
    this.schedule = schedule;
  }

  /** Simulates a process crash: operations in flight never complete, and no more callbacks are called. */
  crash(): void {
    this.state = 'crashed';
    for (const view of this.views) this.content.closeView(view);
  }

  get(key: Buffer): Buffer | undefined {
    this.assertOpen();
    return this.content.get(key);
  }

  range(...ranges: readonly KeyRange[]): RangeReader {
    try {
      this.assertOpen();
      // Not flatMap(), which copies a long array many times more slowly.
      const pairs = ([] as Pair[]).concat(...ranges.map((range) => this.content.slice(range)));
      const view = this.content.openView();
      this.views.add(view);
      return new MemoryRangeReader(this, pairs, view);
    } catch (error) {
      return failedReader(asStoreError(error), (task) => this.scheduleTask('read', task));
    }
  }

  batch(ops: readonly StoreOp[], done: Done<void>): void {
    this.write([...ops], done);
  }

  begin(): StoreBatch {
    const batchOps: StoreOp[] = [];
    return {
      add: (ops) => {
        for (const each of ops) batchOps.push(each);
      },
      write: (done) => this.write(batchOps, done),
      discard: () => {},
    };
  }

  batchFromPages(pages: Iterable<readonly StoreOp[]>, done: Done<void>): void {
    // false: build the whole batch at once, without yielding to the event loop between pages.
    writePages(this, pages, false, done);
  }

  private write(batchOps: readonly StoreOp[], done: Done<void>): void {
    const closedFailure = this.state === 'open' ? null : closedError();
    this.scheduleTask('write', () => {
      const failure = closedFailure ?? this.failure;
      if (failure !== null) return done(failure, undefined);
      const fault = this.content.takeWriteFault();
      // The batch reaches the disk if there is no fault, or if the fault is `once-written`.
      if (fault?.extent !== 'once' && fault?.extent !== 'always') this.content.apply(batchOps);
      this.failure = fault?.error ?? null;
      done(this.failure, undefined);
    });
  }

  /** Nothing to clean up: this store removes a record as soon as it is deleted. */
  sweep(): void {}

  purge(_scope: PurgeScope, done: Done<void>): void {
    this.scheduleTask('read', () => done(null, undefined));
  }

  /** Always reports 0 bytes, since this store has no disk space that compact() could reclaim. */
  bytes(_range: KeyRange | null, done: Done<number>): void {
    this.scheduleTask('read', () => done(null, 0));
  }

  compact(_range: KeyRange, done: Done<void>): void {
    this.scheduleTask('read', () => done(null, undefined));
  }

  defer(task: () => void): void {
    this.scheduleTask('read', task);
  }

  open(done: Done<void>): void {
    this.scheduleTask('read', () => {
      this.state = 'open';
      this.failure = null;
      done(null, undefined);
    });
  }

  close(done: Done<void>): void {
    this.scheduleTask('write', () => {
      this.state = 'closed';
      this.closeCount += 1;
      done(null, undefined);
    });
  }

  /** Runs `task` when the scheduler calls it, unless the process has crashed by then. */
  scheduleTask(kind: 'read' | 'write', task: () => void): void {
    this.schedule(() => {
      if (this.state !== 'crashed') task();
    }, kind);
  }

  /**
   * Reads a record from a reader's snapshot.
   * @throws StoreError
   */
  getFromView(view: SnapshotView, key: Buffer): Buffer | undefined {
    this.assertOpen();
    this.content.assertReadable();
    return view.get(keyText(key))?.[1];
  }

  closeView(view: SnapshotView): void {
    this.views.delete(view);
    this.content.closeView(view);
  }

  private assertOpen(): void {
    if (this.state !== 'open') throw closedError();
  }
}

function closedError(): StoreError {
  return new StoreError('closed', 'the store is closed');
}

/** Pages through `pairs`, which were collected when the reader was created. `view` serves lookups by key. */
class MemoryRangeReader implements RangeReader {
  private position = 0;
  private readonly closeCountAtOpen: number;

  constructor(
    private readonly store: MemoryStore,
    private readonly pairs: readonly Pair[],
    private readonly view: SnapshotView,
  ) {
    this.closeCountAtOpen = store.closeCount;
  }

  next(pairsMax: number, done: Done<readonly Pair[]>): void {
    this.store.scheduleTask('read', () => {
      if (this.store.closeCount !== this.closeCountAtOpen) return done(closedError(), []);
      const page: Pair[] = [];
      let bytes = 0;
      while (page.length < pairsMax && bytes <= RANGE_PAGE_BYTES) {
        const pair = this.pairs[this.position];
        if (pair === undefined) break;
        this.position += 1;
        bytes += pair[0].length + pair[1].length;
        page.push(pair);
      }
      done(null, page);
    });
  }

  count(keysMax: number, done: Done<KeyCount>): void {
    countPairs(this, keysMax, done);
  }

  getMany(keys: readonly Buffer[], done: Done<readonly (Buffer | undefined)[]>): void {
    this.store.scheduleTask('read', () => {
      let found: readonly (Buffer | undefined)[] = [];
      let failure: Error | null = null;
      try {
        found = keys.map((key) => this.store.getFromView(this.view, key));
      } catch (error) {
        failure = asStoreError(error);
      }
      done(failure, found);
    });
  }

  close(): void {
    this.store.closeView(this.view);
  }
}
