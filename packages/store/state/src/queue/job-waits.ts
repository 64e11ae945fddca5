/**
 * Indexes the waits and signals of one queue's jobs, and the links of its child jobs to their parents (WORKFLOWS.md).
 * It finds the work that they cause: waits that can end, and jobs that have lost their parent.
 *
 * Rule: that work depends only on the current keys, so it survives a restart, and work that exceeds the budget of one
 *   revision is found again. Every update takes logarithmic time, however many keys a client has written for one job.
 *
 * The two halves of a link between a parent and a child may be in different queues, so child-links.ts compares them.
 */
import {
  CALL_RECORD_PREFIX,
  CALL_RECORDS_MAX,
  deadlineMsOf,
  JOB_SIGNALS_MAX,
  JOB_WAITS_MAX,
  signalKey,
  waitKey,
} from '@kvd/store-protocol';
import { compareText } from '../kv/compare-text.js';
import { JobClocks, type TimedEvent } from './job-clocks.js';
import type { RulesHolder } from './queue-rules.js';
import { SortedSet } from './sorted-set.js';
import type { EndedWait, JobItem, JobRef, ParentLink, PendingWait, Signal } from './wait-records.js';

/** The due time of a wait that can end now, whatever the time is. */
export const AT_ONCE = -1;

export interface DueWait {
  readonly wait: PendingWait;
  readonly dueMs: number;
}

/** An ended wait that may contain the result or the error of a child. */
type WaitWithResult = EndedWait & { readonly child: JobRef };

interface Reception {
  readonly wait: PendingWait;
  readonly signal: Signal;
}

export class JobWaits {
  /** The waits that can end now or have a timeout, earliest first. */
  readonly due = new SortedSet<DueWait>((a, b) => a.dueMs - b.dueMs || byName(a.wait, b.wait));
  /** The ids of child jobs whose link has lost its other half. Maintained by child-links.ts. */
  readonly orphans = new SortedSet<string>(compareText);
  /** The ids of done jobs that still have pending waits. */
  readonly abandoned = new SortedSet<string>(compareText);

  /** By the child's id. */
  private readonly links = new Map<string, ParentLink>();
  private readonly pending = new SortedSet<PendingWait, JobItem>(byName);
  private readonly ended = new SortedSet<EndedWait, JobItem>(byName);
  private readonly endedInOrder = new SortedSet<EndedWait>(bySequence);
  private readonly withdrawn = new SortedSet<JobItem>(byName);
  private readonly withdrawnCounts = new Map<string, number>();
  private readonly callRecordCounts = new Map<string, number>();
  private readonly results = new SortedSet<WaitWithResult>((a, b) => byJob(a.child, b.child) || byName(a, b));
  /** The pending waits for signals, in the order in which they receive them. */
  private readonly receivers = new SortedSet<PendingWait>(
    (a, b) =>
      compareText(a.id, b.id) ||
      compareText(a.signal ?? '', b.signal ?? '') ||
      a.revision - b.revision ||
      byName(a, b),
  );
  private readonly signals = new SortedSet<Signal, Omit<Signal, 'sentMs'>>(
    (a, b) => byName(a, b) || a.number - b.number,
  );
  /** The waits that have a signal to receive, in the order in which those signals were sent. */
  private readonly receptions = new SortedSet<Reception>(bySending);
  /** The pending waits that have a timeout, by job, earliest first. */
  private readonly deadlines = new SortedSet<PendingWait>(
    (a, b) => compareText(a.id, b.id) || (a.untilMs ?? 0) - (b.untilMs ?? 0) || byName(a, b),
  );
  private readonly clocks = new JobClocks();
  private readonly receptionOf = new Map<PendingWait, Reception>();
  private readonly dueEntries = new Map<PendingWait, DueWait>();
  private readonly waitCounts = new Map<string, number>();
  private readonly signalCounts = new Map<string, number>();

  constructor(
    private readonly isDone: (id: string) => boolean,
    private readonly table: RulesHolder,
  ) {}

  get isEmpty(): boolean {
    return this.waitCounts.size + this.signalCounts.size + this.links.size + this.withdrawn.size === 0;
  }

  /** True if there is work that needs no timer. */
  get hasWorkNow(): boolean {
    return this.orphans.size + this.abandoned.size > 0 || this.due.first?.dueMs === AT_ONCE;
  }

  /** The time of an event of this job, in a batch with the time `wallMs` (J11). */
  eventMs(id: string, wallMs: number): number {
    return this.table.rules.hasJobClocks ? this.clocks.read(id, wallMs) : wallMs;
  }

