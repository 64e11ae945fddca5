/**
 * Keeps the outbox of a machine with its own storage in the journal (apply-journal.ts), because a start does not apply its commands
 * again. A record has the events of the commands after the previous record. The first of each file has the whole outbox.
 */
import { bool, decodeAs, encodeAs, record, uint } from '@kvd/protocol';
import { eventChunkCodec, ChunkReader, chunksOf, type EncodedEvents } from '@kvd/protocol/machine';
import type { Outbox } from './outbox.js';

const recordCodec = record('outbox', {
  isFirst: bool('is first'),
  after: uint('index'),
  through: uint('index'),
  chunk: eventChunkCodec,
});

export class OutboxRecordWriter {
  /** What the current file has. */
  private written = { generation: -1, index: 0 };

  constructor(private readonly outbox: Outbox) {}

  /** The records of all that has changed since the last call. */
  take(): Uint8Array[] {
    const { pending, generation, index, isIncomplete } = this.outbox;
    const isFirst = generation !== this.written.generation;
    const after = isFirst ? 0 : this.written.index;
    if (isIncomplete || (!isFirst && index === after)) return [];
    this.written = { generation, index };
    const added = pending.slice(pending.findLastIndex((command) => command.index <= after) + 1);
    const chunks = added.length > 0 ? [...chunksOf(added)] : [{ bytes: new Uint8Array(0) }];
    return chunks.map(({ bytes: chunk }, at) => {
      const through = at === chunks.length - 1 ? index : after;
      return encodeAs(recordCodec, { isFirst: isFirst && at === 0, after, through, chunk });
    });
  }

  beginFile(): void {
    this.written.generation = -1;
  }
}

export class RecoveredOutbox {
  /** The records are complete through this command. Null if there are none. */
  through: number | null = null;
  pending: EncodedEvents[] = [];
  private readonly chunks = new ChunkReader();

  add(body: Uint8Array): void {
    const { isFirst, after, through, chunk } = decodeAs(recordCodec, body, 'outbox');
    if (isFirst) this.pending = [];
    if (isFirst || this.through === null) this.through = 0;
    // An earlier record is lost.
    if (after !== this.through) return;
    for (const command of this.chunks.read(Buffer.from(chunk))) this.pending.push(command);
    this.through = through;
  }
}
