/**
 * Selects the replica from which `kvctl archive run` streams the log. The archive needs a particular slot (log
 * position) next, but replicas truncate their logs, so not every replica may still have it. The choice is based on a
 * status report from each replica, in which `chosenThrough` is the last slot that it knows to be committed.
 */
import type { ArchiveIdentity } from '../files/archive-directory.js';
import { ClusterClock } from './cluster-clock.js';
import type { ReplicaClient, StatusReport } from './ports.js';

export interface Source extends ArchiveIdentity {
  readonly address: string;
}

/** The replica to read from, or the reason that none is usable now. */
export type SourceSelection =
  | { readonly type: 'source'; readonly source: Source }
  /**
   * Every reachable replica has truncated its log past the slot. `missing` lists the members that did not respond and
   * may still have it.
   */
  | { readonly type: 'cut'; readonly source: Source; readonly missing: readonly string[] }
  /** No replica responds, or none of those that do has data. `isRefused`: waiting will not change that. */
  | { readonly type: 'nobody'; readonly reason: string; readonly isRefused: boolean };

/** A replica that failed is ranked last for this long. */
const FAILURE_PENALTY_MS = 30_000;
/** A replica counts as lagging only if it is more than this many slots behind the most advanced one. */
const LAG_TOLERANCE_SLOTS = 1_000;

export class SourceSelector {
  readonly clock = new ClusterClock();
  /** The last known members. They are contacted when none of the endpoints responds. */
  #members: readonly string[] = [];
  /** When streaming from each address last failed. */
  readonly #failedMs = new Map<string, number>();
  /** The slots that each address has refused to send, as one with a hole in its log does. */
  readonly #lackedSlots = new Map<string, Set<number>>();

  constructor(
    private readonly client: ReplicaClient,
    private readonly endpoints: readonly string[],
  ) {}

  recordLackedSlot(address: string, slot: number): void {
    this.#lackedSlots.set(address, (this.#lackedSlots.get(address) ?? new Set<number>()).add(slot));
  }

  recordFailure(address: string): void {
    this.#failedMs.set(address, performance.now());
  }

  /**
   * Selects a replica, preferring followers to keep load off the leader. `neededSlot` is the first slot to stream, or
   * null for any. `clusterId` is the archive's cluster, or '' for any. A replica of another cluster is returned only if
   * none of the right cluster is usable, so that the caller can report the mismatch.
   */
  async find(neededSlot: number | null, clusterId: string): Promise<SourceSelection> {
    const reports = await this.poll(clusterId);
    const reachable = reports.filter((report) => report.reachable);
    if (reachable.length > 0) this.#members = reports.map(({ address }) => address);
    const withState = reachable.filter(hasState);
    const sameCluster = withState.filter(
      (report) => clusterId === '' || textOf(report, 'clusterId') === clusterId,
    );
    const highestChosenSlot = Math.max(0, ...sameCluster.map((report) => numberOf(report, 'chosenThrough')));
    const rankOf = (report: StatusReport): number => this.#rank(report, highestChosenSlot);
    const candidates = sameCluster.length > 0 ? sameCluster : withState;
    const ranked = candidates.sort((a, b) => rankOf(a) - rankOf(b));
    const [best] = ranked;
    if (best === undefined)
      return { type: 'nobody', reason: reasonOf(reports), isRefused: areAllRefusing(reports) };
    const bestWithSlot =
      neededSlot === null
        ? best
        : ranked.find(
            (report) =>
              this.#lackedSlots.get(report.address)?.has(neededSlot) !== true &&
              canStreamFrom(report, neededSlot, highestChosenSlot),
          );
    if (bestWithSlot !== undefined) return { type: 'source', source: sourceOf(bestWithSlot) };
    const missing = reports.filter((report) => !report.reachable).map(({ address }) => address);
    return { type: 'cut', source: sourceOf(best), missing };
  }

  /** Asks all replicas for their status, and sets the clock by those of this cluster. */
  async poll(clusterId: string): Promise<readonly StatusReport[]> {
    const reports = await this.client.statuses([...new Set([...this.endpoints, ...this.#members])]);
    const members = reports.filter((report) => clusterId === '' || textOf(report, 'clusterId') === clusterId);
    this.clock.observe(members.map((report) => numberOf(report, 'wallMs')).filter((wallMs) => wallMs > 0));
    return reports;
  }

  /** Lower is better. In order of importance: no recent failure, ready and not lagging, not the leader. */
  #rank(report: StatusReport, highestChosenSlot: number): number {
    const failedMs = this.#failedMs.get(report.address) ?? Number.NEGATIVE_INFINITY;
    const hasFailedRecently = performance.now() - failedMs < FAILURE_PENALTY_MS;
    const isBehind = numberOf(report, 'chosenThrough') < highestChosenSlot - LAG_TOLERANCE_SLOTS;
    const isReady = report.status['ready'] === true && !isBehind;
    return (hasFailedRecently ? 4 : 0) + (isReady ? 0 : 2) + (textOf(report, 'role') === 'leader' ? 1 : 0);
  }
}

function sourceOf(report: StatusReport): Source {
  const service = textOf(report, 'service') === 'kvd/log' ? 'kvd/log' : 'kvd';
  return { address: report.address, clusterId: textOf(report, 'clusterId'), service };
}

/** True if the replica can stream its log from `slot` on. */
function canStreamFrom(report: StatusReport, slot: number, highestChosenSlot: number): boolean {
  // A removed or lagging replica may seem to retain the slot only because its log never got that far. So require that
  // the replica has reached the slot, or is as advanced as any other.
  const isFarEnough = numberOf(report, 'chosenThrough') >= Math.min(slot, highestChosenSlot);
  return isFarEnough && firstSlotOf(report) <= slot;
}

/**
 * The first slot that the replica can send. If it retains truncated entries for an archive, they start at
 * `logKeptFrom`. Otherwise that field reads as 0, and the log starts after the last truncated slot, `cutThrough`.
 */
function firstSlotOf(report: StatusReport): number {
  return numberOf(report, 'logKeptFrom') || numberOf(report, 'cutThrough') + 1;
}

/** Roles that cannot be a source: a witness votes but stores no keys, and `founding` means still bootstrapping. */
const ROLES_WITHOUT_STATE: ReadonlySet<string> = new Set(['witness', 'founding', 'stopped']);

function hasState(report: StatusReport): boolean {
  return !ROLES_WITHOUT_STATE.has(textOf(report, 'role')) && textOf(report, 'clusterId') !== '';
}

function areAllRefusing(reports: readonly StatusReport[]): boolean {
  const candidates = reports.filter((report) => textOf(report, 'role') !== 'witness');
  return candidates.length > 0 && candidates.every((report) => report.isRefusedByLog === true);
}

function reasonOf(reports: readonly StatusReport[]): string {
  const reasonFor = (report: StatusReport): string =>
    report.error || textOf(report, 'reason') || textOf(report, 'role');
  return (
    reports.map((report) => `${report.address}: ${reasonFor(report)}`).join('; ') || 'no replica responds'
  );
}

function textOf({ status }: StatusReport, field: string): string {
  return typeof status[field] === 'string' ? status[field] : '';
}

function numberOf({ status }: StatusReport, field: string): number {
  return typeof status[field] === 'number' ? status[field] : 0;
}
