/**
 * Sends snapshots (copies of the state) to peers that have fallen behind or whose own state is damaged. The
 * receiver requests chunk 0, 1, 2, …, and each request acknowledges the chunks before. From chunk 1 on, the sender runs ahead of
 * these requests by a window (send-window.ts). A repeated request has it go back to that chunk. The last chunk has no records
 * and only marks the end. A transfer is abandoned when its receiver is silent.
 *
 * While a snapshot is being sent, the log is retained from the snapshot's slot on, because the receiver needs those
 * slots next. (Safety rule S9 of PROTOCOL.md, which limits log truncation.) After the transfer, retention.ts
 * retains them.
 */
import type { ReplicaId, Slot } from '@kvd/paxos';
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import type { MessageOf, PeerMessage } from '../wire/peer-messages.js';
import type { SnapshotReader, StateMachine } from '../ports.js';
import type { Retention } from '../log/retention.js';
import type { SendWindow } from './send-window.js';
import { SnapshotRefusedError } from './snapshot-receiver.js';

interface Chunk {
  readonly records: Uint8Array;
  readonly last: boolean;
  /** Null until it is sent, and again once it counts as lost. */
  sentTick: number | null;
}

interface OutgoingSnapshot {
  readonly id: number;
  readonly reader: SnapshotReader;
  /** The retention's `appliedBytes` at the snapshot's slot. */
  readonly capturedAtBytes: number;
  /** True if a majority had agreed on the state when the snapshot was opened. */
  readonly isAgreed: boolean;
  readonly window: SendWindow;
  /** The number of the first chunk that is not acknowledged. */
  sequence: number;
  /** The chunks from `sequence` on that have been read. They are kept for retransmission. */
  readonly chunks: Chunk[];
  isReading: boolean;
  /** Ticks of the replica's timer since the receiver's last request. */
  idleTicks: number;
}

/** The maximum number of concurrent transfers. Further requests are ignored, and their receivers retransmit them. */
const SENDING_MAX = 2;

export class SnapshotSender {
  private readonly sending = new Map<ReplicaId, OutgoingSnapshot>();
  /** The receivers whose snapshot is still being opened. */
  private readonly opening = new Set<ReplicaId>();
  private nextId = 1;
  private nowTick = 0;

  constructor(
    private readonly state: StateMachine,
    private readonly timeoutTicks: number,
    private readonly send: (to: ReplicaId, message: PeerMessage) => void,
    private readonly onFailure: (error: Error) => void,
    private readonly retention: Retention,
    /** True if a majority has agreed on the state after this slot. */
    private readonly isAgreed: (slot: Slot) => boolean,
    private readonly createWindow: () => SendWindow,
  ) {}

  /** The first slot of the log that a receiver still needs, or Infinity if no snapshot is being sent. */
  get logNeededFrom(): Slot {
    let slot = Number.POSITIVE_INFINITY;
    for (const { reader } of this.sending.values()) slot = Math.min(slot, reader.slot);
    return slot;
  }

  onFetch(to: ReplicaId, fetch: MessageOf<'snapshot-fetch'>): void {
    const sending = this.sending.get(to);
    // Id 0 requests a new snapshot. If a transfer is still at chunk 0, the request is a retransmission. If the transfer
    // is further along, the receiver has started over.
    if (fetch.snapshotId === 0) {
      if (!sending) this.open(to);
      else if (sending.sequence === 0) this.retransmit(to, sending);
      else {
        this.close(to);
        this.open(to);
      }
      return;
    }
    if (!sending || sending.id !== fetch.snapshotId) {
      this.send(to, { type: 'snapshot-gone', snapshotId: fetch.snapshotId });
      return;
    }
    sending.idleTicks = 0;
    const count = fetch.sequence - sending.sequence;
    if (count === 0) this.retransmit(to, sending);
    else if (count > 0 && count <= sending.chunks.length) this.acknowledge(to, sending, count);
  }

  /** Called when the receiver cancels the transfer. With id 0, it has not seen the first chunk. */
  onReceiverAborted(by: ReplicaId, snapshotId: number): void {
    const sending = this.sending.get(by);
    if (sending && (sending.id === snapshotId || (snapshotId === 0 && sending.sequence === 0)))
      this.close(by);
  }

  tick(): void {
    this.nowTick += 1;
    for (const [to, sending] of this.sending) {
      sending.idleTicks += 1;
      if (sending.idleTicks > this.timeoutTicks) this.finish(to, sending);
    }
  }

