/**
 * While this replica lags behind, tells all its peers how far it has caught up, so that none truncates early the slots
 * that it still needs (lagging-peers.ts). All of them must know, because it may fetch its next page from any.
 */
import type { Slot } from '@kvd/paxos';
import type { ReplicaContext } from '../replica-context.js';
import type { SnapshotReceiver } from './snapshot-receiver.js';

const REPORT_INTERVAL_MS = 1_000;

export interface CatchUpReporterDependencies
  extends Pick<ReplicaContext, 'node' | 'logDriver' | 'neighbors' | 'traffic' | 'toTicks'> {
  readonly receiver: Pick<SnapshotReceiver, 'progress'>;
}

export class CatchUpReporter {
  private ticks = 0;
  /** What the peers knew to be chosen one interval ago. Messages in flight do not explain a lag behind this slot. */
  private expectedThrough: Slot = 0;
  private wasBehind = false;
  private isLinkBacklogged = false;

  constructor(private readonly deps: CatchUpReporterDependencies) {}

  /** The news of chosen slots is queued on the link from the leader, so this replica lags by more than it knows. */
  onLinkBacklogged(): void {
    this.isLinkBacklogged = true;
  }

  tick(): void {
    const { node, neighbors, toTicks } = this.deps;
    this.ticks += 1;
    if (this.ticks % toTicks(REPORT_INTERVAL_MS) !== 0) return;
    const isBehind =
      node.chosenThrough < this.expectedThrough || this.isInLongTransfer || this.isLinkBacklogged;
    this.isLinkBacklogged = false;
    if (isBehind || this.wasBehind) this.report(isBehind);
    this.wasBehind = isBehind;
    this.expectedThrough = Math.max(0, ...neighbors.ids.map((id) => node.peerChosenThrough(id)));
  }

  private get isInLongTransfer(): boolean {
    const { receiver, toTicks } = this.deps;
    return (receiver.progress?.ticks ?? 0) >= toTicks(REPORT_INTERVAL_MS);
  }

  private report(isBehind: boolean): void {
    const { logDriver, receiver, neighbors, traffic } = this.deps;
    const slot = Math.max(logDriver.chosenThrough, receiver.progress?.slot ?? 0);
    const snapshotBytes = receiver.progress?.bytes ?? 0;
    for (const id of neighbors.ids)
      traffic.send(id, { type: 'catch-up-progress', slot, snapshotBytes, isBehind });
  }
}
