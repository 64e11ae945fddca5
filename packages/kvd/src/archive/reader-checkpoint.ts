/**
 * Estimates how much of the log sent to a reader is certainly on its disk. Recently received data may be lost if the
 * reader crashes.
 */
import type { Slot } from '@kvd/paxos';

/** `kvctl archive run` writes what it has received to disk every few seconds. */
const UNSAVED_MS = 30_000;
const STEP_MS = 1_000;

export class ReaderCheckpoint {
  /** Samples of the next slot to send, with their times, in ascending order. */
  readonly #marks: { readonly next: Slot; readonly atMs: number }[];

  constructor(first: Slot, nowMs: number) {
    this.#marks = [{ next: first, atMs: nowMs }];
  }

  /** Call this only while the reader is consuming the stream: if its disk is full, elapsed time alone saves nothing. */
  onTaken(next: Slot, nowMs: number): void {
    const marks = this.#marks;
    if (nowMs - (marks.at(-1)?.atMs ?? 0) >= STEP_MS) marks.push({ next, atMs: nowMs });
    while (marks.length > 1 && nowMs - (marks[1]?.atMs ?? nowMs) >= UNSAVED_MS) marks.shift();
  }

  /** The archive has everything before this slot. */
  get saved(): Slot {
    return this.#marks[0]?.next ?? 1;
  }
}
