/**
 * The acceptor's durable log: every promise and vote is written here before it is sent (safety rule S1 in PROTOCOL.md;
 * ARCHITECTURE, "The log"). kvd runs it on LevelDB, the simulator in memory. Each write is atomic and synced, and only
 * one is in flight at a time. A small write goes to a write-ahead log (WAL) file first, and reaches the database later
 * (write-ahead-log.ts).
 *
 * Besides one entry per slot, the log stores (log-records.ts):
 * - the head: one record with the promised ballot and how far the log is chosen and truncated;
 * - the replica's identity, and the cluster's configurations (sets of members);
 * - markers: each write stores a numbered commit record that lists what it wrote, so that lost records are detected.
 *
 * A record's "owner" is the marker of the write that last stored it: if write 7 stores slot 3 and write 9 stores it
 * again, marker 9 owns slot 3. `series` indexes the markers. Only the oldest marker can be deleted, and only when it
 * owns nothing, so old records are sometimes rewritten just to free it.
 *
 * The log must never acknowledge a write before the sync, never write after an error until it has been reloaded from
 * disk, and never repair what it reads.
 */
import {
  type ConfigurationAt,
  type LogEntry,
  clusterVersionOf,
  type MarkerNumber,
  type Persist,
  type RecoveredLog,
  type Slot,
} from '@kvd/paxos';
import type { Done, LogStore } from '@kvd/log-core';
import { keyText } from '../bytes/bytes.js';
import { storedCrc } from '../bytes/record-envelope.js';
import type { CompactableStore, Pair, StoreOp } from '../database/ordered-store.js';
import { Reclaimer } from '../database/reclaimer.js';
import { asStoreError, damaged, StoreError } from '../errors.js';
import type { WalFile } from './wal-file.js';
import { checkedEntry, type LoadedLog, loadLog, lostTailError } from './log-loader.js';
import {
  CONFIGURATIONS_KEY,
  entryKey,
  HEAD_KEY,
  type StoredLogHead,
  IDENTITY_KEY,
  keyNumber,
  markerKey,
  encodeConfigurationsRecord,
  encodeEntryRecord,
  encodeHeadRecord,
  encodeIdentityRecord,
  encodeMarkerRecord,
  decodeEntryRecord,
  decodeMarkerRecord,
} from './log-records.js';
import type { MarkerSeries } from './marker-series.js';
import type { AckFile } from './ack-file.js';
import { WriteAheadLog } from './write-ahead-log.js';

export interface LogStoreDependencies {
  readonly store: CompactableStore;
  /** Holds the number of the last acknowledged write, outside the database. */
  readonly ackFile: AckFile;
  /** The write-ahead log (WAL) file. Without it, every write goes to the database. */
  readonly walFile?: WalFile;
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

/** The identity and configurations are rewritten if they keep the oldest marker alive for more writes than this. */
const METADATA_AGE_WRITES_MAX = 64;
/** Number of markers allowed beyond two per entry. Above that, old entries are rewritten to free their markers. */
const MARKERS_SLACK = 4096;
const DEAD_BYTES_MAX = 64 * 1024 * 1024;
/** Growth of the log, relative to its size after the last compaction, that makes another one worthwhile. */
const GROWTH_FACTOR = 1.5;
const PAIRS_PER_READ = 64;

export class OrderedLogStore implements LogStore {
  /** What was loaded from disk at startup or by the last reload. Writes do not update it. */
  recovered: RecoveredLog;
  /** State after the last successful write. */
  durable: DurableProgress;
  readonly dependencies: LogStoreDependencies;
  wal: WriteAheadLog;
  private head: StoredLogHead;
  private series: MarkerSeries;
  private configurations: readonly ConfigurationAt[];
  private failure: Error | null = null;
  private writing = false;
  /** Slots up to here may be gone, because a write in flight may truncate them. */
  private truncationFloor: Slot;
  /** Tasks (reload, close) that wait for the write in flight. */
  private afterWrite: (() => void)[] = [];
  /** The purge that waits for the write in flight. Unlike those tasks, it runs before another write can start. */
  private beforeNextWrite: (() => void) | null = null;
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
    this.wal = new WriteAheadLog(dependencies.store, dependencies.walFile);
    this.recovered = loaded.recovered;
    this.durable = loaded.recovered;
    this.head = loaded.head;
    this.series = loaded.series;
    this.configurations = loaded.recovered.configurations;
    this.truncationFloor = loaded.head.truncatedThrough;
    this.reclaimer = new Reclaimer(dependencies.store);
  }

