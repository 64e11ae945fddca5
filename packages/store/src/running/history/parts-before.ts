/**
 * Reads what revisions did, backwards from an event: first from memory, then from the disk, both as they were
 * when the reader was made. Parts that were being flushed may come twice, so callers must look at the revisions.
 */
import type { HistoryPosition } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { unseal } from '../../bytes/sealed.js';
import type { OrderedStore, Pair, RangeReader } from '../../database/ordered-store.js';
import { PREFIX_BYTES, stateKey } from '../state/state-records.js';
import type { HistoryBuffer } from './history-buffer.js';
import { decodeRevisions, type RevisionPart, revisionKey } from './history-records.js';

/** The most records that are read at once. Each has up to 128 parts, and all are decoded in one turn. */
const DISK_PAGE_MAX = 16;

/** Returns false to stop. May throw. */
type Visit = (part: RevisionPart) => boolean;

export class PartsBefore {
  private readonly memory: readonly (() => readonly RevisionPart[])[];
  private readonly disk: RangeReader;

  constructor(store: OrderedStore, generation: number, history: HistoryBuffer, before: HistoryPosition) {
    this.memory = history.revisionsBefore(before);
    this.disk = store.range({
      gte: stateKey(generation, revisionKey(0)),
      lt: stateKey(generation, revisionKey(before.revision, before.index)),
      reverse: true,
    });
  }

  /** May be called once. `done` says whether there was nothing more. */
  read(visit: Visit, done: Done<boolean>): void {
    const end = (error: Error | null, isAll: boolean): void => {
      this.disk.close();
      done(error, isAll);
    };
    /** Null: go on. */
    const visitAll = (parts: Iterable<readonly RevisionPart[]>): Error | false | null => {
      try {
        for (const record of parts) for (const part of record.toReversed()) if (!visit(part)) return false;
        return null;
      } catch (error) {
        return error as Error;
      }
    };
    const readOn = (size: number): void => {
      this.disk.next(size, (error, pairs) => {
        if (error !== null || pairs.length === 0) return end(error, error === null);
        const stop = visitAll(decoded(pairs));
        if (stop === null) readOn(Math.min(2 * size, DISK_PAGE_MAX));
        else end(stop === false ? null : stop, false);
      });
    };
    // Answers in a later turn even if memory has everything, as every read does.
    this.disk.next(1, (error, pairs) => {
      const stop = error ?? visitAll(this.inMemory()) ?? visitAll(decoded(pairs));
      if (stop !== null) end(stop === false ? null : stop, false);
      else if (pairs.length === 0) end(null, true);
      else readOn(2);
    });
  }

  private *inMemory(): Generator<readonly RevisionPart[]> {
    for (const parts of this.memory) yield parts();
  }
}

function* decoded(pairs: readonly Pair[]): Generator<readonly RevisionPart[]> {
  for (const [diskKey, sealed] of pairs) {
    const logical = diskKey.subarray(PREFIX_BYTES);
    yield decodeRevisions(logical, unseal(logical, sealed).body);
  }
}