  /** The wait's deadline on the job's clock, or infinity. Its timer goes by `untilMs`. */
  deadlineMs(wait: PendingWait): number {
    return this.table.rules.hasJobClocks ? deadlineMsOf(wait) : (wait.untilMs ?? Number.POSITIVE_INFINITY);
  }

  /** The job's key `parent/ID`. Below cluster version 11, a link has no outcome. */
  linkOf(id: string): ParentLink | undefined {
    const link = this.links.get(id);
    return link?.outcome && !this.table.rules.retainsChildren ? { ...link, outcome: null } : link;
  }

  /** The job's link, unless the parent's wait has ended. */
  parentOf(id: string): ParentLink | undefined {
    const link = this.linkOf(id);
    return link?.outcome === null ? link : undefined;
  }

  /** The jobs whose links have an outcome in their record. */
  get endedLinkIds(): string[] {
    return [...this.links].flatMap(([id, { outcome }]) => (outcome === null ? [] : id));
  }

  setLink(id: string, link: ParentLink | null): void {
    if (link === null) this.links.delete(id);
    else this.links.set(id, link);
  }

  waitCount(id: string): number {
    return (this.waitCounts.get(id) ?? 0) + this.withdrawnCount(id);
  }

  /** How many of the job's waits count toward JOB_WAITS_MAX. */
  countTowardLimit(id: string): number {
    return this.waitCount(id) - this.exemptCount(id);
  }

  hasCallRecord(id: string, name: string): boolean {
    return this.withdrawn.size > 0 && this.withdrawn.get({ id, name }) !== undefined;
  }

  private exemptCount(id: string): number {
    return this.table.rules.hasCallRecords
      ? Math.min(this.callRecordCounts.get(id) ?? 0, CALL_RECORDS_MAX)
      : 0;
  }

  private withdrawnCount(id: string): number {
    return this.table.rules.withdrawsWaits ? (this.withdrawnCounts.get(id) ?? 0) : 0;
  }

  signalCount(id: string): number {
    return this.signalCounts.get(id) ?? 0;
  }

  /** About how many keys `keysOf()` returns. */
  keyCount(id: string): number {
    return (
      Math.min(this.countTowardLimit(id), JOB_WAITS_MAX) + Math.min(this.signalCount(id), JOB_SIGNALS_MAX)
    );
  }

  hasKeysOf(id: string): boolean {
    return !this.isEmpty && (this.waitCount(id) > 0 || this.signalCounts.has(id) || this.links.has(id));
  }

  has(wait: JobItem): boolean {
    return (this.pending.get(wait) ?? this.ended.get(wait)) !== undefined;
  }

  getPending(wait: JobItem): PendingWait | undefined {
    return this.pending.get(wait);
  }

  getEnded(wait: JobItem): EndedWait | undefined {
    return this.ended.get(wait);
  }

  /** The waits into which this job's result or error was copied. */
  withResultOf(child: JobRef): readonly EndedWait[] {
    return [...this.results.range((each) => byJob(each.child, child))];
  }

  firstPendingOf(id: string): PendingWait | undefined {
    const wait = this.waitCounts.has(id) ? this.pending.firstAfter((each) => each.id < id) : undefined;
    return wait?.id === id ? wait : undefined;
  }

  pendingOf(id: string): readonly PendingWait[] {
    return this.waitCounts.has(id) ? itemsOf(this.pending, id, JOB_WAITS_MAX) : [];
  }

  endedOf(id: string, max = JOB_WAITS_MAX): readonly EndedWait[] {
    return this.waitCounts.has(id) ? itemsOf(this.ended, id, max) : [];
  }

  /** The highest sequence among the job's ended waits, or 0. */
  lastSequenceOf(id: string): number {
    const last = this.endedInOrder.lastWhile((each) => each.id <= id);
    return last?.id === id ? last.sequence : 0;
  }

  /** The job's last waits, as far as they ended after this revision, in order. */
  endedAfter(id: string, revision: number): readonly EndedWait[] {
    const waits: EndedWait[] = [];
    let wait = this.waitCounts.has(id) ? this.endedInOrder.lastWhile((each) => each.id <= id) : undefined;
    while (wait?.id === id && wait.revision > revision && waits.length < JOB_WAITS_MAX) {
      const later = wait;
      waits.push(later);
      wait = this.endedInOrder.lastWhile((each) => bySequence(each, later) < 0);
    }
    return waits.reverse();
  }

