/**
 * The snapshots that this replica sends to peers, and the one that it receives. It chooses the peer to ask, and backs off
 * after a failed attempt. Whether a snapshot may be installed, and what follows from it, is up to `StateManager`.
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import type { LogStatus } from '../api.js';
import { logBaseOf } from '../log/log-head.js';
import type { Retention } from '../log/retention.js';
import type { MembershipManager } from '../membership/membership.js';
import type { ReplicaContext } from '../replica-context.js';
import type { PeerMessage } from '../wire/peer-messages.js';
import { QUEUING_MS_MAX, SendWindow } from './send-window.js';
import { SnapshotReceiver, type SnapshotReceiverHandler } from './snapshot-receiver.js';
import { SnapshotSender } from './snapshot-sender.js';

export const SNAPSHOT_TIMEOUT_MS = 30_000;
/** The snapshot id of the single, empty chunk that `sendLogBase()` sends to a witness. */
const LOG_BASE_SNAPSHOT_ID = 1;

export interface SnapshotTransfersDependencies
  extends Pick<
    ReplicaContext,
    'options' | 'ports' | 'service' | 'tracer' | 'node' | 'logDriver' | 'neighbors' | 'traffic' | 'toTicks'
  > {
  readonly membership: Pick<MembershipManager, 'heldThrough'>;
  readonly retention: Retention;
}

export interface SnapshotTransfersHandler
  extends Pick<
    SnapshotReceiverHandler,
    | 'whyUnwanted'
    | 'delaysInstall'
    | 'beforeInstall'
    | 'divergence'
    | 'onStored'
    | 'onInstalled'
    | 'onAborted'
  > {
  maySend(): boolean;
  mayReceive(): boolean;
  /** True if a comparison with the peers has covered this replica's state at the slot (S12). */
  isAgreed(slot: Slot): boolean;
  /** Reading a snapshot for a peer has failed. */
  onUnreadable(error: Error): void;
}

export class SnapshotTransfers {
  readonly sender: SnapshotSender;
  readonly receiver: SnapshotReceiver;
  /** The peer that had nothing to offer to the last request for a snapshot, or else 0. */
  private lastPeerWithoutSnapshot: ReplicaId = 0;
  /**
   * The ticks to wait after an aborted transfer before requesting another snapshot. This applies when the slots that
   * the state needs next are truncated from our log. Repairs of a distrusted state have their own interval.
   */
  private backoffTicks = 0;

  constructor(
    private readonly deps: SnapshotTransfersDependencies,
    private readonly handler: SnapshotTransfersHandler,
  ) {
    const { options, service, neighbors } = deps;
    const { state } = deps.ports;
    const send = (to: ReplicaId, message: PeerMessage): void => void deps.traffic.send(to, message);
    const timeoutTicks = deps.toTicks(SNAPSHOT_TIMEOUT_MS);
    const electionTicks = deps.toTicks(options.electionTimeoutMs);
    this.sender = new SnapshotSender(
      state,
      timeoutTicks,
      send,
      (error) => handler.onUnreadable(error),
      deps.retention,
      (slot) => handler.isAgreed(slot),
      () => new SendWindow(deps.toTicks(QUEUING_MS_MAX)),
    );
    this.receiver = new SnapshotReceiver(
      { createInstaller: () => service.createInstaller?.() ?? state.createInstaller() },
      electionTicks,
      timeoutTicks,
      {
        ...handler,
        send,
        isConnected: (peer) => neighbors.has(peer),
        onRefused: (from, snapshot) => {
          this.lastPeerWithoutSnapshot = from;
          if (snapshot !== undefined) service.onSnapshotRefused?.(snapshot);
        },
        onAborted: (reason, whileInstalling) => {
          deps.tracer.event('warn', 'snapshot-aborted', { reason });
          // Back off, because the next peer may have nothing to offer either.
          this.backoffTicks = electionTicks;
          handler.onAborted(reason, whileInstalling);
        },
      },
      options.witness ?? false,
    );
  }

