/**
 * The acceptor's durable log: every promise and vote is written here before it is sent (safety rule S1 in PROTOCOL.md;
 * ARCHITECTURE, "The log"). Each write is atomic and synced, and only one is in flight at a time.
 *
 * The log consists of a database (log-database.ts) and a write-ahead log (write-ahead-log.ts). Until all members can read
 * the latter, each write goes to the database. kvd runs both on disk, the simulator in memory.
 *
 * The log must never acknowledge a write before the sync, never write after an error until it has been reloaded from
 * disk, and never repair what it reads.
 */
import {
  clusterVersionOf,
  type LogEntry,
  type MarkerNumber,
  type Persist,
  type RecoveredLog,
  type Slot,
} from '@kvd/paxos';
import type { Done, LogStore } from '@kvd/log-core';
import { supports } from '@kvd/protocol/base';
import { run } from '../coroutines.js';
import type { CompactableStore } from '../database/ordered-store.js';
import { Reclaimer } from '../database/reclaimer.js';
import { asStoreError, damaged, StoreError } from '../errors.js';
import { readEntries } from '../wal/entry-runs.js';
import { WalReplay } from '../wal/replay.js';
import type { WalFiles } from '../wal/wal-files.js';
import { WriteAheadLog } from '../wal/write-ahead-log.js';
import type { AckFile } from './ack-file.js';
import { collectEntries } from './collect-entries.js';
import { LogDatabase } from './log-database.js';
import { type LoadedLog, loadLog, lostTailError } from './log-loader.js';
import { entriesFrom, entryKey, isPointer } from './log-records.js';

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
   * Returns the cluster version that is in the file afterwards.
   */
  readonly recordClusterVersion?: (clusterVersion: number) => number;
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

export class OrderedLogStore implements LogStore {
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
  write(batch: Persist, done: Done<MarkerNumber>): void {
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
      const clusterVersion = this.dependencies.recordClusterVersion?.(clusterVersionIn(batch)) ?? 0;
      const { wal } = this;
      const usesWal = wal.database.head.wal !== null || supports(clusterVersion, 'wal-segments');
      const marker = wal.lastWrite + 1;
      const onSynced = (error: Error | null): void => {
        if (error !== null) return fail(error);
        try {
          ackFile.write(marker);
        } catch (thrown) {
          return fail(thrown);
        }
        this.durable = {
          chosenThrough: Math.max(batch.chosenThrough ?? 0, this.durable.chosenThrough),
          configurations: batch.configurations ?? this.durable.configurations,
        };
        this.onWriteEnd();
        done(null, marker);
      };
      this.truncationFloor = Math.max(this.truncationFloor, batch.truncatedThrough ?? 0);
      if (usesWal) wal.write(batch, onSynced);
      else wal.bypass(batch, onSynced);
    } catch (error) {
      store.defer(() => fail(error));
    }
  }

  /**
   * Reads consecutive entries from `fromSlot` on: at most `bytesMax` bytes, unless the first entry alone is larger.
   * Returns none if `fromSlot` is truncated. A read that arrives during a reload waits for the reload to finish.
   */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<LogEntry[]>): void {
    if (this.reloading) {
      this.afterReload.push(() => this.read(fromSlot, throughSlot, bytesMax, done));
      return;
    }
    this.reads += 1;
    this.readNow(fromSlot, throughSlot, bytesMax, (error, entries) => {
      this.reads -= 1;
      done(error, entries);
      if (this.reads === 0) this.onReadsEnd();
    });
  }

  private readNow(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<LogEntry[]>): void {
    const { store, walFiles } = this.dependencies;
    if (fromSlot <= this.truncationFloor || throughSlot < fromSlot) {
      store.defer(() => done(null, []));
      return;
    }
    const mustHaveThrough = Math.min(throughSlot, this.durable.chosenThrough);
    const { checkpoints } = this.wal;
    const query = { fromSlot, throughSlot, bytesMax };
    collectEntries(store, this.wal.recentEntries(), query, (error, { entries, isFull }) => {
      if (error !== null) return done(error, []);
      const next = fromSlot + entries.length;
      // LevelDB may end an iteration early at a damaged table, without an error.
      if (!isFull && next <= mustHaveThrough && next > this.truncationFloor)
        return done(damaged(`slot ${next} is chosen, but missing from the log`), []);
      if (!entries.some(isPointer)) return done(null, entries as LogEntry[]);
      run(store, readEntries(walFiles, entries), (failure, found) => {
        if (failure === null) done(null, found);
        // A truncation or a purge may have removed the bytes in the meantime.
        else if (this.wal.checkpoints !== checkpoints) this.readNow(fromSlot, throughSlot, bytesMax, done);
        else done(failure, []);
      });
    });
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
    const failure =
      this.failure ?? (this.reloading ? new StoreError('closed', 'the log is being reloaded') : null);
    if (failure !== null) return store.defer(() => done(failure, undefined));
    this.wal.purge((error) =>
      error === null ? store.purge({ ranges: [entriesFrom(0)] }, done) : done(error, undefined),
    );
  }

  defer(task: () => void): void {
    this.dependencies.store.defer(task);
  }

  close(done: Done<void>): void {
    this.reclaimer.stop();
    this.whenNotWriting(() => {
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
      new LogDatabase(store, loaded, (through) => this.reclaimSpace(through)),
      walFiles,
    );
  }

  private resetTo(loaded: LoadedLog): void {
    this.wal = this.createWal(loaded);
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
      unlessFailed(() => ((this.failure ?? this.wal.failure) === null ? open() : verify(unlessFailed(open)))),
    );
  }

  /** LevelDB would not reclaim the space by itself: new slots have higher keys, so the old ones are never compacted. */
  private reclaimSpace(truncatedThrough: Slot): void {
    const deadBytesMax = this.dependencies.deadBytesMax ?? DEAD_BYTES_MAX;
    this.reclaimer.reclaim(
      { gte: entryKey(0), lt: entryKey(truncatedThrough + 1) },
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
