/**
 * Estimates how much of the log sent to a reader (an archiver) is certainly on the reader's disk. Recently received
 * data may be lost if the reader crashes.
 */
import type { Slot } from '@kvd/paxos';

/** `kvctl archive run` writes what it has received to disk within seconds, so anything older than this is saved. */
const UNSAVED_MS = 30_000;
const SAMPLE_INTERVAL_MS = 1_000;

export class ReaderCheckpoint {
  /** Samples of the next slot to send, with their times, in ascending order. */
  readonly #samples: { readonly next: Slot; readonly atMs: number }[];

  constructor(first: Slot, nowMs: number) {
    this.#samples = [{ next: first, atMs: nowMs }];
  }

  /**
   * Records that the slots before `next` have been sent. Call this only while the reader is consuming the stream: a
   * reader that is stalled, for example on a full disk, saves nothing however much time passes.
   */
  onConsumed(next: Slot, nowMs: number): void {
    const samples = this.#samples;
    if (nowMs - (samples.at(-1)?.atMs ?? 0) >= SAMPLE_INTERVAL_MS) samples.push({ next, atMs: nowMs });
    while (samples.length > 1 && nowMs - (samples[1]?.atMs ?? nowMs) >= UNSAVED_MS) samples.shift();
  }

  /** The archive has everything before this slot. */
  get savedPosition(): Slot {
    return this.#samples[0]?.next ?? 1;
  }
}
