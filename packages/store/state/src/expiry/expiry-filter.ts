/**
 * Decides which versions a read hides because they have expired.
 *
 * Rule: a revision contains the versions that expire after the time at which it was created. (X4 in EXPIRY.md)
 * Why: that depends only on the log, so all pages of a scan agree, whenever and wherever they are read.
 */
import type { Revision } from '@kvd/store-protocol';
import { type ExpiryTime, ExpiryUndecidedError } from '@kvd/store-service';
import type { Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { readPartsBefore } from '../history/revision-parts.js';
import { expiresMsOf, type KvRecord } from '../kv/kv-record.js';

export class ExpiryFilter {
  private readonly expiredMs: number;
  private readonly dueMs: number;

  /** `revisionMs` is the time of the revision that is read. */
  constructor(revisionMs: number, { expiredMs, dueMs }: ExpiryTime) {
    this.expiredMs = Math.max(revisionMs, expiredMs);
    this.dueMs = Math.max(this.expiredMs, dueMs);
  }

  /** @throws ExpiryUndecidedError */
  hides(record: KvRecord): boolean {
    const expiresMs = expiresMsOf(record);
    if (expiresMs === 0 || expiresMs > this.dueMs) return false;
    if (expiresMs > this.expiredMs) throw new ExpiryUndecidedError();
    return true;
  }

  /**
   * False if nothing is hidden at this revision, so that keys can be counted without reading their records. A version
   * of that revision is either still current, and so in the index, or was superseded after it.
   */
  mayHideAt({ expiry, keySpace }: StateModel, revision: Revision): boolean {
    return keySpace.expiringSupersededAt > revision || expiry.mayHaveDue(this.dueMs);
  }
}

/** The filter for a read at this revision. For 0, the current revision, it does not wait for the disk. */
export function* expiryFilterAt(
  model: StateModel,
  revision: Revision,
  time: ExpiryTime,
): Coroutine<ExpiryFilter> {
  const { revisionMs } = model.keySpace;
  if (revision === 0 || (revision === model.revision && revisionMs > 0))
    return new ExpiryFilter(revisionMs, time);
  // If the revision's own note has been compacted, an earlier time stands in for it, which hides no live key.
  let notedMs = 0;
  yield* readPartsBefore(model, { revision, index: 1 }, (part) => {
    if (part.revision > revision) return true;
    if (part.revision >= model.compactRevision) notedMs = part.note.wallMs;
    return false;
  });
  return new ExpiryFilter(notedMs, time);
}

/** Looks at the head of the index if necessary, so that `mayHideAt()` has fewer false positives. */
export function* refreshExpiryIndex({ store, generation, expiry }: StateModel, time: ExpiryTime): Coroutine {
  const dueMs = Math.max(time.dueMs, expiry.clockMs);
  if (expiry.mayHaveDue(dueMs)) yield* expiry.index.findDue(store, generation, dueMs, 1);
}
