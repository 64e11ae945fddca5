/**
 * Installs a snapshot that this replica receives from another one. `write()` is called for each chunk, then `finish()`
 * or `abort()`.
 *
 * A snapshot must replace the state atomically (safety rule S10 of PROTOCOL.md). So it is written to disk alongside the
 * current state, under a new numbered key prefix (a generation, state-records.ts). Each record is verified on arrival.
 * At the end, the totals are checked against the snapshot's head, its metadata record. The state machine (`KvState`)
 * then switches to the new generation in one step.
 */
import type { Slot } from '@kvd/paxos';
import type { Revision } from '@kvd/store-protocol';
import type { Done, SnapshotInstaller } from '@kvd/log-core';
import { UnvacuumedSnapshotError } from '@kvd/store-service';
import {
  asStoreError,
  withReaders,
  damaged,
  failureOf,
  nextPairs,
  type OrderedStore,
  run,
  type Coroutine,
  type StoreOp,
  wait,
} from '@kvd/storage';
import { expiryIndexRecordOf } from '../expiry/expiry-index.js';
import { StateRecords, type Tables } from '../persistence/state-loader.js';
import {
  generationRanges,
  KIND_EXPIRY_INDEX,
  type StateHead,
  stateKey,
} from '../persistence/state-records.js';
import { type SnapshotItem, decodeChunk } from './snapshot.js';

/** What the installer needs from KvState. `commitInstall()` makes the generation the current state. */
export interface InstallTarget {
  readonly store: OrderedStore;
  commitInstall(head: StateHead, tables: Tables, done: Done<void>): void;
}

export class StateInstaller implements SnapshotInstaller {
  /** Verifies and hashes the records, and builds the in-memory tables (sessions, leases and so on) from them. */
  private readonly records = new StateRecords();
  private head: StateHead | null = null;
  private count = 0;
  private hasEndMarker = false;
  private failure: Error | null = null;
  /** True once the install was aborted or has begun to commit. */
  private ended = false;
  private writing = false;

  constructor(
    private readonly target: InstallTarget,
    private readonly generation: number,
    /** The snapshot must have vacuumed the erasures through this revision. (Rule E4 of ERASURE.md) */
    private readonly purgedRevision: Revision,
  ) {}

  write(chunk: Uint8Array, done: Done<void>): void {
    const { store } = this.target;
    const ops: StoreOp[] = [];
    try {
      if (this.ended) throw damaged('the installation has ended');
      if (this.failure === null) for (const item of decodeChunk(chunk)) this.addItem(item, ops);
    } catch (error) {
      this.failure = error instanceof UnvacuumedSnapshotError ? error : asStoreError(error);
    }
    if (this.failure !== null || ops.length === 0) {
      store.defer(() => done(this.failure, undefined));
      return;
    }
    this.writing = true;
    store.batch(ops, (error) => {
      this.writing = false;
      this.failure ??= error;
      // `abort()` was called during this write, and left the cleanup to this callback.
      if (this.ended) this.discard();
      done(error, undefined);
    });
  }

  finish(slot: Slot, done: Done<void>): void {
    run(this.target.store, this.commit(slot), done);
  }

  private *commit(slot: Slot): Coroutine {
    const { head, records, generation } = this;
    try {
      if (this.failure !== null) throw this.failure;
      if (this.ended) throw damaged('the installation has ended');
      if (head === null || !this.hasEndMarker) throw damaged('the snapshot is truncated');
      if (head.appliedThrough !== slot)
        throw damaged(`the snapshot is of slot ${head.appliedThrough}, not ${slot}`);
      records.check(head);
      records.finish();
    } catch (error) {
      this.abort();
      throw error;
    }
    this.ended = true;
    const failure = yield* failureOf((done) =>
      this.target.commitInstall({ ...head, generation }, records, done),
    );
    if (failure === null) return;
    this.discard();
    throw failure;
  }

  abort(): void {
    if (this.ended) return;
    this.ended = true;
    // An in-flight write would add records after the removal, so its callback removes them instead.
    if (!this.writing) this.discard();
  }

  private discard(): void {
    discardGenerations(this.target.store, this.generation, this.generation);
  }

  /** The expiry index is rebuilt from the keys' records, because a backup does not have it. */
  private addRecord(unprefixedKey: Buffer, record: Buffer, ops: StoreOp[]): void {
    if (unprefixedKey[0] === KIND_EXPIRY_INDEX) return;
    ops.push({ key: stateKey(this.generation, unprefixedKey), value: record });
    const indexed = expiryIndexRecordOf(unprefixedKey, record);
    if (indexed !== null) ops.push({ key: stateKey(this.generation, indexed[0]), value: indexed[1] });
  }

  private addItem(item: SnapshotItem, ops: StoreOp[]): void {
    if (this.hasEndMarker) throw damaged('the snapshot has data after its end marker');
    // The first item must be the head, and no later item may be.
    if ((this.head === null) !== (item.type === 'head'))
      throw damaged('the head of the snapshot is missing or repeated');
    switch (item.type) {
      case 'head':
        if (item.head.vacuumedRevision < this.purgedRevision)
          throw new UnvacuumedSnapshotError(item.head.vacuumedRevision, this.purgedRevision);
        this.head = item.head;
        return;
      case 'record':
        this.records.add(item.key, item.record);
        this.count += 1;
        this.addRecord(item.key, item.record, ops);
        return;
      case 'end':
        if (item.records !== this.count)
          throw damaged(`${item.records} records were sent, ${this.count} arrived`);
        this.hasEndMarker = true;
        return;
    }
  }
}

/** Number of records deleted at a time. */
const PAGE_RECORDS = 512;

/**
 * Deletes generations in the background: those replaced by an install, and those of aborted installs. If that fails, it
 * is retried the next time the state is opened. `done` is called when it has ended, unless the range is empty.
 */
export function discardGenerations(
  store: OrderedStore,
  from: number,
  through: number,
  done?: Done<void>,
): void {
  if (through < from) return;
  const reader = store.range(...generationRanges(from, through));
  function* deleteAll(): Coroutine {
    for (;;) {
      const pairs = yield* nextPairs(reader, PAGE_RECORDS);
      if (pairs.length === 0) return;
      const ops = pairs.map(([key, record]) => ({ key, value: null, freedBytes: record.length }));
      yield* wait((done) => store.batch(ops, done));
    }
  }
  run(store, withReaders([reader], deleteAll()), (error) => {
    // Deleting a large value only marks it as outdated. `sweep()` removes the marked values.
    if (error === null) store.sweep();
    done?.(error, undefined);
  });
}
