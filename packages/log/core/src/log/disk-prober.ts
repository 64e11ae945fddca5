/**
 * Keeps the measured latency of the log current in an idle cluster, with an empty synced write once a second. A pause in
 * the writes says nothing about a disk, so it is probed whenever leadership depends on the result:
 *
 * - while it is known to be slow, to notice when it recovers;
 * - while the leader preference ranks this voter above the leader, to notice when it has become slow.
 */
import type { ReplicaContext } from '../replica-context.js';

/** From this write latency on, a disk counts as slow until a later write shows otherwise. */
export const SLOW_WRITE_MS = 50;
const PROBE_INTERVAL_MS = 1_000;

export interface DiskProberDependencies
  extends Pick<ReplicaContext, 'node' | 'logDriver' | 'slowMs' | 'toTicks'> {
  readonly isPreferredToLeader: () => boolean;
}

export class DiskProber {
  /** The number of the last write, and the ticks since it completed. */
  private writeNumber = 0;
  private idleTicks = 0;

  constructor(private readonly deps: DiskProberDependencies) {}

  tick(): void {
    const { node, logDriver, slowMs, toTicks, isPreferredToLeader } = this.deps;
    this.idleTicks = logDriver.writeNumber === this.writeNumber ? this.idleTicks + 1 : 0;
    this.writeNumber = logDriver.writeNumber;
    if (this.idleTicks < toTicks(PROBE_INTERVAL_MS) || !logDriver.isWritable) return;
    this.idleTicks = 0;
    if (slowMs() >= SLOW_WRITE_MS || isPreferredToLeader()) node.step({ type: 'try-log' });
  }
}
