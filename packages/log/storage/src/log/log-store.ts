/**
 * The acceptor's durable log: every promise and vote is written here before it is sent (safety rule S1 in PROTOCOL.md;
 * ARCHITECTURE, "The log"). Each write is atomic and synced, and only one is in flight at a time.
 *
 * The log consists of a database (log-database.ts) and a write-ahead log (write-ahead-log.ts). kvd runs both on disk,
 * the simulator in memory.
 *
 * The log must never acknowledge a write before the sync, never write after an error until it has been reloaded from
 * disk, and never repair a vote by itself. Only a peer's copy replaces a damaged slot, and only one that is chosen.
 */
import {
  clusterVersionOf,
  type SlotEntry,
  type WriteNumber,
  type Persist,
  type RecoveredLog,
  type Slot,
} from '@kvd/paxos';
import type { Done, LogMaintenance, LogStore, ReadSource, ScannedPage } from '@kvd/log-core';
import { type Coroutine, run } from '../coroutines.js';
import type { CompactableStore } from '../database/ordered-store.js';
import { Reclaimer } from '../database/reclaimer.js';
import { asStoreError, damaged, StoreError } from '../errors.js';
import { slotOfLast } from '../wal/log-size.js';
import { WalReplay } from '../wal/replay.js';
import type { WalFiles } from '../wal/wal-files.js';
import { WriteAheadLog } from '../wal/write-ahead-log.js';
import type { AckFile } from './ack-file.js';
import type { EntryQuery } from './collect-entries.js';
import { LogDatabase } from '../wal/log-database.js';
import { type LoadedLog, loadLog, lostTailError } from '../wal/log-loader.js';
import { entriesFrom, entryKey } from '../records/log-records.js';
import { scanLog } from './scan.js';

export interface LogStoreDependencies {
  readonly store: CompactableStore;
  /** Holds the number of the last acknowledged write, outside the database. */
  readonly ackFile: AckFile;
  readonly walFiles: WalFiles;
  /** Verifies the closed database as at startup. Called by a reload after a failed write. */
  readonly verify: (done: Done<void>) => void;
  /**
   * Called before each write, with the highest cluster version among the write's configurations (0 if it has none).
   * Records that version in the data directory's identity file, which an older release checks before it opens the log.
   */
  readonly recordClusterVersion?: (clusterVersion: number) => void;
  /**
   * Deleted entries may take this much disk space, plus half of the log's size after the last compaction. Default: 64
   * MiB.
   */
  readonly deadBytesMax?: number;
}

/** The chosen slots and configurations that are durably recorded. */
export type DurableProgress = Pick<RecoveredLog, 'chosenThrough' | 'configurations'>;

const DEAD_BYTES_MAX = 64 * 1024 * 1024;
/** Growth of the log, relative to its size after the last compaction, that makes another one worthwhile. */
const GROWTH_FACTOR = 1.5;
/** LevelDB is also compacted after this many deletions. Otherwise each start would replay them from its own log file. */
const DELETIONS_PER_COMPACTION = 32_768;

export class OrderedLogStore implements LogStore, LogMaintenance {
  readonly maintenance: LogMaintenance = this;
  /** What was loaded from disk at startup or by the last reload. Writes do not update it. */
  recovered: RecoveredLog;
  /** State after the last successful write. */
  durable: DurableProgress;
  readonly dependencies: LogStoreDependencies;
  wal: WriteAheadLog;
  private failure: Error | null = null;
  private writing = false;
  /** Slots up to here may be gone, because a write in flight may truncate them. */
  private truncationFloor: Slot;
  /** Tasks (reload, close) that wait for the write in flight. */
  private afterWrite: (() => void)[] = [];
  /** Number of reads in flight. */
  private reads = 0;
  /** The reload that waits for those reads to finish. */
  private afterReads: (() => void) | null = null;
  private reloading = false;
  /** Reads that wait for the reload to finish. */
  private afterReload: (() => void)[] = [];
  private readonly reclaimer: Reclaimer;
  /** Size of the log after its last compaction; 0 before the first one of this process. */
  private compactedBytes = 0;
  private deletions = 0;
  private isRecycling = true;

  constructor(dependencies: LogStoreDependencies, loaded: LoadedLog) {
    this.dependencies = dependencies;
    this.wal = this.createWal(loaded);
    this.recovered = loaded.recovered;
    this.durable = loaded.recovered;
    this.truncationFloor = loaded.head.truncatedThrough;
    this.reclaimer = new Reclaimer(dependencies.store);
  }

