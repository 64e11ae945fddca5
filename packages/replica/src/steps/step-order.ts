/**
 * Merges the recorded steps of several replicas into a causally consistent order. It does no I/O, and is used by the
 * server, the console and tests.
 *
 * Each replica reports its own steps in order, but by its own clock, with a delay, and not always. So a step waits here
 * until its causes have been emitted (causesOf). If a cause does not arrive in time, it is considered lost, and the
 * step is marked `untold`.
 */

/** `at` is on a clock common to all replicas, and later than every step that led to this one. */
export type Ordered<S extends ReportedStep> = S & {
  /** True if the cause of this step was not reported: its report is late, or was lost. */
  readonly untold?: true;
};

interface StepTiming {
  readonly replica: number;
  readonly atMs: number;
  /** When the step was emitted, on the common clock; null while it is waiting. */
  shownMs: number | null;
}

interface QueuedStep<S> {
  readonly step: S;
  readonly moment: StepTiming;
  readonly causes: readonly StepName[];
  readonly names: readonly StepName[];
  readonly heardMs: number;
}

/**
 * Replicas report their steps in batches every 100 ms. After this time, most steps that happened at the same moment
 * have been reported.
 */
const SETTLED_MS = 200;
/** A step waits no longer than this for its causes. */
export const CAUSE_TIMEOUT_MS = 1_000;
/** The minimum time between two steps on one replica, or between a cause and its effect. */
const TICK_MS = 0.001;
const NAMES_KEPT = 50_000;

export class StepOrder<S extends ReportedStep> {
  readonly #queues = new Map<number, QueuedStep<S>[]>();
  readonly #lastMs = new Map<number, number>();
  readonly #reported = new Map<StepName, StepTiming>();
  /** Steps that were reported before their causes, by the name of the cause. */
  readonly #early = new Map<StepName, StepTiming[]>();
  /** The names that forwarded requests have at the leader. */
  readonly #forwardedAs = new Map<string, string>();
  readonly #clocks = new ClockShifts();

