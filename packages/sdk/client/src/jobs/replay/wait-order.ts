/**
 * Keeps the waits that the handler has not received yet in the order of their events: the sending of a signal, a deadline, or
 * the end of a child (docs/internals/WORKFLOWS.md, "The order of waits").
 *
 * The cluster ends pending waits in that order. But a handler that is catching up adds waits whose events are long past, and
 * these end after waits with later events. The worker then moves such a late wait ahead, before the handler receives any.
 *
 * Rule H6: a wait is moved only if nothing that is stored depends on its place.
 * Why safe: the history then still lists the outcomes in the order in which the handler receives them (H2).
 */
import {
  deadlineMsOf,
  endRevisionOf,
  firstNumberOf,
  type StoredWait,
  VALUE_BYTES_MAX,
} from '@kvd/store-protocol';
import type { CallContext } from './context.js';
import type { Outcome } from './replay-order.js';
import type { WaitCall } from './wait-call.js';

/** An upper bound for the fields of a record other than its value and its cause. */
const RECORD_OVERHEAD_BYTES = 4_096;
/** Half of what the cluster moves in one transaction. A single wait may exceed it. */
const MOVED_BYTES_MAX = 512 * 1024;

/** What has to happen before the handler receives a wait. `write`: the pending writes are committed. */
export type Reordering =
  { readonly type: 'write' } | { readonly type: 'read' | 'move'; readonly run: () => Promise<void> };

/** An end that the cluster is about to report. */
interface ExpectedEnd {
  /** The lowest revision of such a report. */
  readonly revision: number;
  /** The outcome that the wait has been moved ahead of. Without it, the wait follows all others. */
  readonly successor?: Outcome | undefined;
}

export class WaitOrder {
  /** The waits that have ended, and have neither settled nor been withdrawn. */
  private readonly ended = new Set<WaitCall>();
  /** The ends that follow an end with a later event, by the name of the wait. */
  private readonly lateNames = new Set<string>();
  private readonly late = new Set<WaitCall>();
  /** The waits that may end as soon as they are added, each with the revision that has added it. */
  private readonly unread = new Map<WaitCall, number>();
  private readonly expected = new Map<WaitCall, ExpectedEnd>();
  /** The records that the cluster has not moved. A client has written them directly. */
  private readonly unmovable = new WeakSet<StoredWait>();
  /** The earliest event of each withdrawn wait, as read after the ends up to a revision. */
  private readonly earliestEvents = new Map<
    WaitCall,
    { readonly timeMs: number; readonly revision: number }
  >();
  private latestEvent: StoredWait | undefined;
  private lastRevision = 0;

  constructor(private readonly context: CallContext) {}

  get isExpectingEnds(): boolean {
    return this.expected.size > 0;
  }

  /** Must be called for every end, in the order of the history. */
  onAppended(record: StoredWait): void {
    this.lastRevision = Math.max(this.lastRevision, record.revision);
    this.lateNames.delete(record.name);
    if (this.latestEvent === undefined || byEvent(record, this.latestEvent) >= 0) this.latestEvent = record;
    else this.lateNames.add(record.name);
  }

  /** The wait is about to be added, or was added at this revision. */
  onAdding(wait: WaitCall, revision = Number.POSITIVE_INFINITY): void {
    // A sleep that begins now ends after all events so far.
    if (wait.type === 'signal' || (wait.type === 'sleep' && wait.withdrawnAt > 0))
      this.unread.set(wait, revision);
  }

  /** The wait is still pending, although its deadline had passed when the job was dispatched. */
  onOverdue(wait: WaitCall): void {
    this.unread.set(wait, Number.POSITIVE_INFINITY);
  }

  /** True if a wait may be ended by an event that has already happened. */
  get hasUnread(): boolean {
    return this.unread.size > 0;
  }

  /** Rule R2: what has to happen before a call has an effect, so that the handler first receives the events that have already happened. */
  checkBeforeEffect(isWanted: (wait: WaitCall) => boolean): Reordering | undefined {
    const unread = [...this.unread.keys()].filter(isWanted);
    if (unread.length === 0) return undefined;
    if (unread.some(({ stored }) => stored === 'no')) return { type: 'write' };
    let now: Promise<number> | undefined;
    return { type: 'read', run: () => this.expectEnds(unread, () => (now ??= this.context.store.nowMs())) };
  }

  onEnded(wait: WaitCall): void {
    this.forget(wait);
    this.ended.add(wait);
    if (this.lateNames.has(wait.storedId)) this.late.add(wait);
  }

  /** For a wait that has settled or is withdrawn. */
  forget(wait: WaitCall): void {
    for (const waits of [this.ended, this.late, this.unread, this.expected, this.earliestEvents])
      waits.delete(wait);
  }