  /**
   * Writes a batch and then calls `done` with the number of the write, or with an error and 0.
   *
   * Rule: `done` is called only after the sync. (S1)
   * Why safe: the ack file is written between the sync and `done`. So if the log later loses its tail, that is
   *   detected, because the ack file refers to a write that is missing.
   */
  write(batch: Persist, done: Done<WriteNumber>): void {
    if (this.writing) throw new Error('S1: another log write is still in flight');
    const { store, ackFile } = this.dependencies;
    if (this.failure !== null) {
      const { failure } = this;
      store.defer(() => done(failure, 0));
      return;
    }
    this.writing = true;
    const fail = (error: unknown): void => {
      this.failure = asStoreError(error);
      this.onWriteEnd();
      done(this.failure, 0);
    };
    try {
      this.dependencies.recordClusterVersion?.(clusterVersionIn(batch));
      const writeNumber = this.wal.lastWrite + 1;
      const onSynced = (error: Error | null): void => {
        if (error !== null) return fail(error);
        try {
          ackFile.write(writeNumber);
        } catch (thrown) {
          return fail(thrown);
        }
        this.durable = {
          chosenThrough: Math.max(batch.chosenThrough ?? 0, this.durable.chosenThrough),
          configurations: batch.configurations ?? this.durable.configurations,
        };
        this.onWriteEnd();
        done(null, writeNumber);
      };
      this.truncationFloor = Math.max(this.truncationFloor, batch.truncatedThrough ?? 0);
      this.wal.write(batch, onSynced);
    } catch (error) {
      store.defer(() => fail(error));
    }
  }

