/** Finds the replica whose log an archive reads, as leaders and members change. */
import { askReplicas, numberOf, type Reach, type ReplicaReport, textOf } from '../replicas.js';

export interface Source {
  readonly address: string;
  readonly clusterId: string;
}

/** Why no replica can be read now, or the one to read. */
export type Found =
  | { readonly type: 'source'; readonly source: Source }
  /**
   * All replicas that answer have cut their logs above the slot. `missing`: members that did not answer, and
   * may still have it.
   */
  | { readonly type: 'cut'; readonly source: Source; readonly missing: readonly string[] }
  | { readonly type: 'nobody'; readonly reason: string };

/** Replicas that failed go to the end for this long. */
const SHUNNED_MS = 30_000;
/** A few slots are always under way. */
const BEHIND_SLOTS = 1_000;

export class Sources {
  readonly #options: Reach;
  /** The members as they were last seen. They are asked when none of the endpoints answers. */
  #members: readonly string[] = [];
  readonly #failedMs = new Map<string, number>();

  constructor(options: Reach) {
    this.#options = options;
  }

  failed(address: string): void {
    this.#failedMs.set(address, performance.now());
  }

  /**
   * Followers come first, to spare the leader. `slot`: the first one that is wanted; null: any. `clusterId`: replicas of
   * another one do not count as long as one of this cluster answers; empty: any.
   */
  async find(slot: number | null, clusterId: string): Promise<Found> {
    const { endpoints, timeoutMs, tls } = this.#options;
    const asked = [...new Set([...endpoints, ...this.#members])];
    const reports = await askReplicas(asked, timeoutMs, Math.min(timeoutMs, 1_000), tls);
    const reachable = reports.filter((report) => report.reachable);
    if (reachable.length > 0) this.#members = reports.map(({ address }) => address);
    const withState = reachable.filter(hasState);
    const own = withState.filter((report) => clusterId === '' || textOf(report, 'clusterId') === clusterId);
    const newest = Math.max(0, ...own.map((report) => numberOf(report, 'chosenThrough')));
    const rankOf = (report: ReplicaReport): number => this.#rank(report, newest);
    const usable = (own.length > 0 ? own : withState).sort((a, b) => rankOf(a) - rankOf(b));
    // A removed or late replica has not cut the slot only because it never had it.
    const reaches = (report: ReplicaReport): boolean =>
      slot === null || numberOf(report, 'chosenThrough') >= Math.min(slot, newest);
    const whole = usable.filter(
      (report) => slot === null || (firstSlotOf(report) <= slot && reaches(report)),
    );
    const best = whole[0] ?? usable[0];
    if (best === undefined) return { type: 'nobody', reason: reasonOf(reports) };
    const source = { address: best.address, clusterId: textOf(best, 'clusterId') };
    if (whole.length > 0) return { type: 'source', source };
    const missing = reports.filter((report) => !report.reachable).map(({ address }) => address);
    return { type: 'cut', source, missing };
  }

  #rank(report: ReplicaReport, newest: number): number {
    const failedMs = this.#failedMs.get(report.address) ?? Number.NEGATIVE_INFINITY;
    const isShunned = performance.now() - failedMs < SHUNNED_MS;
    const isBehind = numberOf(report, 'chosenThrough') < newest - BEHIND_SLOTS;
    const isReady = report.status['ready'] === true && !isBehind;
    return (isShunned ? 4 : 0) + (isReady ? 0 : 2) + (textOf(report, 'role') === 'leader' ? 1 : 0);
  }
}

/** The first slot that the replica can send. */
function firstSlotOf(report: ReplicaReport): number {
  return numberOf(report, 'logKeptFrom') || numberOf(report, 'cutThrough') + 1;
}

const WITHOUT_STATE: ReadonlySet<string> = new Set(['witness', 'founding', 'stopped']);

function hasState(report: ReplicaReport): boolean {
  return !WITHOUT_STATE.has(textOf(report, 'role')) && textOf(report, 'clusterId') !== '';
}

function reasonOf(reports: readonly ReplicaReport[]): string {
  const reasons = reports.map(
    (report) => `${report.address}: ${report.error || textOf(report, 'reason') || textOf(report, 'role')}`,
  );
  return reasons.join('; ') || 'no replica answers';
}