  /** A withdrawn wait may have given a signal of this name back. */
  onSignalReturned(name: string): void {
    for (const wait of this.earliestEvents.keys()) if (wait.name === name) this.earliestEvents.delete(wait);
  }

  /** The move that this record reports, if it gives the wait its new place. */
  moveOf(wait: WaitCall, { revision }: StoredWait): ExpectedEnd | undefined {
    const expected = this.expected.get(wait);
    return expected !== undefined && revision >= expected.revision ? expected : undefined;
  }

  /** Must be called after all ended waits have been read. */
  stopExpecting(): void {
    for (const { end } of this.expected.keys()) if (end !== undefined) this.unmovable.add(end.record);
    this.expected.clear();
  }

  /** `next` is the wait that the handler would receive now. Returns undefined if no other event can have preceded its own. */
  reorderingBefore(next: WaitCall, isWanted: (wait: WaitCall) => boolean): Reordering | undefined {
    if (!this.isMovable(next)) return undefined;
    const record = recordOf(next);
    const unread = this.addedAfter(record).filter(
      (wait) => !this.isKnownToFollow(wait, record) && isWanted(wait),
    );
    const withdrawn = unread.filter(({ wasWithdrawnEarlier }) => wasWithdrawnEarlier);
    if (withdrawn.length > 0) return { type: 'read', run: () => this.checkWithdrawn(withdrawn, record) };
    if (unread.some(({ stored }) => stored === 'no')) return { type: 'write' };
    if (unread.length > 0)
      return { type: 'read', run: () => this.expectEnds(unread, async () => timeOf(record)) };

    const earlier = [...this.late].filter(
      (wait) => wait.place > next.place && precedes(recordOf(wait), record) && isWanted(wait),
    );
    if (earlier.length === 0) return undefined;
    const earliest = earlier.reduce((a, b) => (byEventAndPlace(a, b) < 0 ? a : b));
    if (this.canMoveAhead(earliest, next)) return { type: 'move', run: () => this.move([earliest], next) };
    const ended = [...this.ended].filter((wait) => this.isMovable(wait) && isWanted(wait));
    return { type: 'move', run: () => this.sort([...new Set([...earlier, ...ended])]) };
  }

  /**
   * Moving the others to the end for each late wait would take quadratic time. But that is the only way if the handler has
   * passed over `next`, because a replay reaches that place before it has made the call of `wait`.
   */
  private canMoveAhead(wait: WaitCall, next: WaitCall): boolean {
    const hasRoom = wait.type !== 'child' && this.isMovable(wait) && sizeOf(wait) <= VALUE_BYTES_MAX;
    return hasRoom && next.place >= this.context.order.received && recordOf(next).before === undefined;
  }

  private isKnownToFollow(wait: WaitCall, record: StoredWait): boolean {
    const earliest = this.earliestEvents.get(wait);
    return earliest !== undefined && earliest.revision >= record.revision && earliest.timeMs > timeOf(record);
  }

  /** A call whose id was taken has no event. An end without a sequence has the place that 0.5.0 gave it. */
  private isMovable(wait: WaitCall): boolean {
    const record = recordOf(wait);
    return record.sequence !== undefined && record.outcome !== 'duplicate' && !this.unmovable.has(record);
  }

  /** The waits that were not pending yet when this one ended. A new one for the same signal receives a later signal. */
  private addedAfter({ revision, signal, outcome }: StoredWait): WaitCall[] {
    const isNextReceiver = ({ type, name, withdrawnAt }: WaitCall): boolean =>
      outcome === 'signal' && type === 'signal' && name === signal && withdrawnAt === 0;
    const waits: WaitCall[] = [];
    for (const [wait, addedAt] of this.unread) {
      // The cluster would have reported its end before a later one.
      if (addedAt < this.lastRevision) this.unread.delete(wait);
      else if (addedAt > revision && !isNextReceiver(wait)) waits.push(wait);
    }
    return waits;
  }

  /** A replay writes nothing, so it adds a wait that an earlier run has withdrawn only if that could precede `next`. */
  private async checkWithdrawn(waits: readonly WaitCall[], next: StoredWait): Promise<void> {
    const { store } = this.context;
    const check = async (wait: WaitCall): Promise<void> => {
      const [sentMs, times] = await Promise.all([
        wait.type === 'signal' ? store.firstSentMs(wait.name) : undefined,
        store.readWait(wait.storedId),
      ]);
      const timeMs = Math.min(sentMs ?? Infinity, deadlineMsOf(times ?? {}));
      if (timeMs <= timeOf(next)) wait.wasWithdrawnEarlier = false;
      else this.earliestEvents.set(wait, { timeMs, revision: this.lastRevision });
    };
    await Promise.all(waits.map(check));
  }