  /** See LogStore. Returns none if `fromSlot` is deleted, or in a gap. */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<SlotEntry[]>): void {
    this.scan(fromSlot, throughSlot, bytesMax, (error, page) => {
      if (error !== null) return done(error, []);
      const [first] = page.damaged;
      if (first?.slot === fromSlot) done(damaged(first.reason), []);
      else done(null, page.entries.slice(0, first && first.slot - fromSlot));
    });
  }

  /** See LogMaintenance. A scan that arrives during a reload waits for the reload to finish. */
  scan(
    fromSlot: Slot,
    throughSlot: Slot,
    bytesMax: number,
    done: Done<ScannedPage>,
    source?: ReadSource,
  ): void {
    if (this.reloading) {
      this.afterReload.push(() => this.scan(fromSlot, throughSlot, bytesMax, done, source));
      return;
    }
    const query = { fromSlot, throughSlot, bytesMax };
    const end: Done<ScannedPage> = (error, page) => {
      this.reads -= 1;
      const last = error === null ? page.damaged.at(-1) : undefined;
      if (last !== undefined) this.wal.onDamage(last.slot);
      done(error, page);
      if (this.reads === 0) this.onReadsEnd();
    };
    this.reads += 1;
    run(this.dependencies.store, this.scanNow(query, source), (error, page) => {
      // A checkpoint, a sealing or a purge may have moved the entries meanwhile. (L1)
      if (error === null && page.damaged.length > 0) this.wal.queue.run(this.scanNow(query, source), end);
      else end(error, page);
    });
  }

  private *scanNow(query: EntryQuery, source: ReadSource | undefined): Coroutine<ScannedPage> {
    const { store, walFiles: files } = this.dependencies;
    const { fromSlot, throughSlot } = query;
    if (fromSlot <= this.truncationFloor || throughSlot < fromSlot)
      return { throughSlot: fromSlot - 1, entries: [], damaged: [] };
    const { sealed, series, head } = this.wal.database;
    const { chosenThrough } = this.durable;
    return yield* scanLog(
      { store, files, sealed, series, gaps: head.gaps, recent: this.wal.recentEntries(), chosenThrough },
      query,
      source,
    );
  }

  repair(copies: readonly SlotEntry[], done: Done<void>): void {
    const failure = this.whyUnusable;
    if (failure === null)
      this.wal.repair(
        copies.filter(({ slot }) => slot <= this.durable.chosenThrough),
        done,
      );
    else this.defer(() => done(failure, undefined));
  }

  markHistory(throughSlot: Slot): void {
    if (this.whyUnusable !== null) return;
    this.wal.markHistory(Math.min(throughSlot, this.durable.chosenThrough));
  }

  private get whyUnusable(): Error | null {
    return this.failure ?? (this.reloading ? new StoreError('closed', 'the log is being reloaded') : null);
  }

  /** Reads the log from disk again, as a new process would. This is the only way to resume after a failed write. */
  reload(done: Done<RecoveredLog>): void {
    this.whenNotWriting(() => {
      // Counts as a write, so that close() or another reload waits for it.
      this.writing = true;
      this.reloading = true;
      this.whenNotReading(() => {
        this.reopen((error, loaded) => {
          if (loaded !== null) this.resetTo(loaded);
          else this.failure = error;
          this.reloading = false;
          this.onWriteEnd();
          done(error, this.recovered);
          for (const read of this.afterReload.splice(0)) read();
        });
      });
    });
  }

  /** Removes the bytes of truncated and overwritten entries from all files. */
  purge(done: Done<void>): void {
    const { store } = this.dependencies;
    const failure = this.whyUnusable;
    if (failure !== null) return store.defer(() => done(failure, undefined));
    this.wal.purge((error) =>
      error === null ? store.purge({ ranges: [entriesFrom(0)] }, done) : done(error, undefined),
    );
  }

  /** The slot with which the newest `bytes` of the log's files begin, to the nearest segment. */
  slotOfLast(bytes: number): Slot {
    return slotOfLast(this.wal.database, this.dependencies.walFiles, bytes);
  }

  /** While this is off, the WAL keeps no spare segments. */
  setRecycling(isEnabled: boolean): void {
    this.isRecycling = isEnabled;
    this.wal.setRecycling(isEnabled);
  }

  defer(task: () => void): void {
    this.dependencies.store.defer(task);
  }

  close(done: Done<void>): void {
    this.reclaimer.stop();
    this.whenNotWriting(() => {
      if (this.failure === null) this.wal.recordClose();
      this.failure ??= new StoreError('closed', 'the log is closed');
      this.closeStore((error) => {
        this.dependencies.ackFile.close();
        done(error, undefined);
      });
    });
  }

  private closeStore(done: Done<void>): void {
    const { store, walFiles } = this.dependencies;
    this.wal.stop(() => {
      this.reclaimer.stop();
      walFiles.close();
      store.close(done);
    });
  }

  private createWal(loaded: LoadedLog): WriteAheadLog {
    const { store, walFiles } = this.dependencies;
    return new WriteAheadLog(
      new LogDatabase(store, loaded, (through, count) => this.reclaimSpace(through, count)),
      walFiles,
    );
  }

  private resetTo(loaded: LoadedLog): void {
    this.wal = this.createWal(loaded);
    this.wal.setRecycling(this.isRecycling);
    this.recovered = loaded.recovered;
    this.durable = loaded.recovered;
    this.truncationFloor = loaded.head.truncatedThrough;
    this.failure = null;
  }

  /** Closes the database, verifies it if a write had failed, opens it again, replays the WAL and loads the log. */
  private reopen(done: Done<LoadedLog | null>): void {
    const { store, ackFile, walFiles, verify } = this.dependencies;
    const unlessFailed =
      (next: () => void): Done<void> =>
      (error) =>
        error === null ? next() : done(error, null);
    const load = (): void =>
      loadLog(store, walFiles, (failure, loaded) => {
        if (loaded === null) return done(failure, null);
        try {
          const lost = lostTailError(loaded, ackFile.read());
          if (lost !== null) throw lost;
        } catch (thrown) {
          return done(asStoreError(thrown), null);
        }
        done(null, loaded);
      });
    const open = (): void =>
      store.open(unlessFailed(() => new WalReplay(store, walFiles).run(unlessFailed(load))));
    this.closeStore(
      unlessFailed(() =>
        (this.failure ?? this.wal.queue.failure) === null ? open() : verify(unlessFailed(open)),
      ),
    );
  }

  /** LevelDB would not reclaim the space by itself: new slots have higher keys, so the old ones are never compacted. */
  private reclaimSpace(deletedThrough: Slot, count: number): void {
    const range = { gte: entryKey(0), lt: entryKey(deletedThrough + 1) };
    this.deletions += count;
    const { slotCount } = this.wal.database;
    // That is cheap if the records are pointers, and few of them are left.
    if (this.deletions >= DELETIONS_PER_COMPACTION && slotCount <= DELETIONS_PER_COMPACTION) {
      this.deletions = 0;
      return this.dependencies.store.compact(range, () => undefined);
    }
    const deadBytesMax = this.dependencies.deadBytesMax ?? DEAD_BYTES_MAX;
    this.reclaimer.reclaim(
      range,
      (bytes) => bytes >= deadBytesMax + this.compactedBytes * GROWTH_FACTOR,
      (bytesLeft) => {
        this.compactedBytes = bytesLeft ?? this.compactedBytes;
      },
    );
  }

  private whenNotWriting(task: () => void): void {
    if (this.writing) this.afterWrite.push(task);
    else this.dependencies.store.defer(task);
  }

  /** Runs `task` when no read is in flight. */
  private whenNotReading(task: () => void): void {
    if (this.reads === 0) task();
    else this.afterReads = task;
  }

  private onReadsEnd(): void {
    const task = this.afterReads;
    this.afterReads = null;
    task?.();
  }

  private onWriteEnd(): void {
    this.writing = false;
    const next = this.afterWrite.shift();
    if (next !== undefined) this.dependencies.store.defer(next);
  }
}

/** The highest cluster version among the configurations in a batch. */
function clusterVersionIn({ entries, configurations = [] }: Persist): number {
  let clusterVersion = 0;
  for (const { configuration } of configurations)
    clusterVersion = Math.max(clusterVersion, clusterVersionOf(configuration));
  for (const { value } of entries)
    if (value.type === 'configuration')
      clusterVersion = Math.max(clusterVersion, clusterVersionOf(value.configuration));
  return clusterVersion;
}