  /**
   * The wait to end next, if the job has waits that can receive a signal: the one whose signal was sent first, or else one whose
   * deadline had passed by then.
   */
  firstToEnd(id: string, nowMs: number): PendingWait | undefined {
    const reception = this.receptions.firstAfter((each) => each.wait.id < id);
    if (reception?.wait.id !== id) return undefined;
    return this.firstOverdue(id, Math.min(reception.signal.sentMs, nowMs)) ?? reception.wait;
  }

  /** The job's pending wait with the earliest deadline, if that is before this time. */
  firstOverdue(id: string, timeMs: number): PendingWait | undefined {
    const timed = this.deadlines.firstAfter((each) => each.id < id);
    return timed?.id === id && this.deadlineMs(timed) < timeMs ? timed : undefined;
  }

  /** The keys of the signals that the job has not received, relative to the queue's prefix. */
  signalKeysOf(id: string): readonly string[] {
    // Each wait can give a signal back.
    const max = JOB_SIGNALS_MAX + (this.table.rules.withdrawsWaits ? JOB_WAITS_MAX : 0);
    const signals = this.signalCounts.has(id) ? itemsOf(this.signals, id, max) : [];
    return signals.map(({ name, number }) => signalKey(id, name, number));
  }

  /** Returns the signal that this wait receives now: the oldest of its name, unless an older wait is entitled to it. */
  signalFor(wait: PendingWait): Signal | undefined {
    if (wait.signal === null) return undefined;
    const item = { id: wait.id, name: wait.signal };
    const signal = this.signals.firstAfter((each) => byName(each, item) < 0);
    const isMatch = signal !== undefined && byName(signal, item) === 0;
    return isMatch && this.firstReceiverOf(item) === wait ? signal : undefined;
  }

  /** The highest number among a job's signals of one name, or 0. */
  lastSignalNumber(item: JobItem): number {
    const last = this.signals.lastWhile((each) => byName(each, item) <= 0);
    return last !== undefined && byName(last, item) === 0 ? last.number : 0;
  }

  /** Returns the job's keys, relative to the queue's prefix. Keys that a client wrote beyond the limits are left out. */
  keysOf(id: string): readonly string[] {
    if (!this.hasKeysOf(id)) return [];
    const withdrawn =
      this.withdrawnCount(id) > 0 ? itemsOf(this.withdrawn, id, JOB_WAITS_MAX + this.exemptCount(id)) : [];
    return [
      ...(this.links.has(id) ? [`parent/${id}`] : []),
      ...this.signalKeysOf(id),
      ...[...this.pendingOf(id), ...this.endedOf(id), ...withdrawn].map(({ name }) => waitKey(id, name)),
    ];
  }

  /** Indexes the key of a wait. Null means that it was deleted. */
  setWait(key: JobItem, wait: PendingWait | EndedWait | null): void {
    const previous = this.pending.get(key) ?? this.ended.get(key);
    if (previous?.state === 'pending') this.removePending(previous);
    else if (previous !== undefined) this.ended.delete(previous);
    if (wait?.state === 'pending') this.addPending(wait);
    else if (wait !== null) this.ended.add(wait);
    if (previous?.state === 'ended') this.endedInOrder.delete(previous);
    if (wait?.state === 'ended') this.endedInOrder.add(wait);
    if (previous !== undefined && hasResult(previous)) this.results.delete(previous);
    if (wait !== null && hasResult(wait)) this.results.add(wait);
    if (previous !== undefined) this.clocks.delete(latestEventOf(previous));
    if (wait !== null) this.clocks.add(latestEventOf(wait));
    addTo(this.waitCounts, key.id, Number(wait !== null) - Number(previous !== undefined));
    this.onDoneChanged(key.id);
  }

  setWithdrawn(key: JobItem, isWithdrawn: boolean): void {
    const before = this.withdrawn.size;
    if (isWithdrawn) this.withdrawn.add(key);
    else if (before > 0) this.withdrawn.delete(key);
    addTo(this.withdrawnCounts, key.id, this.withdrawn.size - before);
    if (key.name.startsWith(CALL_RECORD_PREFIX))
      addTo(this.callRecordCounts, key.id, this.withdrawn.size - before);
  }

  /** Indexes the key of a signal. A null time means that it was deleted. */
  setSignal(key: Omit<Signal, 'sentMs'>, sentMs: number | null): void {
    const before = this.signals.size;
    const previous = this.signals.get(key);
    if (previous !== undefined) this.clocks.delete({ ...key, timeMs: previous.sentMs });
    if (sentMs !== null) this.clocks.add({ ...key, timeMs: sentMs });
    this.signals.delete(key);
    if (sentMs !== null) this.signals.add({ ...key, sentMs });
    addTo(this.signalCounts, key.id, this.signals.size - before);
    this.refreshReceiver(this.firstReceiverOf(key));
  }

