/**
 * The uncommitted changes of one revision. A draft starts with a command's changes, such as adding a job. The job
 * dispatcher (job-dispatcher.ts) then adds the changes that follow, such as assigning that job to a worker.
 *
 * Reads see the draft's changes on top of the committed keys (`keySpace`), and every write updates the in-memory queue
 * indexes at once. A change holds a key's record `before` and `after` the revision; null means that the key is absent.
 */
import { QUEUE_RECORD_BYTES_MAX } from '@kvd/store-protocol';
import { keyBytes, keyText } from '@kvd/storage';
import type { KeySpace } from '../kv/key-space.js';
import {
  type KeyRecordChange,
  accountOf,
  type KvRecord,
  leaseOf,
  valueLengthOf,
  valueOf,
} from '../kv/kv-record.js';
import type { QueueIndex } from './queue-index.js';
import type { QueueTable } from './queue-table.js';

export class RevisionDraft {
  /** The queues that the changes touch, directly or through the link between a parent and a child. */
  readonly queues = new Set<QueueIndex>();
  private readonly changes = new Map<string, KeyRecordChange>();

  constructor(
    private readonly keySpace: KeySpace,
    private readonly table: QueueTable,
    changes: readonly KeyRecordChange[],
  ) {
    for (const change of changes) this.set(change);
  }

  get allChanges(): readonly KeyRecordChange[] {
    return [...this.changes.values()];
  }

  /** The number of changed keys. */
  get size(): number {
    return this.changes.size;
  }

  hasChanged(key: string): boolean {
    return this.changes.has(key);
  }

  /** Returns the key's value after these changes, or null if it does not exist or is larger than `bytesMax`. */
  valueOf(key: string, bytesMax: number): Uint8Array | null {
    const record = this.peek(key);
    return record === null || valueLengthOf(record) > bytesMax
      ? null
      : valueOf(this.recordOf(key) as KvRecord);
  }

  /** Like `recordOf()`, but does not read a large value from disk. */
  private peek(key: string): KvRecord | null {
    const change = this.changes.get(key);
    return change === undefined ? this.keySpace.peek(key) : change.after;
  }

  /** The key's record after these changes, with its value, or null if it does not exist. */
  recordOf(key: string): KvRecord | null {
    const change = this.changes.get(key);
    return change === undefined ? this.keySpace.lookup(key) : change.after;
  }

  /** The value that the key had before this revision, if the revision has changed it and it is small. Otherwise null. */
  valueBefore(key: string): Uint8Array | null {
    const before = this.changes.has(key) ? this.keySpace.peek(key) : null;
    if (before === null || valueLengthOf(before) > QUEUE_RECORD_BYTES_MAX) return null;
    return valueOf(this.keySpace.lookup(key) as KvRecord);
  }

  /** The lease of the key after these changes, or 0 if it has none or does not exist. */
  leaseOf(key: string): number {
    const record = this.peek(key);
    return record === null ? 0 : leaseOf(record);
  }

  /** The revision that these changes will get. */
  get revision(): number {
    return this.keySpace.revision + 1;
  }

  has(key: string): boolean {
    return this.peek(key) !== null;
  }

  put(key: string, value: string | Uint8Array, lease = 0): void {
    const bytes = typeof value === 'string' ? Buffer.from(value) : value;
    const before = this.recordBefore(key);
    // An existing key stays in the quota account of the token that wrote it. A new key gets account 0: no quota.
    const current = this.changes.get(key)?.after ?? before;
    const account = current === null ? 0 : accountOf(current);
    this.set({
      key,
      before,
      after: this.keySpace.recordOfPut(keyBytes(key), bytes, before, account, lease),
    });
  }

  /** Like `put()`, for a key under `running/` that the index lacks. */
  putNewStateKey(key: string, value: string): void {
    if (!this.table.indexesAllStateKeys || this.changes.has(key)) return this.put(key, value);
    this.set({
      key,
      before: null,
      after: this.keySpace.recordOfPut(keyBytes(key), Buffer.from(value), null, 0),
    });
  }

  delete(key: string): void {
    this.set({ key, before: this.recordBefore(key), after: null });
  }

  /** Makes the key's change, if it has one, the last so far. */
  moveToEnd(key: string): void {
    const change = this.changes.get(key);
    if (change !== undefined && this.changes.delete(key)) this.changes.set(key, change);
  }

  /** Rewrites a key with the same value, changing only its revision and version, so that watchers read it again. */
  touch(key: string): void {
    // Keys are strings with one character per byte. But this key may include a worker's name parsed from JSON, with
    // characters that do not fit in a byte. On disk it would denote a different key, so it is skipped.
    if (keyText(keyBytes(key)) !== key) return;
    const record = this.recordOf(key);
    if (record !== null) this.put(key, Buffer.from(valueOf(record)), leaseOf(record));
  }

  private recordBefore(key: string): KeyRecordChange['before'] {
    const change = this.changes.get(key);
    return change === undefined ? this.keySpace.recordToSupersede(key) : change.before;
  }

  /** A key that is created and deleted within the revision does not count as changed. */
  private set(change: KeyRecordChange): void {
    if (change.before === null && change.after === null) this.changes.delete(change.key);
    else this.changes.set(change.key, change);
    this.table.update(change.key, change.after, this.queues);
  }
}
