/**
 * Reads what revisions did, from a place in the history on: first from the disk, then from memory, both as
 * they were when the reader was made. The first parts may lie before the place. Parts that were being flushed
 * may come twice, so callers must look at the revisions.
 */
import type { HistoryPosition } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import { unseal } from '../../bytes/sealed.js';
import type { OrderedStore, Pair, RangeReader } from '../../database/ordered-store.js';
import { KIND_REVISION, PREFIX_BYTES, stateKey } from '../state/state-records.js';
import type { HistoryBuffer } from './history-buffer.js';
import { decodeRevisions, type RevisionPart, revisionKey } from './history-records.js';

const DISK_PAGE = 128;

/** Returns false to stop. May throw. */
type Visit = (part: RevisionPart) => boolean;

export class RevisionParts {
  /** Reads the last record that begins at or before the place. */
  private readonly first: RangeReader;
  private readonly rest: RangeReader;
  private readonly memory: readonly (() => readonly RevisionPart[])[];

  constructor(store: OrderedStore, generation: number, history: HistoryBuffer, start: HistoryPosition) {
    const split = stateKey(generation, revisionKey(start.revision, start.index + 1));
    // A flush may end in another thread between any two of these lines, and moves records from memory to the
    // disk. So the later part of the history is opened first, and memory last: a record that one reader
    // misses is seen by the next. In the other order, the record of the place itself could be missed by both.
    this.rest = store.range({ gte: split, lt: stateKey(generation, Buffer.of(KIND_REVISION + 1)) });
    this.first = store.range({ gte: stateKey(generation, revisionKey(0)), lt: split, reverse: true });
    this.memory = history.revisionsFrom(start.revision);
  }

  /** May be called once. An error that `visit` throws ends the reading. */
  read(visit: Visit, done: Done<void>): void {
    this.first.next(1, (error, pairs) => {
      this.first.close();
      if (this.visitAll(error, pairs, visit, done)) this.readRest(visit, done);
    });
  }

  close(): void {
    this.first.close();
    this.rest.close();
  }

  private readRest(visit: Visit, done: Done<void>): void {
    this.rest.next(DISK_PAGE, (error, pairs) => {
      if (!this.visitAll(error, pairs, visit, done)) return;
      if (pairs.length > 0) return this.readRest(visit, done);
      this.rest.close();
      try {
        this.visitMemory(visit);
      } catch (thrown) {
        return done(thrown as Error, undefined);
      }
      done(null, undefined);
    });
  }

  private visitMemory(visit: Visit): void {
    for (const parts of this.memory) for (const part of parts()) if (!visit(part)) return;
  }

  /** Returns false if the reading has ended. */
  private visitAll(error: Error | null, pairs: readonly Pair[], visit: Visit, done: Done<void>): boolean {
    let failure = error;
    try {
      if (failure === null && visitPairs(pairs, visit)) return true;
    } catch (thrown) {
      failure = thrown as Error;
    }
    this.rest.close();
    done(failure, undefined);
    return false;
  }
}

/** Returns false if the visitor has seen enough. */
function visitPairs(pairs: readonly Pair[], visit: Visit): boolean {
  for (const [diskKey, sealed] of pairs) {
    const logical = diskKey.subarray(PREFIX_BYTES);
    for (const part of decodeRevisions(logical, unseal(logical, sealed).body)) if (!visit(part)) return false;
  }
  return true;
}