  /**
   * Writes a batch and then calls `done` with the number of its marker, or with an error and 0.
   *
   * Rule: `done` is called only after the sync. (S1)
   * Why safe: the ack file is written between the sync and `done`. So if the log later loses its tail, that is
   *   detected, because the ack file refers to a marker that is missing.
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
      const { ops, head } = this.planWrite(batch);
      const marker = this.series.last;
      const truncates = head.truncatedThrough > this.head.truncatedThrough;
      const onSynced = (error: Error | null): void => {
        if (error !== null) return fail(error);
        try {
          ackFile.write(marker);
        } catch (thrown) {
          return fail(thrown);
        }
        this.head = head;
        this.durable = { chosenThrough: head.chosenThrough, configurations: this.configurations };
        this.onWriteEnd();
        // LevelDB would not reclaim the space by itself: new slots have higher keys, so the old ones are never
        // compacted.
        if (truncates) this.reclaimSpace(head.truncatedThrough);
        done(null, marker);
      };
      // A truncation goes straight to the database: its purpose is to free space, and readers do not look for deletions
      // in the WAL.
      if (truncates) this.wal.checkpoint(marker, ops, clusterVersion, onSynced);
      else this.wal.write(marker, ops, clusterVersion, onSynced);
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

  /**
   * Merges two sources in slot order: the database, and the WAL, whose entries are not in the database yet and take
   * precedence. The next slot to take is always `fromSlot + entries.length`.
   */
  private readNow(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<LogEntry[]>): void {
    const { store } = this.dependencies;
    if (fromSlot <= this.truncationFloor || throughSlot < fromSlot) {
      store.defer(() => done(null, []));
      return;
    }
    const mustHaveThrough = Math.min(throughSlot, this.head.chosenThrough);
    const reader = store.range({ gte: entryKey(fromSlot), lt: entryKey(throughSlot + 1) });
    const { pendingOps: walOps } = this.wal;
    const entries: LogEntry[] = [];
    let bytes = 0;
    let full = false;
    /**
     * Appends the entry to the result. Returns false instead if the result is full or the entry is not the next slot.
     */
    const take = ([key, record]: Pair): boolean => {
      full = entries.length > 0 && bytes + record.length > bytesMax;
      const { entry } = decodeEntryRecord(key, record);
      if (full || entry.slot !== fromSlot + entries.length) return false;
      entries.push(entry);
      bytes += record.length;
      return true;
    };
    /**
     * Takes the next entries for as long as the WAL has them. They are newer than those in the database. Returns false
     * if `take` refused one.
     */
    const takeFromWal = (): boolean => {
      for (let slot = fromSlot + entries.length; slot <= throughSlot; slot += 1) {
        const op = walOps.get(keyText(entryKey(slot)));
        if (!op?.value) break;
        if (!take([op.key, op.value])) return false;
      }
      return true;
    };
    /** Takes an entry from the database, unless its slot was already taken from the WAL. Returns false to stop. */
    const takeStored = (pair: Pair): boolean =>
      keyNumber(pair[0]) < fromSlot + entries.length || (take(pair) && takeFromWal());
    const end = (error: Error | null): void => {
      reader.close();
      const next = fromSlot + entries.length;
      // LevelDB may end an iteration early at a damaged table, without an error.
      const missing = error === null && !full && next <= mustHaveThrough && next > this.truncationFloor;
      const failure = missing ? damaged(`slot ${next} is chosen, but missing from the log`) : error;
      done(failure, failure === null ? entries : []);
    };
    const readNextPage = (): void => {
      reader.next(PAIRS_PER_READ, (error, pairs) => {
        if (error !== null) return end(error);
        try {
          const wantsMore = takeFromWal() && pairs.length > 0 && pairs.every(takeStored);
          if (!wantsMore) return end(null);
        } catch (thrown) {
          return end(asStoreError(thrown));
        }
        readNextPage();
      });
    };
    readNextPage();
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

  /**
   * Removes the bytes of truncated and overwritten entries from all files. The current round of the WAL has no truncated
   * entry, because every truncation is a checkpoint.
   */
  purge(done: Done<void>): void {
    const { store } = this.dependencies;
    const start = (): void => {
      try {
        if (this.failure !== null) throw this.failure;
        this.wal.clearEarlierRounds();
      } catch (error) {
        return store.defer(() => done(asStoreError(error), undefined));
      }
      store.purge({ ranges: [{ gte: entryKey(0), lt: entryKey(Number.MAX_SAFE_INTEGER) }] }, done);
    };
    if (this.writing) this.beforeNextWrite = start;
    else start();
  }

  defer(task: () => void): void {
    this.dependencies.store.defer(task);
  }

  close(done: Done<void>): void {
    this.reclaimer.stop();
    this.whenNotWriting(() => {
      this.failure ??= new StoreError('closed', 'the log is closed');
      this.dependencies.store.close((error) => {
        this.dependencies.ackFile.close();
        this.dependencies.walFile?.close();
        done(error, undefined);
      });
    });
  }

  private resetTo(loaded: LoadedLog): void {
    this.wal = new WriteAheadLog(this.dependencies.store, this.dependencies.walFile);
    this.recovered = loaded.recovered;
    this.durable = loaded.recovered;
    this.head = loaded.head;
    this.series = loaded.series;
    this.configurations = loaded.recovered.configurations;
    this.truncationFloor = loaded.head.truncatedThrough;
    this.failure = null;
  }

  /** Closes the database, verifies it if a write had failed, opens it again, replays the WAL and loads the log. */
  private reopen(done: Done<LoadedLog | null>): void {
    this.reclaimer.stop();
    const { store, ackFile, walFile, verify } = this.dependencies;
    const needsVerification = this.failure !== null;
    const unlessFailed =
      (next: () => void): Done<void> =>
      (error) =>
        error === null ? next() : done(error, null);
    const load = (): void =>
      loadLog(store, (failure, loaded) => {
        if (loaded === null) return done(failure, null);
        try {
          const lost = lostTailError(loaded, ackFile.read());
          if (lost !== null) throw lost;
        } catch (thrown) {
          return done(asStoreError(thrown), null);
        }
        done(null, loaded);
      });
    const open = (): void => store.open(unlessFailed(() => this.wal.replay(unlessFailed(load))));
    walFile?.close();
    store.close(unlessFailed(() => (needsVerification ? verify(unlessFailed(open)) : open())));
  }

  /** Builds the database operations and the new head for a batch. Also adds the batch's marker to `series`. */
  private planWrite(batch: Persist): { readonly ops: readonly StoreOp[]; readonly head: StoredLogHead } {
    const markerNumber = this.series.last + 1;
    const truncatedThrough = Math.max(batch.truncatedThrough ?? 0, this.head.truncatedThrough);
    const ops: StoreOp[] = [];
    const writeIdentity = this.shouldRewrite(this.series.identityOwner, markerNumber);
    const writeConfigurations =
      batch.configurations !== undefined || this.shouldRewrite(this.series.configurationsOwner, markerNumber);
    this.configurations = batch.configurations ?? this.configurations;

    // The records of this write: entries, then the identity and configurations if needed.
    const records = this.entryRecords(batch, markerNumber, truncatedThrough);
    let checksum = 0;
    let lastSlot = this.head.lastSlot;
    for (const [slot, op] of records) {
      if (op.value !== null) checksum = (checksum + storedCrc(op.value)) >>> 0;
      lastSlot = Math.max(lastSlot, slot);
      ops.push(op);
    }
    if (writeIdentity)
      ops.push({ key: IDENTITY_KEY, value: encodeIdentityRecord(markerNumber, this.recovered.identity) });
    if (writeConfigurations) {
      ops.push({
        key: CONFIGURATIONS_KEY,
        value: encodeConfigurationsRecord(markerNumber, this.configurations),
      });
    }

    // The deletions: truncated entries, then the oldest markers if they no longer own anything.
    this.truncate(truncatedThrough, ops);
    const slots = [...records.keys()];
    this.series.add({ slots, identity: writeIdentity, configurations: writeConfigurations });
    for (const dropped of this.series.dropUnusedOldest(markerNumber))
      ops.push({ key: markerKey(dropped), value: null });

    // Every write ends with the head and its marker. `installedThrough` is the slot of the last installed snapshot.
    const promised = batch.promised ?? this.head.promised;
    const chosenThrough = Math.max(batch.chosenThrough ?? 0, this.head.chosenThrough);
    const oldestMarker = this.series.oldest;
    const installedThrough = Math.max(batch.installedThrough ?? 0, this.head.installedThrough);
    const head: StoredLogHead = {
      promised,
      chosenThrough,
      truncatedThrough,
      lastSlot,
      oldestMarker,
      installedThrough,
    };
    const marker = {
      promised,
      oldestMarker,
      slots,
      identity: writeIdentity,
      configurations: writeConfigurations,
      checksum,
    };
    ops.push({ key: HEAD_KEY, value: encodeHeadRecord(markerNumber, head) });
    ops.push({ key: markerKey(markerNumber), value: encodeMarkerRecord(markerNumber, marker) });
    return { ops, head };
  }

  /** The entries to write, each slot once: those of the batch, and old ones whose marker is to be removed. */
  private entryRecords(
    batch: Persist,
    markerNumber: MarkerNumber,
    truncatedThrough: Slot,
  ): Map<Slot, StoreOp> {
    const records = new Map<Slot, StoreOp>();
    const add = (entry: LogEntry): void => {
      if (entry.slot <= truncatedThrough) return;
      const key = entryKey(entry.slot);
      records.set(entry.slot, { key, value: encodeEntryRecord(markerNumber, key, entry) });
    };
    for (const entry of batch.entries) add(entry);
    const { oldest, slotCount } = this.series;
    // If there are too many markers, rewrite the entries that the oldest marker owns, so that it can be deleted.
    if (markerNumber - oldest <= MARKERS_SLACK + 2 * slotCount) return records;
    const record = this.wal.get(markerKey(oldest));
    if (record === undefined) throw damaged(`marker ${oldest} is missing`);
    for (const slot of decodeMarkerRecord(markerKey(oldest), record).slots) {
      if (this.series.ownerOf(slot) !== oldest || records.has(slot)) continue;
      const key = entryKey(slot);
      const value = this.wal.get(key);
      if (value === undefined) throw damaged(`slot ${slot} is missing`);
      add(checkedEntry(this.series, [key, value]));
    }
    return records;
  }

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

  /** Appends to `ops` the deletions of the stored entries through this slot. */
  private truncate(truncatedThrough: Slot, ops: StoreOp[]): void {
    const through = Math.min(truncatedThrough, this.head.lastSlot);
    for (let slot = this.head.truncatedThrough + 1; slot <= through; slot += 1) {
      if (this.series.ownerOf(slot) === undefined) continue;
      ops.push({ key: entryKey(slot), value: null });
      this.series.truncate(slot);
    }
    this.truncationFloor = truncatedThrough;
  }

  /**
   * True if write `markerNumber` should rewrite the identity or configurations record, because the record's `owner` is
   * the oldest marker and cannot be deleted otherwise. An `owner` of 0 means that the record does not exist.
   */
  private shouldRewrite(owner: MarkerNumber, markerNumber: MarkerNumber): boolean {
    return owner !== 0 && owner === this.series.oldest && markerNumber - owner > METADATA_AGE_WRITES_MAX;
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
    const startPurge = this.beforeNextWrite;
    this.beforeNextWrite = null;
    startPurge?.();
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
