/**
 * The log's use of the buffer pool (BUFFERS.md). It holds each batch that this replica proposes or is asked to accept, for Paxos,
 * the WAL and the state together, so that none of them has to know about the pool. It also reports the buffers that cannot be reused.
 */
import type { Message, Slot, Value } from '@kvd/paxos';
import { Fifo, isPooled, type MsgpackWriter, release } from '@kvd/protocol';
import type { LogPorts } from './api.js';

type Accept = Extract<Message, { type: 'accept' }>;

/** While slots are not applied, as during a repair, the batches beyond this size are left to the garbage collector. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;
/** A message passes through two buffers that the log does not own: the socket's, and the one in which it is joined with others. */
const COPIES_PER_MESSAGE = 2;
/** The garbage of small messages is reported in sums of this size. */
const GARBAGE_REPORT_BYTES = 16 * 1024;

export class LogBuffers {
  /** Encodes batches and large messages. It is undefined without a pool. */
  readonly writer: MsgpackWriter | undefined;
  private readonly held = new Fifo<{ readonly slot: Slot; readonly bytes: Uint8Array }>();
  private heldBytes = 0;
  private garbageBytes = 0;
  /** The slot of the batch that has been held longest, or Infinity. */
  firstSlot: Slot = Number.POSITIVE_INFINITY;

  constructor(private readonly ports: Pick<LogPorts, 'buffers' | 'onGarbage'>) {
    this.writer = ports.buffers?.createWriter();
  }

  /** Takes over a value that `writer` has encoded for this slot. */
  hold(slot: Slot, value: Value): void {
    if (value.type !== 'batch' || !isPooled(value.bytes)) return;
    if (this.firstSlot === Number.POSITIVE_INFINITY) this.firstSlot = slot;
    this.held.push({ slot, bytes: value.bytes });
    this.heldBytes += value.bytes.length;
    while (this.heldBytes > HELD_BYTES_MAX) this.shift();
  }

  /** Moves a large batch into the pool. The buffer in which it has arrived then dies young, when it is cheap to collect. */
  withHeldValue(accept: Accept): Accept {
    const { writer } = this;
    if (writer === undefined || accept.value.type !== 'batch') return accept;
    if (accept.value.bytes.length < (this.ports.buffers?.options.copiedBytesMin ?? 0)) return accept;
    writer.begin(accept.value.bytes.length);
    writer.raw(accept.value.bytes);
    const value = { type: 'batch', bytes: writer.finish() } as const;
    this.hold(accept.slot, value);
    return { ...accept, value };
  }

  /**
   * Rule: a batch is released once its slot is applied, and the log on disk has that slot as chosen. (B2)
   * Why safe: Paxos neither reports nor proposes a value for a chosen slot. A vote or a promise with this batch was made
   *   earlier, so the write that recorded the slot as chosen, or one before it, has stored that vote and sent that promise.
   */
  releaseThrough(slot: Slot): void {
    while (this.firstSlot <= slot) release(this.shift());
  }

  onReceived(frame: Uint8Array): void {
    this.addGarbage(COPIES_PER_MESSAGE * frame.length);
  }

  onSent(message: Uint8Array): void {
    this.addGarbage(COPIES_PER_MESSAGE * message.length);
  }

  /** The service has copied the commands. */
  onApplied(value: Value): void {
    if (value.type === 'batch') this.addGarbage(value.bytes.length);
  }

  private addGarbage(bytes: number): void {
    this.garbageBytes += bytes;
    if (this.garbageBytes < GARBAGE_REPORT_BYTES) return;
    this.ports.onGarbage?.(this.garbageBytes);
    this.garbageBytes = 0;
  }

  private shift(): Uint8Array {
    const { bytes } = this.held.shift() as { readonly bytes: Uint8Array };
    this.heldBytes -= bytes.length;
    this.firstSlot = this.held.peek()?.slot ?? Number.POSITIVE_INFINITY;
    return bytes;
  }
}