  /** The progress of copying another replica's state, or null if no copy is in progress. */
  get copying(): NonNullable<LogStatus['copying']> | null {
    const { progress } = this.receiver;
    if (progress === null) return null;
    return { from: progress.from, bytes: progress.bytes, ms: progress.ticks * this.deps.options.tickMs };
  }

  tickBackoff(): void {
    this.backoffTicks = Math.max(0, this.backoffTicks - 1);
  }

  abortAll(reason: string): void {
    this.receiver.abort(reason);
    this.sender.closeAll();
  }

  onPeerMessage(from: ReplicaId, message: PeerMessage): void {
    switch (message.type) {
      case 'snapshot-fetch':
        // `headOnly` marks a witness's request, which needs no data.
        if (message.headOnly) this.sendLogBase(from);
        else if (this.handler.maySend()) this.sender.onFetch(from, message);
        // Refuse immediately, so that two replicas that both need repair do not wait for each other.
        else this.deps.traffic.send(from, { type: 'snapshot-gone', snapshotId: message.snapshotId });
        return;
      case 'snapshot-chunk':
        return this.receiver.onChunk(from, message);
      case 'snapshot-agreed':
        return this.receiver.onAgreed(from, message.snapshotId);
      case 'snapshot-gone':
        // We may be the receiver or the sender of the canceled transfer. Each side ignores ids that are not its own.
        this.receiver.onSenderAborted(from, message.snapshotId);
        return this.sender.onReceiverAborted(from, message.snapshotId);
      default:
    }
  }

  /**
   * Sends a witness the base of our log in place of a snapshot: the slot through which the log is truncated, and the
   * configurations that apply there (log-head.ts). The witness skips to that slot. (Rule W2 of MEMBERSHIP.md)
   */
  sendLogBase(to: ReplicaId): void {
    const base = logBaseOf(
      this.deps.logDriver,
      this.deps.node.configurations,
      this.deps.membership.heldThrough,
    );
    if (base === null) this.deps.traffic.send(to, { type: 'snapshot-gone', snapshotId: 0 });
    else {
      const singleChunk = {
        snapshotId: LOG_BASE_SNAPSHOT_ID,
        sequence: 0,
        last: true,
        records: new Uint8Array(0),
      } as const;
      this.deps.traffic.send(to, { type: 'snapshot-chunk', ...singleChunk, ...base });
    }
  }

  /** Called when the slots that the state needs next are no longer in the log. */
  requestFromAnyPeer(): void {
    if (this.backoffTicks === 0) this.request(this.randomPeerWithState());
  }

  /** Requests a snapshot from a peer, unless one is already being received or the state cannot take one. */
  request(preferred: ReplicaId | null): void {
    if (preferred === null || !this.handler.mayReceive() || this.receiver.active) return;
    if (this.deps.service.mayFetchSnapshot?.() === false) return;
    // `preferred` may have no state to offer, because it is a witness or needs repair itself. If it has just
    // refused, ask another peer, but only once: that peer's state may be too old, while `preferred` has recovered.
    const from =
      preferred === this.lastPeerWithoutSnapshot
        ? (this.randomPeerWithState(preferred) ?? preferred)
        : preferred;
    this.lastPeerWithoutSnapshot = 0;
    this.deps.tracer.event('info', 'snapshot-wanted', {
      from,
      appliedThrough: this.deps.ports.state.appliedThrough,
    });
    // Whatever history the snapshot finds in the log can then be recorded as such.
    this.deps.node.step({ type: 'persist-chosen-through' });
    this.receiver.start(from);
  }

  /**
   * A random connected peer that may have a state to offer, other than `except` if possible, or null if none is
   * connected.
   */
  randomPeerWithState(except?: ReplicaId): ReplicaId | null {
    const members = this.deps.node.configurations.latest?.configuration.members ?? [];
    const nonWitnesses = this.deps.neighbors.ids.filter(
      (id) => members.find(({ replicaId }) => replicaId === id)?.role !== 'witness',
    );
    const candidates = nonWitnesses.length > 1 ? nonWitnesses.filter((id) => id !== except) : nonWitnesses;
    return candidates[Math.floor(this.deps.ports.random() * candidates.length)] ?? null;
  }
}