  get isEmpty(): boolean {
    return [...this.#queues.values()].every((queue) => queue.length === 0);
  }

  /** @param steps the steps of each replica, in the order in which they happened there */
  add(steps: readonly S[], nowMs: number): void {
    for (const step of steps) this.#add(step, nowMs);
    for (const map of [this.#reported, this.#early, this.#forwardedAs]) forgetOldest(map);
  }

  /**
   * Returns at most `max` steps that can be emitted now.
   * @param nowMs Infinity if no more steps will arrive
   */
  take(nowMs: number, max = Number.POSITIVE_INFINITY): Ordered<S>[] {
    const taken: Ordered<S>[] = [];
    while (taken.length < max) {
      const next = this.#next(nowMs);
      if (next === null) break;
      taken.push(this.#show(next));
    }
    return taken;
  }

  #add(step: S, heardMs: number): void {
    const { type, replica = 0, request = '', as = '' } = step;
    if (type === 'forwarded') this.#forwardedAs.set(request, as);
    // The replica now leads and handles the request itself, or it was restarted and reuses the name for another
    // request.
    const own = type === 'read' || type === 'received' ? [request] : (step.requests ?? []);
    for (const name of own) this.#forwardedAs.delete(name);
    // Since release 0.2.0, leaders report the votes that they counted. For older ones it is enough that their proposal
    // was reported.
    const decided = type === 'chosen' && (step.votes !== undefined || this.#reported.has(proposalOf(step)));
    const causes = causesOf(step, decided, this.#forwardedAs.get(request));
    const names = namesOf(step, decided);
    const timing: StepTiming = { replica, atMs: step.at, shownMs: null };
    for (const name of causes) {
      const cause = this.#reported.get(name);
      if (cause !== undefined) this.#clocks.compare(cause, timing);
      else this.#early.set(name, [...(this.#early.get(name) ?? []), timing]);
    }
    for (const name of names) {
      // A restarted replica reuses request names. A slot has only one history.
      if (this.#reported.has(name) && step.slot !== undefined) continue;
      this.#reported.set(name, timing);
      // Steps that were emitted without their cause long ago belong to an earlier request with this name.
      const isLate = ({ shownMs }: StepTiming): boolean =>
        shownMs !== null && Math.abs(step.at - shownMs) > 2 * CAUSE_TIMEOUT_MS;
      if (step.request !== undefined)
        this.#early.set(name, this.#early.get(name)?.filter((each) => !isLate(each)) ?? []);
      for (const effect of this.#early.get(name) ?? []) this.#clocks.compare(timing, effect);
    }
    const queue = this.#queues.get(replica) ?? [];
    queue.push({ step, moment: timing, causes, names, heardMs });
    this.#queues.set(replica, queue);
  }

  /** The earliest step that is not waiting for a cause or, if there is none, a step that has waited too long. */
  #next(nowMs: number): QueuedStep<S> | null {
    const free = this.#earliest(nowMs - SETTLED_MS, (head) => this.#isFree(head));
    if (free !== null) return free;
    const late = this.#earliest(nowMs - CAUSE_TIMEOUT_MS, () => true);
    return late === null ? null : this.#blockerOf(late);
  }

  /** Compares the first steps of all replicas, and returns the earliest that was received by that time. */
  #earliest(heardByMs: number, isEligible: (head: QueuedStep<S>) => boolean): QueuedStep<S> | null {
    let earliest: QueuedStep<S> | null = null;
    let earliestMs = Number.POSITIVE_INFINITY;
    for (const [replica, queue] of this.#queues) {
      const head = queue[0];
      if (head === undefined || head.heardMs > heardByMs) continue;
      const atMs = head.moment.atMs + this.#clocks.of(replica);
      if (atMs >= earliestMs || !isEligible(head)) continue;
      earliest = head;
      earliestMs = atMs;
    }
    return earliest;
  }

  /** Steps may wait for each other in a chain. Returns the one at its end, which blocks all the others. */
  #blockerOf(late: QueuedStep<S>): QueuedStep<S> {
    const seen = new Set([late]);
    for (let blocker = late; ; ) {
      const cause = blocker.causes
        .map((name) => this.#reported.get(name))
        .find((told) => told?.shownMs === null);
      const next = cause === undefined ? undefined : this.#queues.get(cause.replica)?.[0];
      if (next === undefined || seen.has(next)) return blocker;
      seen.add(next);
      blocker = next;
    }
  }

  #show(waiting: QueuedStep<S>): Ordered<S> {
    const { step, moment: timing, causes, names } = waiting;
    const { replica } = timing;
    const isUntold = !this.#isFree(waiting);
    this.#queues.get(replica)?.shift();
    const before = causes.map((name) => this.#reported.get(name)?.shownMs ?? Number.NEGATIVE_INFINITY);
    const after = names.flatMap((name) => this.#early.get(name) ?? []);
    const earliest = Math.max(this.#lastMs.get(replica) ?? 0, ...before) + TICK_MS;
    // When a step is reported very late, steps that it caused may already have been emitted.
    const latest = Math.min(...after.map(({ shownMs }) => shownMs ?? Number.POSITIVE_INFINITY)) - TICK_MS;
    const at = rounded(Math.max(earliest, Math.min(latest, timing.atMs + this.#clocks.of(replica))));
    timing.shownMs = at;
    this.#lastMs.set(replica, at);
    return isUntold ? { ...step, at, untold: true } : { ...step, at };
  }

  /** True if all causes of the step have been emitted. */
  #isFree({ causes }: QueuedStep<S>): boolean {
    return causes.every((name) => typeof this.#reported.get(name)?.shownMs === 'number');
  }
}

function rounded(ms: number): number {
  return Math.round(ms * 1000) / 1000;
}

function forgetOldest(map: Map<string, unknown>): void {
  for (const name of map.keys()) {
    if (map.size <= NAMES_KEPT) return;
    map.delete(name);
  }
}

// The happens-before relation between steps, including across replicas. A step that causes others has names, and a step
// that it causes refers to one of those names.

/** The fields of a step (LIVE.md) that matter here. */
export interface ReportedStep {
  readonly type: string;
  /** Time in ms by the clock of the replica. */
  readonly at: number;
  readonly replica?: number;
  readonly slot?: number;
  readonly ballot?: string;
  readonly request?: string;
  /** The requests in a batch. */
  readonly requests?: readonly string[];
  readonly as?: string;
  readonly from?: number | string;
  readonly to?: number;
  readonly votes?: readonly number[];
  readonly error?: string | null;
}

/** Identifies a forwarded request, or a step that causes another. */
export type StepName = string;

/** Errors with which a replica may give up on a forwarded request without a response from the leader. */
const GAVE_UP: ReadonlySet<unknown> = new Set(['KVD_TIMEOUT', 'KVD_OUTCOME_UNKNOWN', 'KVD_UNAVAILABLE']);

/**
 * The names of a step.
 * @param decided true if the step is the first on any replica to establish that a slot is chosen
 */
function namesOf(step: ReportedStep, decided: boolean): StepName[] {
  const { type, replica, slot, ballot, request, as } = step;
  switch (type) {
    case 'forwarded':
      return [`passed on ${as}`];
    case 'answered':
      return [`answered ${request}`];
    case 'proposed':
      return [`proposed ${slot} ${ballot}`, proposalOf(step)];
    case 'durable':
      return [`durable ${slot} ${ballot} ${replica}`];
    case 'chosen':
      return decided ? [`chosen ${slot}`] : [];
    case 'preparing':
      return [`preparing ${ballot}`];
    case 'promised':
      return [`promised ${ballot} ${replica}`];
    default:
      return [];
  }
}

/**
 * The names of the steps on other replicas that happened before this one. Those on its own replica were reported before
 * it anyway.
 *
 * @param forwardedAs the leader's name for the request that is answered, or undefined if it was not forwarded
 */
function causesOf(step: ReportedStep, decided: boolean, forwardedAs: string | undefined): StepName[] {
  const { type, replica, slot, ballot = '', request, from, to, votes = [], error } = step;
  switch (type) {
    case 'received':
      return typeof from === 'number' ? [`passed on ${request}`] : [];
    case 'answered':
      return forwardedAs === undefined || GAVE_UP.has(error) ? [] : [`answered ${forwardedAs}`];
    case 'accepted':
      return isOf(ballot, replica) ? [] : [`proposed ${slot} ${ballot}`];
    case 'chosen':
      return decided ? votes.map((id) => `durable ${slot} ${ballot} ${id}`) : [`chosen ${slot}`];
    case 'applied':
      return [`chosen ${slot}`];
    case 'promised':
      return to === replica ? [] : [`preparing ${ballot}`];
    case 'leading':
      return votes.map((id) => `promised ${ballot} ${id}`);
    default:
      return [];
  }
}

/** The name that a replica's proposal has, at whatever ballot. */
function proposalOf({ slot, replica }: ReportedStep): StepName {
  return `proposed ${slot} by ${replica}`;
}

/** A ballot is `counter.replica`. */
function isOf(ballot: string, replica: number | undefined): boolean {
  return ballot.endsWith(`.${replica}`);
}

/** When something happened, by the clock of its replica. */
export interface StepTimestamp {
  readonly replica: number;
  readonly atMs: number;
}

/** Times have three decimal places. */
const TOLERANCE_MS = 0.0005;

/**
 * Clock skew correction: finds by how much the replicas' clocks must be shifted so that no step precedes its cause. A
 * clock is shifted only if it must be wrong, and then as little as possible.
 */
export class ClockShifts {
  /** The offset added to each replica's clock. It only grows, until a clock is found to have been reset. */
  #shifts = new Map<number, number>();
  /** For each pair of replicas, the shortest observed delay from the first to the second, by their clocks. */
  readonly #shortest = new Map<number, Map<number, number>>();

  of(replica: number): number {
    return this.#shifts.get(replica) ?? 0;
  }

  /** Records that the effect came after the cause. */
  compare(cause: StepTimestamp, effect: StepTimestamp): void {
    const { replica: from } = cause;
    const { replica: to } = effect;
    const ms = effect.atMs - cause.atMs;
    if (from === to || ms >= (this.#shortest.get(from)?.get(to) ?? Number.POSITIVE_INFINITY)) return;
    this.#note(from, to, ms);
    if (this.#move()) return;
    // No shifts fit all observations, so a clock has been reset in the meantime. Earlier observations are no longer
    // valid.
    this.#shortest.clear();
    this.#shifts = new Map();
    this.#note(from, to, ms);
    this.#move();
  }

  #note(from: number, to: number, ms: number): void {
    this.#shortest.set(from, (this.#shortest.get(from) ?? new Map<number, number>()).set(to, ms));
  }

  /**
   * Shifts clocks forward until no message has a negative delay. Returns false if that does not converge; nothing is
   * shifted then.
   */
  #move(): boolean {
    const shifts = new Map(this.#shifts);
    const replicas = new Set([...this.#shortest].flatMap(([from, ways]) => [from, ...ways.keys()]));
    for (let round = 0; round <= replicas.size; round += 1) {
      let isDone = true;
      for (const [from, ways] of this.#shortest)
        for (const [to, ms] of ways) {
          const leastMs = (shifts.get(from) ?? 0) - ms;
          if (leastMs <= (shifts.get(to) ?? 0) + TOLERANCE_MS) continue;
          shifts.set(to, leastMs);
          isDone = false;
        }
      if (!isDone) continue;
      this.#shifts = shifts;
      return true;
    }
    return false;
  }
}
