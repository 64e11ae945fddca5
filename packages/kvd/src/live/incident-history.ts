/**
 * The incident history (leader outages, unreachable members, disk problems) as this replica observed it, for diagnosis
 * after the fact. GET /v1/hour reports it.
 */

export interface Incident {
  /**
   * `new-leader`: leadership was transferred from one replica to another without an outage. `silent`: a member is
   * disconnected.
   */
  readonly what: 'no-leader' | 'new-leader' | 'silent' | 'full-disk' | 'slow-disk' | 'started';
  /** The affected replica, or 0 for the whole cluster. */
  readonly replica: number;
  readonly at: number;
  /** When it ended, or null if it is ongoing. */
  until: number | null;
  /** The leader afterward, and why it campaigned, if this replica knows. */
  leader?: number;
  why?: string;
}

/** The problems at this moment. */
export interface ProblemSnapshot {
  readonly leader: number;
  /** Why the leader campaigned, if this replica knows. */
  readonly why: string;
  /** The members that this replica is not connected to. */
  readonly disconnected: readonly number[];
  readonly hasFullDisk: boolean;
  readonly hasSlowDisk: boolean;
}

const INCIDENTS_MAX = 200;
/** A problem that recurs within this time counts as the same incident. */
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
    if (leader !== 0 && this.#leader !== 0 && leader !== this.#leader)
      this.#add({ what: 'new-leader', replica: leader, at: nowMs, until: nowMs, why });
    this.#leader = leader;
    const ongoing = [
      ...(current.leader === 0 ? [['no-leader', 0] as const] : []),
      ...current.disconnected.map((id) => ['silent', id] as const),
      ...(current.hasFullDisk ? [['full-disk', this.#self] as const] : []),
      ...(current.hasSlowDisk ? [['slow-disk', this.#self] as const] : []),
    ];
    for (const [what, replica] of ongoing) {
      const latest = this.#incidents.findLast((each) => each.what === what && each.replica === replica);
      if (
        latest !== undefined &&
        (latest.until === null || (what !== 'no-leader' && nowMs - latest.until < MERGE_MS))
      )
        latest.until = null;
      else this.#add({ what, replica, at: nowMs, until: null });
    }
    for (const incident of this.#incidents) {
      if (incident.until !== null) continue;
      if (ongoing.some(([what, replica]) => what === incident.what && replica === incident.replica)) continue;
      incident.until = nowMs;
      if (incident.what === 'no-leader') {
        incident.leader = leader;
        incident.why = why;
      }
    }
  }

  #add(incident: Incident): void {
    this.#incidents = [...this.#incidents.slice(1 - INCIDENTS_MAX), incident];
  }
}