  closeAll(): void {
    for (const to of this.sending.keys()) this.close(to);
  }

  private open(to: ReplicaId): void {
    if (this.sending.size + this.opening.size >= SENDING_MAX) this.closeFinished();
    if (this.opening.has(to) || this.sending.size + this.opening.size >= SENDING_MAX) return;
    this.opening.add(to);
    this.state.openSnapshot((error, reader) => {
      this.opening.delete(to);
      // Without an answer, the receiver would wait for its timeout before it asks another peer.
      if (error instanceof SnapshotRefusedError)
        return this.send(to, { type: 'snapshot-gone', snapshotId: 0 });
      if (error) {
        this.onFailure(error);
        return;
      }
      const sending: OutgoingSnapshot = {
        id: this.nextId++,
        reader,
        capturedAtBytes: this.retention.bytesAt(reader.slot),
        isAgreed: this.isAgreed(reader.slot),
        window: this.createWindow(),
        sequence: 0,
        chunks: [],
        isReading: false,
        idleTicks: 0,
      };
      this.sending.set(to, sending);
      this.fillWindow(to, sending);
    });
  }

  /**
   * Makes room for waiting receivers by dropping snapshots whose last chunk was sent a while ago. The receiver's final
   * acknowledgment may have been lost.
   */
  private closeFinished(): void {
    for (const [to, sending] of this.sending) {
      if (sending.chunks[0]?.last && sending.idleTicks >= this.timeoutTicks / 10) this.finish(to, sending);
    }
  }

  private acknowledge(to: ReplicaId, sending: OutgoingSnapshot, count: number): void {
    if (sending.chunks[count - 1]?.last) return this.finish(to, sending);
    for (const { records, sentTick } of sending.chunks.splice(0, count))
      if (sentTick !== null) sending.window.onAcknowledged(records.length, this.nowTick - sentTick);
    sending.sequence += count;
    this.fillWindow(to, sending);
  }

  private retransmit(to: ReplicaId, sending: OutgoingSnapshot): void {
    for (const chunk of sending.chunks) chunk.sentTick = null;
    sending.window.onLoss();
    this.fillWindow(to, sending);
  }

  private fillWindow(to: ReplicaId, sending: OutgoingSnapshot): void {
    const { chunks, window, sequence } = sending;
    let inFlightBytes = 0;
    for (const [at, chunk] of chunks.entries()) {
      if (chunk.sentTick === null) this.sendChunk(to, sending, sequence + at, chunk);
      inFlightBytes += chunk.records.length;
      // The receiver may refuse the snapshot when it sees the first chunk.
      if (chunk.last || sequence === 0 || !window.hasRoom(inFlightBytes)) return;
    }
    if (!sending.isReading) this.readChunk(to, sending);
  }

  private readChunk(to: ReplicaId, sending: OutgoingSnapshot): void {
    sending.isReading = true;
    sending.reader.next(PAGE_BYTES_MAX, (error, records) => {
      if (this.sending.get(to) !== sending) return;
      if (error) {
        this.close(to);
        this.onFailure(error);
        return;
      }
      sending.isReading = false;
      sending.chunks.push({ records: records ?? new Uint8Array(0), last: records === null, sentTick: null });
      this.fillWindow(to, sending);
    });
  }

  private sendChunk(to: ReplicaId, sending: OutgoingSnapshot, sequence: number, chunk: Chunk): void {
    const { id: snapshotId, reader, isAgreed } = sending;
    const { slot, configurations } = reader;
    const { records, last } = chunk;
    chunk.sentTick = this.nowTick;
    if (last && isAgreed) this.send(to, { type: 'snapshot-agreed', snapshotId });
    this.send(to, { type: 'snapshot-chunk', snapshotId, sequence, slot, configurations, records, last });
  }

  /** Ends a transfer that the receiver has not canceled. Once the last chunk is sent, it may have installed it. */
  private finish(to: ReplicaId, { chunks, reader, capturedAtBytes }: OutgoingSnapshot): void {
    if (chunks.at(-1)?.last) this.retention.onSnapshotSent(to, reader.slot, capturedAtBytes);
    this.close(to);
  }

  private close(to: ReplicaId): void {
    this.sending.get(to)?.reader.close();
    this.sending.delete(to);
  }
}
