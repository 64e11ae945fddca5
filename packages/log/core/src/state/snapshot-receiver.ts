/**
 * Receives a snapshot (a copy of the state) from a peer, when this replica has fallen behind the peers' logs
 * or its own state is damaged. It writes the chunks alongside the current state, acknowledges each by requesting the next, and
 * finally replaces the whole state atomically, as safety rule S10 of PROTOCOL.md demands.
 *
 * The attempt is aborted if the peer is silent, the snapshot changes, or its hash is wrong. StateManager, which owns
 * the receiver, then tries another peer. Time is counted in ticks of the replica's timer.
 */
import { type ConfigurationAt, RetransmitTimer, type ReplicaId, type Slot } from '@kvd/paxos';
import type { MessageOf, PeerMessage } from '../wire/peer-messages.js';
import type { SnapshotInstaller, StateMachine } from '../ports.js';
import type { Divergence } from './digest-voting.js';

interface IncomingSnapshot {
  readonly from: ReplicaId;
  readonly installer: SnapshotInstaller;
  /** Assigned by the sender. 0 until the first chunk has arrived. */
  snapshotId: number;
  /** The number of the chunk that this replica waits for. */
  sequence: number;
  /** The chunks from that one on that have arrived, by number. The sender's window limits them. */
  readonly arrived: Map<number, MessageOf<'snapshot-chunk'>>;
  /** The last log slot that the snapshot includes. */
  slot: Slot;
  /** True while a chunk is being written to disk, or the snapshot is being installed. */
  busy: boolean;
  /** True once all chunks have arrived. From then on the sender no longer matters. */
  installing: boolean;
  /** The snapshot's configurations, for as long as the handler delays its installation. */
  delayed: readonly ConfigurationAt[] | null;
  /** True if the sender has said that a majority has agreed on the snapshot. */
  isAgreed: boolean;
  /** Ticks spent waiting for the next chunk. */
  silentTicks: number;
  /** Ticks since the snapshot was requested. */
  ticks: number;
  bytes: number;
}

/**
 * The transfer is aborted early if the sender is disconnected and has been silent for this many retransmit intervals.
 */
const DISCONNECTED_RESENDS_MAX = 4;

/** A state's refusal to install a snapshot, or to offer one. Nothing is damaged, and another peer is asked. */
export class SnapshotRefusedError extends Error {}

export interface RefusedSnapshot extends Readonly<Pick<IncomingSnapshot, 'from' | 'snapshotId' | 'slot'>> {
  readonly error: SnapshotRefusedError;
}

export interface SnapshotReceiverHandler {
  send(to: ReplicaId, message: PeerMessage): void;
  isConnected(peer: ReplicaId): boolean;
  /** Called with the first chunk. Returns why a snapshot of this slot is of no use, or ''. */
  whyUnwanted(slot: Slot): string;
  /** Called when all chunks have arrived, and then on each tick for as long as it returns true. */
  delaysInstall(slot: Slot, configurations: readonly ConfigurationAt[]): boolean;
  /**
   * Called after that. Returns why the snapshot may not be installed, or '' if it may. After
   * returning '', the handler applies no log slots until `onInstalled()` or `onAborted()` is called.
   */
  beforeInstall(slot: Slot): string;
  /** The divergence that the snapshot is to repair, or null if there is none. */
  divergence(): Divergence | null;
  /** The snapshot is on disk, and a restart would load it. `onInstalled()` or `onAborted()` follows, perhaps much later. */
  onStored(slot: Slot, configurations: readonly ConfigurationAt[], from: ReplicaId): void;
  onInstalled(slot: Slot, isAgreed: boolean): void;
  /** The peer has no usable snapshot to offer. */
  onRefused(from: ReplicaId, snapshot?: RefusedSnapshot): void;
  /** `whileInstalling` is true if our own disk failed to store the snapshot, or the snapshot was damaged. */
  onAborted(reason: string, whileInstalling: boolean): void;
}

export class SnapshotReceiver {
  private receiving: IncomingSnapshot | null = null;
  /** The retransmit timer for requests to the current sender. */
  private retransmitTimer: RetransmitTimer;

  constructor(
    private readonly state: Pick<StateMachine, 'createInstaller'>,
    private readonly resendTicks: number,
    private readonly timeoutTicks: number,
    private readonly handler: SnapshotReceiverHandler,
    /**
     * True for a witness, a member that votes but stores no data. In place of a state it requests only the
     * base of the sender's log: the slot through which that log is truncated, and the configurations that apply
     * there. (Rule W2 of MEMBERSHIP.md)
     */
    private readonly logBaseOnly: boolean,
  ) {
    this.retransmitTimer = new RetransmitTimer(resendTicks);
  }

  get active(): boolean {
    return this.receiving !== null;
  }

  /** The bytes received so far and the ticks elapsed, or null if no snapshot is being received. */
  get progress(): Pick<IncomingSnapshot, 'from' | 'slot' | 'bytes' | 'ticks'> | null {
    return this.receiving;
  }

  start(from: ReplicaId): void {
    if (this.receiving) return;
    const installer = this.state.createInstaller();
    const counts = { snapshotId: 0, sequence: 0, slot: 0, silentTicks: 0, ticks: 0, bytes: 0 };
    const flags = { busy: false, installing: false, isAgreed: false };
    this.receiving = { from, installer, ...counts, ...flags, arrived: new Map(), delayed: null };
    this.retransmitTimer = new RetransmitTimer(this.resendTicks);
    this.requestChunk(this.receiving);
  }

