/**
 * Finds the keys of a range that changed after a revision, and what they had at that revision. It reads what
 * each later revision did: the first change of a key names the version before it. The cost grows with the
 * number of changes since.
 */
import type { Revision } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { keyBytes } from '../../bytes/bytes.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import { damaged } from '../../errors.js';
import { isIn, type TextRange } from '../state/key-range.js';
import type { KvRecord } from '../state/kv-record.js';
import { stateKey } from '../state/state-records.js';
import { completed } from '../state/values-apart.js';
import type { HistoryBuffer } from './history-buffer.js';
import { RevisionParts } from './revision-parts.js';
import type { VersionSpans } from './version-spans.js';

interface Superseded {
  readonly revision: Revision;
  readonly by: Revision;
}

export class ChangedSince {
  private readonly parts: RevisionParts;
  /** By key: its version at that time (0 if it was absent), and the revision that superseded it. */
  private readonly before = new Map<string, Superseded>();

  constructor(
    private readonly store: OrderedStore,
    private readonly generation: number,
    private readonly spans: VersionSpans,
    private readonly history: HistoryBuffer,
    private readonly range: TextRange,
    private readonly revision: Revision,
  ) {
    this.parts = new RevisionParts(store, generation, history, { revision: revision + 1, index: 0 });
  }

  /**
   * The changed keys that existed at the revision, in no order. Null: there were more than `changesMax`
   * changes.
   */
  read(changesMax: number, done: Done<readonly string[] | null>): void {
    let changes = 0;
    this.parts.read(
      ({ revision, events }) => {
        if (revision <= this.revision) return true;
        changes += events.length;
        if (changes > changesMax) return false;
        for (const { key, before } of events) {
          if (isIn(key, this.range) && !this.before.has(key))
            this.before.set(key, { revision: before, by: revision });
        }
        return true;
      },
      (error) => {
        const before = [...this.before];
        const keys = () => before.flatMap(([key, { revision }]) => (revision > 0 ? [key] : []));
        done(error, changes > changesMax ? null : keys());
      },
    );
  }

  /**
   * The key's record at the revision, with its value. @throws StoreError damaged: it is missing, or was
   * compacted in the meantime
   */
  recordOf(key: string): KvRecord {
    const { revision, by } = this.before.get(key) as Superseded;
    const record = this.history.versionOf(key, revision)?.record ?? this.onDisk(key, revision, by);
    return completed(keyBytes(key), record, this.onLogical);
  }

  private onDisk(key: string, revision: Revision, by: Revision): KvRecord {
    const found = this.spans.find(this.onLogical, key, revision, by);
    if (found === undefined) throw damaged(`version ${revision} of a key is missing from the history`);
    return found.record;
  }

  private readonly onLogical = (logical: Buffer): Buffer | undefined =>
    this.store.get(stateKey(this.generation, logical));

  close(): void {
    this.parts.close();
  }
}
