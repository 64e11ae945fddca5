/** Decides which versions a read must hide because their expiry time has passed (EXPIRY.md, X4 and X5). */
import { KvdError, type Revision } from '@kvd/protocol';
import type { ExpiryTime } from '@kvd/replica';
import type { Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { expiresMsOf, type KvRecord } from '../kv/kv-record.js';

const CLOCK_NOT_CONFIRMED =
  'a key may have expired, but too few replicas have confirmed the clock of this one; try again, or try another replica';

export class ExpiryFilter {
  private readonly passedMs: number;
  private readonly maybePassedMs: number;

  /** Without `time`, only the state's own expiry clock counts. */
  constructor(
    private readonly model: StateModel,
    time?: ExpiryTime,
  ) {
    this.passedMs = Math.max(model.expiry.clockMs, time?.passedMs ?? 0);
    this.maybePassedMs = Math.max(this.passedMs, time?.maybePassedMs ?? 0);
  }

  /** @throws KvdError KVD_UNAVAILABLE: this replica cannot tell */
  hides(record: KvRecord): boolean {
    const expiresMs = expiresMsOf(record);
    if (expiresMs === 0 || expiresMs > this.maybePassedMs) return false;
    if (expiresMs > this.passedMs) throw new KvdError('KVD_UNAVAILABLE', CLOCK_NOT_CONFIRMED);
    return true;
  }

  /** Looks at the head of the index if necessary, so that `mayHideAt()` has fewer false positives. */
  *refreshIndex(): Coroutine {
    const { store, generation, expiry } = this.model;
    if (expiry.keys > 0 && expiry.index.mayHaveDue(this.maybePassedMs))
      yield* expiry.index.findDue(store, generation, this.maybePassedMs, 1);
  }

  /**
   * False if nothing is hidden at this revision, so that keys can be counted without reading their records. A version
   * of that revision is either still current, and so in the index, or was superseded after it.
   */
  mayHideAt(revision: Revision): boolean {
    const { expiry, keySpace } = this.model;
    if (keySpace.expiringSupersededAt > revision) return true;
    return expiry.keys > 0 && expiry.index.mayHaveDue(this.maybePassedMs);
  }
}