  onDoneChanged(id: string): void {
    if (this.isDone(id) && this.firstPendingOf(id) !== undefined) this.abandoned.add(id);
    else this.abandoned.delete(id);
  }

  /** Records whether a pending wait can end without its timeout. */
  setCanEnd(wait: PendingWait, canEnd: boolean): void {
    this.unschedule(wait);
    const dueMs = canEnd ? AT_ONCE : wait.untilMs;
    if (dueMs === null) return;
    const entry = { wait, dueMs };
    this.due.add(entry);
    this.dueEntries.set(wait, entry);
  }

  private addPending(wait: PendingWait): void {
    this.pending.add(wait);
    if (wait.untilMs !== null) this.deadlines.add(wait);
    if (wait.signal === null) return this.setCanEnd(wait, false);
    const formerFirst = this.firstReceiverOf({ id: wait.id, name: wait.signal });
    this.receivers.add(wait);
    this.refreshReceiver(formerFirst);
    this.refreshReceiver(wait);
  }

  private removePending(wait: PendingWait): void {
    this.pending.delete(wait);
    if (wait.untilMs !== null) this.deadlines.delete(wait);
    this.unschedule(wait);
    if (wait.signal === null) return;
    this.receivers.delete(wait);
    this.setReception(wait, undefined);
    this.refreshReceiver(this.firstReceiverOf({ id: wait.id, name: wait.signal }));
  }

  private refreshReceiver(wait: PendingWait | undefined): void {
    if (wait === undefined) return;
    const signal = this.signalFor(wait);
    this.setCanEnd(wait, signal !== undefined);
    this.setReception(wait, signal);
  }

  private setReception(wait: PendingWait, signal: Signal | undefined): void {
    const previous = this.receptionOf.get(wait);
    if (previous !== undefined) this.receptions.delete(previous);
    this.receptionOf.delete(wait);
    if (signal === undefined) return;
    const reception = { wait, signal };
    this.receptions.add(reception);
    this.receptionOf.set(wait, reception);
  }

  private unschedule(wait: PendingWait): void {
    const entry = this.dueEntries.get(wait);
    if (entry === undefined) return;
    this.due.delete(entry);
    this.dueEntries.delete(wait);
  }

  /** The oldest of a job's waits for the signal `name`. */
  private firstReceiverOf({ id, name }: JobItem): PendingWait | undefined {
    const wait = this.receivers.firstAfter((each) =>
      each.id === id ? (each.signal ?? '') < name : each.id < id,
    );
    return wait?.id === id && wait.signal === name ? wait : undefined;
  }
}

function hasResult(wait: PendingWait | EndedWait): wait is WaitWithResult {
  return wait.state === 'ended' && wait.child !== null && wait.childOutcome !== 'canceled';
}

function latestEventOf(wait: PendingWait | EndedWait): TimedEvent {
  return { id: wait.id, name: wait.name, timeMs: wait.state === 'ended' ? wait.endMs : wait.sinceMs };
}

function bySequence(a: EndedWait, b: EndedWait): number {
  return compareText(a.id, b.id) || a.sequence - b.sequence || byName(a, b);
}

/** The order of the log (J11). The numbers alone would not do: those of 0.5.0 count per name, and a load keeps foreign ones. */
function bySending({ wait: a, signal: x }: Reception, { wait: b, signal: y }: Reception): number {
  return compareText(a.id, b.id) || x.sentMs - y.sentMs || x.number - y.number || byName(a, b);
}

function byJob(a: JobRef, b: JobRef): number {
  return compareText(a.queue, b.queue) || compareText(a.id, b.id);
}

function byName(a: JobItem, b: JobItem): number {
  return compareText(a.id, b.id) || compareText(a.name, b.name);
}

/** The first `max` items of one job. */
function itemsOf<Item extends JobItem>(set: Pick<SortedSet<Item>, 'range'>, id: string, max: number): Item[] {
  return [...set.range((each) => compareText(each.id, id)).take(max)];
}

/** Changes a count, and keeps no entry for 0. */
function addTo(counts: Map<string, number>, id: string, delta: number): void {
  const count = (counts.get(id) ?? 0) + delta;
  if (count === 0) counts.delete(id);
  else counts.set(id, count);
}
