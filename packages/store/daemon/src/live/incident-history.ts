/**
 * The incident history (leader outages, unreachable members, disk problems) as this replica observed it, for diagnosis
 * after the fact. GET /v1/hour reports it. The caller passes the current problems to sample() about once a second. An
 * incident opens when a problem first appears in a sample, and closes when the problem is gone.
 */

export interface Incident {
  /**
   * `new-leader`: leadership was transferred from one replica to another without an outage. `silent`: a member is
   * disconnected. `started`: this replica's process started.
   */
  readonly what: 'no-leader' | 'new-leader' | 'silent' | 'full-disk' | 'slow-disk' | 'started';
  /** The affected replica, or 0 for the whole cluster. */
  readonly replica: number;
  /** When the incident began, in ms since 1970. */
  readonly at: number;
  /** When it ended, or null if it is ongoing. */
  until: number | null;
  /** Set when a `no-leader` incident ends: the new leader. */
  leader?: number;
  /** For `no-leader` and `new-leader`: why the new leader started its election. Empty if this replica does not know. */
  why?: string;
}

/** The problems at this moment. */
export interface ProblemSnapshot {
  /** The leader's id, or 0 if no leader is known. */
  readonly leader: number;
  /** Why the leader campaigned, if this replica knows. */
  readonly why: string;
  /** The members that this replica is not connected to. */
  readonly disconnected: readonly number[];
  readonly hasFullDisk: boolean;
  readonly hasSlowDisk: boolean;
}

/** Identifies a problem: its kind, and the replica that has it. */
type Problem = Pick<Incident, 'what' | 'replica'>;

const INCIDENTS_MAX = 200;
/** A problem that recurs within this time counts as the same incident, except for `no-leader`. */
const MERGE_MS = 5_000;
/** A grace period after startup, during which the replica has not yet connected to the others. */
const STARTUP_GRACE_MS = 5_000;

export class IncidentHistory {
  #incidents: Incident[] = [];
  readonly #self: number;
  readonly #startedMs: number;
  /** The leader at the last sample, or 0 if none was known. */
  #leader = 0;

  constructor(self: number, startedMs: number) {
    this.#self = self;
    this.#startedMs = startedMs;
    this.#incidents.push({ what: 'started', replica: self, at: startedMs, until: startedMs });
  }

  get json(): readonly Incident[] {
    return this.#incidents;
  }

  sample(current: ProblemSnapshot, nowMs: number): void {
    if (nowMs - this.#startedMs < STARTUP_GRACE_MS) return;
    const { leader, why } = current;
    const isTransfer = leader !== 0 && this.#leader !== 0 && leader !== this.#leader;
    if (isTransfer) this.#add({ what: 'new-leader', replica: leader, at: nowMs, until: nowMs, why });
    this.#leader = leader;
    const problems = this.#problemsIn(current);
    for (const problem of problems) this.#ensureOpen(problem, nowMs);
    // Close the incidents whose problem is gone.
    for (const incident of this.#incidents) {
      if (incident.until !== null || problems.some((problem) => isSameProblem(problem, incident))) continue;
      incident.until = nowMs;
      if (incident.what === 'no-leader') {
        incident.leader = leader;
        incident.why = why;
      }
    }
  }

  #problemsIn({ leader, disconnected, hasFullDisk, hasSlowDisk }: ProblemSnapshot): Problem[] {
    const problems: Problem[] = [];
    if (leader === 0) problems.push({ what: 'no-leader', replica: 0 });
    for (const replica of disconnected) problems.push({ what: 'silent', replica });
    if (hasFullDisk) problems.push({ what: 'full-disk', replica: this.#self });
    if (hasSlowDisk) problems.push({ what: 'slow-disk', replica: this.#self });
    return problems;
  }

  /** Unless the problem has an open incident, reopens one that has just ended, or adds a new one. */
  #ensureOpen(problem: Problem, nowMs: number): void {
    const latest = this.#incidents.findLast((incident) => isSameProblem(problem, incident));
    if (latest !== undefined) {
      if (latest.until === null) return;
      if (problem.what !== 'no-leader' && nowMs - latest.until < MERGE_MS) {
        latest.until = null;
        return;
      }
    }
    this.#add({ ...problem, at: nowMs, until: null });
  }

  /** Appends an incident, and drops the oldest beyond INCIDENTS_MAX. */
  #add(incident: Incident): void {
    this.#incidents = [...this.#incidents, incident].slice(-INCIDENTS_MAX);
  }
}

function isSameProblem(a: Problem, b: Problem): boolean {
  return a.what === b.what && a.replica === b.replica;
}
