/**
 * Merges the live traces of several replicas into one sequence in which every effect follows its cause. A trace
 * consists of steps (step.ts in @kvd/log-core): events such as "proposed slot 17". The daemon and the console use it.
 * Callers pass reported steps to add(), and take() emits them in order.
 *
 * Causes and effects are matched by labels (`StepName` in happens-before.ts). For example, the leader's `chosen` step
 * for slot 17 provides the label `chosen 17`, and each replica's `applied` step for that slot waits for this label.
 *
 * Each replica reports its own steps in order, but by its own clock, with a delay, and some reports are lost. So a step
 * waits here until its causes have been emitted (causesOf). If a cause does not arrive in time, it is considered lost,
 * and the step is marked `untold` (the JSON name for "cause not reported").
 */
import { type ReportedStep, type StepName, namesOf, causesOf } from './happens-before.js';
import { ClockShifts } from './clock-shifts.js';

export type { ReportedStep };

/** `at` is on a clock common to all replicas, and later than every step that led to this one. */
export type OrderedStep<S extends ReportedStep> = S & {
  /** True if the cause of this step was not reported: its report is late, or was lost. */
  readonly untold?: true;
};

interface StepTiming {
  readonly replica: number;
  /** When the step happened, by the clock of its replica. */
  readonly atMs: number;
  /** When the step was emitted, on the common clock; null while it is waiting. */
  emittedMs: number | null;
}

interface QueuedStep<S> {
  readonly step: S;
  readonly timing: StepTiming;
  /** The labels of its causes, which must be emitted before it. */
  readonly waitsFor: readonly StepName[];
  /** The labels by which its effects wait for it. */
  readonly provides: readonly StepName[];
  readonly receivedMs: number;
}

/**
 * Every step is held for at least this long. Replicas report in batches every 100 ms, so by then most steps that
 * happened at the same moment on other replicas have arrived too.
 */
const HOLD_MS = 200;
/** A step waits no longer than this for its causes. */
export const CAUSE_TIMEOUT_MS = 1_000;
/** The minimum time between two steps on one replica, or between a cause and its effect. */
const STEP_GAP_MS = 0.001;
/** The size limit of each map that is keyed by label or request id. The oldest entries are dropped. */
const MAP_ENTRIES_MAX = 50_000;

export class StepOrder<S extends ReportedStep> {
  /** By replica, the steps that are not emitted yet, oldest first. */
  readonly #queues = new Map<number, QueuedStep<S>[]>();
  /** By replica, the time of its last emitted step, on the common clock. */
  readonly #lastEmittedMs = new Map<number, number>();
  /** The steps received so far, by each label that they provide. */
  readonly #timingsByLabel = new Map<StepName, StepTiming>();
  /** Steps that were reported before their causes, by the label of the cause. */
  readonly #earlyEffects = new Map<StepName, StepTiming[]>();
  /** Maps the id of a forwarded request on the follower, such as `2:7`, to its id on the leader, such as `2:f31`. */
  readonly #leaderRequestIds = new Map<string, string>();
  /** Estimates from pairs of cause and effect how far to shift each replica's clock to get one common clock. */
  readonly #clocks = new ClockShifts();

  get isEmpty(): boolean {
    return [...this.#queues.values()].every((queue) => queue.length === 0);
  }

  /** @param steps the steps of each replica, in the order in which they happened there */
  add(steps: readonly S[], nowMs: number): void {
    for (const step of steps) this.#add(step, nowMs);
    for (const map of [this.#timingsByLabel, this.#earlyEffects, this.#leaderRequestIds]) forgetOldest(map);
  }

  /**
   * Returns at most `max` steps that can be emitted now.
   * @param nowMs Infinity if no more steps will arrive
   */
  take(nowMs: number, max = Number.POSITIVE_INFINITY): OrderedStep<S>[] {
    const taken: OrderedStep<S>[] = [];
    while (taken.length < max) {
      const next = this.#next(nowMs);
      if (next === null) break;
      taken.push(this.#emit(next));
    }
    return taken;
  }

  #add(step: S, receivedMs: number): void {
    const { replica = 0, request = '' } = step;
    this.#trackForwarding(step);
    const isLeaderDecision = this.#isLeaderDecision(step);
    const waitsFor = causesOf(step, isLeaderDecision, this.#leaderRequestIds.get(request));
    const provides = namesOf(step, isLeaderDecision);
    const timing: StepTiming = { replica, atMs: step.at, emittedMs: null };
    for (const label of waitsFor) this.#registerEffect(label, timing);
    for (const label of provides) this.#registerCause(label, step, timing);
    const queue = this.#queues.get(replica) ?? [];
    queue.push({ step, timing, waitsFor, provides, receivedMs });
    this.#queues.set(replica, queue);
  }

  /** Keeps track of which requests are forwarded to the leader. */
  #trackForwarding(step: S): void {
    const { type, request = '', as: leaderRequestId = '' } = step;
    if (type === 'forwarded') this.#leaderRequestIds.set(request, leaderRequestId);
    // These requests no longer count as forwarded: the replica now leads and handles them itself, or it was restarted
    // and reuses their ids for other requests.
    const handledHere = type === 'read' || type === 'received' ? [request] : (step.requests ?? []);
    for (const requestId of handledHere) this.#leaderRequestIds.delete(requestId);
  }

  /**
   * True for the leader's `chosen` step, and false for that of a follower that was notified. Only the leader's has
   * `votes`.
   */
  #isLeaderDecision(step: S): boolean {
    return step.type === 'chosen' && step.votes !== undefined;
  }

  /** Pairs a step with the cause that has this label, to compare their clocks: now, or when the cause is reported. */
  #registerEffect(label: StepName, effect: StepTiming): void {
    const cause = this.#timingsByLabel.get(label);
    if (cause !== undefined) this.#clocks.observe(cause, effect);
    else this.#earlyEffects.set(label, [...(this.#earlyEffects.get(label) ?? []), effect]);
  }

  /** Records that the step provides this label, and pairs it with the effects that were reported before it. */
  #registerCause(label: StepName, step: S, timing: StepTiming): void {
    // The steps of a slot happen only once, so the first report counts. The label of a request can come again with a
    // new meaning, because a restarted replica reuses request ids.
    if (this.#timingsByLabel.has(label) && step.slot !== undefined) return;
    this.#timingsByLabel.set(label, timing);
    if (step.request !== undefined) this.#dropEffectsOfEarlierRequest(label, step.at);
    for (const effect of this.#earlyEffects.get(label) ?? []) this.#clocks.observe(timing, effect);
  }

  /** Effects that were emitted without their cause long ago belong to an earlier request with the same id. */
  #dropEffectsOfEarlierRequest(label: StepName, causeAtMs: number): void {
    const isRecent = ({ emittedMs }: StepTiming): boolean =>
      emittedMs === null || Math.abs(causeAtMs - emittedMs) <= 2 * CAUSE_TIMEOUT_MS;
    this.#earlyEffects.set(label, this.#earlyEffects.get(label)?.filter(isRecent) ?? []);
  }

  /** The earliest step that is not waiting for a cause or, if there is none, a step that has waited too long. */
  #next(nowMs: number): QueuedStep<S> | null {
    const ready = this.#earliest(nowMs - HOLD_MS, (head) => this.#areCausesEmitted(head));
    if (ready !== null) return ready;
    const overdue = this.#earliest(nowMs - CAUSE_TIMEOUT_MS, () => true);
    return overdue === null ? null : this.#blockerOf(overdue);
  }