  /** Finds out which of these waits have ended, or are about to end with an event that precedes this time. */
  private async expectEnds(waits: readonly WaitCall[], timeMs: () => Promise<number>): Promise<void> {
    const { store } = this.context;
    const expectEnd = async (wait: WaitCall): Promise<void> => {
      // One revision ends only so many waits, so a signal may still be in its own key.
      const signal = wait.type === 'signal' ? await store.firstSignalKey(wait.name) : undefined;
      const times = (await store.readWait(wait.storedId)) ?? {};
      const isEnding =
        signal !== undefined ||
        times.endMs !== undefined ||
        (times.untilMs !== undefined && deadlineMsOf(times) < (await timeMs()));
      if (this.unread.delete(wait) && isEnding) this.expected.set(wait, { revision: 0 });
    };
    await Promise.all(waits.map(expectEnd));
  }

  /** If the worker is lost between two transactions, the next one finds the waits out of order, and sorts them again. */
  private async sort(waits: WaitCall[]): Promise<void> {
    sortByEvent(waits);
    const firstMoved = waits.findIndex((wait, index) => wait.place < (waits[index - 1]?.place ?? -1));
    for (const batch of inBatches(waits.slice(firstMoved))) await this.move(batch);
  }

  /** Moves the waits directly ahead of `next`, or else to the end. */
  private async move(waits: readonly WaitCall[], next?: WaitCall): Promise<void> {
    const { record, outcome: successor } = next?.end ?? {};
    const names = waits.map(({ storedId }) => storedId);
    const revision = await this.context.store.moveWaits(names, record?.sequence ?? null);
    for (const wait of waits) if (this.ended.has(wait)) this.expected.set(wait, { revision, successor });
  }
}

function recordOf({ end }: WaitCall): StoredWait {
  return end?.record as StoredWait;
}

/** An operator can end a sleep before its deadline. */
function timeOf(record: StoredWait): number {
  const { outcome, sentMs, endMs = 0 } = record;
  return sentMs ?? (outcome === 'timeout' ? Math.min(deadlineMsOf(record), endMs) : endMs);
}

/** The order in which the cluster ends waits. A signal precedes any other event of the same millisecond. */
function byEvent(a: StoredWait, b: StoredWait): number {
  return timeOf(a) - timeOf(b) || (a.number ?? Number.MAX_VALUE) - (b.number ?? Number.MAX_VALUE);
}

/**
 * Signals and ends are numbered by revision. A signal that was sent after the other wait had ended never precedes it, even in
 * the same millisecond, because an earlier run may have received that wait already.
 */
export function precedes(a: StoredWait, b: StoredWait): boolean {
  const endNumber = timeOf(a) === timeOf(b) ? firstSequenceOf(b) : b.sequence;
  return byEvent(a, b) < 0 && (a.number ?? 0) <= (b.number ?? endNumber ?? 0);
}

/** A move gives a wait a new sequence. That of a child can be told from the revision that ended it. */
function firstSequenceOf(record: StoredWait): number | undefined {
  const revision = endRevisionOf({ ...record }, record.revision);
  return revision < record.revision ? firstNumberOf(revision) : record.sequence;
}

/**
 * Unlike byEvent(), this keeps a child ahead of the signals that were sent after its end in the same millisecond. That is not
 * possible if a deadline has that time too, because all signals precede the deadline, which may precede the child.
 */
function sortByEvent(waits: WaitCall[]): void {
  const deadlines = new Set(
    waits.map(recordOf).flatMap((each) => (each.outcome === 'timeout' ? timeOf(each) : [])),
  );
  const numberOf = (wait: WaitCall): number => {
    const record = recordOf(wait);
    const isChild = wait.type === 'child' && !deadlines.has(timeOf(record));
    return isChild ? (firstSequenceOf(record) ?? 0) + 0.5 : (record.number ?? Number.MAX_VALUE);
  };
  waits.sort(
    (a, b) => timeOf(recordOf(a)) - timeOf(recordOf(b)) || numberOf(a) - numberOf(b) || a.place - b.place,
  );
}

function byEventAndPlace(a: WaitCall, b: WaitCall): number {
  return byEvent(recordOf(a), recordOf(b)) || a.place - b.place;
}

/** An upper bound for the size of its record. */
function sizeOf(wait: WaitCall): number {
  const { json = '', cause = '' } = recordOf(wait);
  return RECORD_OVERHEAD_BYTES + Buffer.byteLength(json) + Buffer.byteLength(JSON.stringify(cause));
}

function inBatches(waits: readonly WaitCall[]): WaitCall[][] {
  const batches: WaitCall[][] = [];
  let bytes = Number.POSITIVE_INFINITY;
  for (const wait of waits) {
    const size = sizeOf(wait);
    if (bytes + size > MOVED_BYTES_MAX) {
      batches.push([]);
      bytes = 0;
    }
    batches.at(-1)?.push(wait);
    bytes += size;
  }
  return batches;
}