  onChunk(from: ReplicaId, chunk: MessageOf<'snapshot-chunk'>): void {
    const receiving = this.receiving;
    if (receiving?.from !== from || receiving.installing || chunk.sequence < receiving.sequence) return;
    if (receiving.snapshotId === 0) {
      if (chunk.sequence > 0) return;
      receiving.snapshotId = chunk.snapshotId;
      receiving.slot = chunk.slot;
      const refusal = this.handler.whyUnwanted(chunk.slot);
      if (refusal !== '') return this.abort(refusal);
    }
    if (chunk.snapshotId !== receiving.snapshotId || chunk.slot !== receiving.slot) return;
    receiving.arrived.set(chunk.sequence, chunk);
    this.storeNextChunk(receiving);
  }

  private storeNextChunk(receiving: IncomingSnapshot): void {
    const chunk = receiving.arrived.get(receiving.sequence);
    if (chunk === undefined || receiving.busy) return;
    receiving.silentTicks = 0;
    this.retransmitTimer.onResponse();
    receiving.busy = true;
    if (chunk.last) this.install(receiving, chunk.configurations);
    else this.write(receiving, chunk.records);
  }

  onAgreed(from: ReplicaId, snapshotId: number): void {
    if (this.receiving?.from === from && this.receiving.snapshotId === snapshotId)
      this.receiving.isAgreed = true;
  }

  onSenderAborted(from: ReplicaId, snapshotId: number): void {
    const { receiving } = this;
    if (receiving?.from !== from || receiving.snapshotId !== snapshotId || receiving.installing) return;
    // The sender gave up before its first chunk, so it has no snapshot to offer.
    if (snapshotId === 0) this.handler.onRefused(from);
    this.end(receiving, 'the sender aborted the transfer', false);
  }

  tick(): void {
    const receiving = this.receiving;
    if (receiving) receiving.ticks += 1;
    if (receiving?.delayed) this.install(receiving, receiving.delayed);
    if (!receiving || receiving.busy) return;
    receiving.silentTicks += 1;
    const isGone =
      receiving.silentTicks > DISCONNECTED_RESENDS_MAX * this.resendTicks && !this.isConnected(receiving);
    if (isGone || receiving.silentTicks > this.timeoutTicks) this.abort('the sender is not responding');
    else if (this.retransmitTimer.tick()) this.requestChunk(receiving);
  }

  /**
   * Called while a large message from `peer` is still arriving. It may be the awaited chunk, so the next tick does not
   * count as silence.
   */
  onPartialFrame(peer: ReplicaId): void {
    if (this.receiving?.from !== peer || this.receiving.busy) return;
    this.receiving.silentTicks -= 1;
    this.retransmitTimer.holdOff();
  }

  abort(reason: string, whileInstalling = false): void {
    const { receiving } = this;
    if (!receiving) return;
    // A sender serves only a few receivers at a time. This immediately frees its capacity for others.
    this.handler.send(receiving.from, { type: 'snapshot-gone', snapshotId: receiving.snapshotId });
    this.end(receiving, reason, whileInstalling);
  }

  private isConnected({ from }: IncomingSnapshot): boolean {
    return this.handler.isConnected(from);
  }

  private end(receiving: IncomingSnapshot, reason: string, whileInstalling: boolean): void {
    this.receiving = null;
    receiving.installer.abort();
    this.handler.onAborted(reason, whileInstalling);
  }

  private write(receiving: IncomingSnapshot, records: Uint8Array): void {
    receiving.installer.write(records, (error) => {
      if (this.receiving !== receiving) return;
      if (error) {
        const isRefused = error instanceof SnapshotRefusedError;
        const { from, snapshotId, slot } = receiving;
        if (isRefused) this.handler.onRefused(from, { from, snapshotId, slot, error });
        this.abort(error.message, !isRefused);
        return;
      }
      receiving.busy = false;
      receiving.bytes += records.length;
      receiving.arrived.delete(receiving.sequence);
      receiving.sequence += 1;
      this.requestChunk(receiving);
      this.storeNextChunk(receiving);
    });
  }

  private install(receiving: IncomingSnapshot, configurations: readonly ConfigurationAt[]): void {
    receiving.installing = true;
    receiving.delayed = this.handler.delaysInstall(receiving.slot, configurations) ? configurations : null;
    if (receiving.delayed !== null) return;
    const refusal = this.handler.beforeInstall(receiving.slot);
    if (refusal !== '') {
      this.abort(refusal);
      return;
    }
    let isStored = false;
    const onStored = (): void => {
      if (this.receiving !== receiving || isStored) return;
      isStored = true;
      // Acknowledges the last chunk, so that the sender may drop the snapshot.
      receiving.sequence += 1;
      this.requestChunk(receiving);
      this.handler.onStored(receiving.slot, configurations, receiving.from);
    };
    const onLoaded = (error: Error | null): void => {
      if (this.receiving !== receiving) return;
      if (error) return this.abort(error.message, true);
      onStored();
      this.receiving = null;
      this.handler.onInstalled(receiving.slot, receiving.isAgreed);
    };
    receiving.installer.finish(receiving.slot, onLoaded, onStored, this.handler.divergence());
  }

  private requestChunk(receiving: IncomingSnapshot): void {
    const { from, snapshotId, sequence } = receiving;
    this.handler.send(from, { type: 'snapshot-fetch', snapshotId, sequence, headOnly: this.logBaseOnly });
  }
}