  /** Of the steps at the heads of the queues, the earliest that is eligible and was received by `receivedByMs`. */
  #earliest(receivedByMs: number, isEligible: (head: QueuedStep<S>) => boolean): QueuedStep<S> | null {
    let earliest: QueuedStep<S> | null = null;
    let earliestMs = Number.POSITIVE_INFINITY;
    for (const [replica, queue] of this.#queues) {
      const head = queue[0];
      if (head === undefined || head.receivedMs > receivedByMs) continue;
      const atMs = head.timing.atMs + this.#clocks.shiftOf(replica);
      if (atMs >= earliestMs || !isEligible(head)) continue;
      earliest = head;
      earliestMs = atMs;
    }
    return earliest;
  }

  /** Steps may wait for each other in a chain. Returns the one at its end, which blocks all the others. */
  #blockerOf(overdue: QueuedStep<S>): QueuedStep<S> {
    const seen = new Set([overdue]);
    for (let blocker = overdue; ;) {
      const cause = blocker.waitsFor
        .map((label) => this.#timingsByLabel.get(label))
        .find((timing) => timing?.emittedMs === null);
      const next = cause === undefined ? undefined : this.#queues.get(cause.replica)?.[0];
      if (next === undefined || seen.has(next)) return blocker;
      seen.add(next);
      blocker = next;
    }
  }

  /** Removes the step from its queue, and gives it a time on the common clock between its causes and its effects. */
  #emit(queued: QueuedStep<S>): OrderedStep<S> {
    const { step, timing, waitsFor, provides } = queued;
    const { replica } = timing;
    const isCauseMissing = !this.#areCausesEmitted(queued);
    this.#queues.get(replica)?.shift();
    const causeTimesMs = waitsFor.map(
      (label) => this.#timingsByLabel.get(label)?.emittedMs ?? Number.NEGATIVE_INFINITY,
    );
    const earlyEffects = provides.flatMap((label) => this.#earlyEffects.get(label) ?? []);
    const earliestMs = Math.max(this.#lastEmittedMs.get(replica) ?? 0, ...causeTimesMs) + STEP_GAP_MS;
    // When a step is reported very late, steps that it caused may already have been emitted.
    const latestMs =
      Math.min(...earlyEffects.map(({ emittedMs }) => emittedMs ?? Number.POSITIVE_INFINITY)) - STEP_GAP_MS;
    const at = roundToMicroseconds(
      Math.max(earliestMs, Math.min(latestMs, timing.atMs + this.#clocks.shiftOf(replica))),
    );
    timing.emittedMs = at;
    this.#lastEmittedMs.set(replica, at);
    return isCauseMissing ? { ...step, at, untold: true } : { ...step, at };
  }

  /** True if all causes of the step have been emitted. */
  #areCausesEmitted({ waitsFor }: QueuedStep<S>): boolean {
    return waitsFor.every((label) => typeof this.#timingsByLabel.get(label)?.emittedMs === 'number');
  }
}

function roundToMicroseconds(ms: number): number {
  return Math.round(ms * 1000) / 1000;
}

function forgetOldest(map: Map<string, unknown>): void {
  for (const key of map.keys()) {
    if (map.size <= MAP_ENTRIES_MAX) return;
    map.delete(key);
  }
}
