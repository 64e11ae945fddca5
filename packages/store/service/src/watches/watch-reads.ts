/**
 * Reads past events from the history on disk, one page at a time, for watchers that are behind. WatchHub queues a
 * watcher with `add()`, and starts the queued reads with `pump()`. Only a few reads run at once, in the order
 * requested, so that they do not delay each other or other work. Watchers with the same key range and the same position
 * in the history share a read.
 */
import { type HistoryPage, KvdError } from '@kvd/store-protocol';
import type { KvStateMachine } from '../ports.js';
import type { Watcher } from './watcher.js';

const CONCURRENT_READS_MAX = 4;

export interface WatchReadsHandler {
  /**
   * Called when the watcher's read is about to start. Returns false to skip it, because the client's buffer is full.
   */
  mayRead(watcher: Watcher): boolean;
  onPage(watchers: Iterable<Watcher>, page: HistoryPage): void;
  onReadFailed(watchers: Iterable<Watcher>, error: Error): void;
}

export class WatchReads {
  /** The waiting watchers by range and position, in FIFO order. */
  private readonly queue = new Map<string, Set<Watcher>>();
  private inFlight = 0;
  /** Incremented by `abandon()`. The result of a read that started in an earlier epoch is ignored. */
  private epoch = 0;
  /** Prevents a callback from reentering `pump()`. */
  private isPumping = false;

  constructor(
    private readonly state: Pick<KvStateMachine, 'history'>,
    private readonly handler: WatchReadsHandler,
  ) {}

  add(watcher: Watcher): void {
    watcher.mode = 'waiting';
    const readKey = readKeyOf(watcher);
    const watchers = this.queue.get(readKey);
    if (watchers === undefined) this.queue.set(readKey, new Set([watcher]));
    else watchers.add(watcher);
  }

  /** Removes a waiting watcher. Its position must be the one with which it was added. */
  remove(watcher: Watcher): void {
    const readKey = readKeyOf(watcher);
    const watchers = this.queue.get(readKey);
    watchers?.delete(watcher);
    if (watchers?.size === 0) this.queue.delete(readKey);
  }

  /** Abandons the reads in flight, because the replica's state was reloaded or replaced by a snapshot. */
  abandon(): void {
    this.epoch += 1;
    this.inFlight = 0;
  }

  /** Starts as many reads as the concurrency limit allows. */
  pump(): void {
    if (this.isPumping) return;
    this.isPumping = true;
    for (const [readKey, watchers] of this.queue) {
      if (this.inFlight >= CONCURRENT_READS_MAX) break;
      this.queue.delete(readKey);
      const readers = [...watchers].filter((watcher) => this.handler.mayRead(watcher));
      if (readers.length > 0) this.read(readers);
    }
    this.isPumping = false;
  }

  private read(readers: readonly Watcher[]): void {
    const [first] = readers;
    if (first === undefined) return;
    for (const watcher of readers) watcher.mode = 'reading';
    const { epoch } = this;
    this.inFlight += 1;
    const { group, position: start, wantsPrevious: previous } = first;
    // `previous` includes each key's old value (etcd: prev_kv).
    const query = { from: group.from, to: group.to, start, limit: 0, previous };
    this.state.history(query, (error, page) => {
      if (epoch !== this.epoch) return;
      this.inFlight -= 1;
      const stillReading = readers.filter(({ mode }) => mode === 'reading');
      if (error) this.handler.onReadFailed(stillReading, error);
      else this.handler.onPage(stillReading, page);
      this.pump();
    });
  }
}

export function hasCode(error: Error, code: KvdError['code']): boolean {
  return error instanceof KvdError && error.code === code;
}

function readKeyOf({ group, position, wantsPrevious }: Watcher): string {
  return `${position.revision} ${position.index} ${wantsPrevious} ${group.rangeKey}`;
}
