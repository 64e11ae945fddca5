/**
 * Writes log lines to a file descriptor whose reader may be slow or gone, or whose disk may be full. The daemon must
 * keep running without its log, so writing never blocks and never fails. Lines that cannot be written are dropped, and
 * their count is logged once writing succeeds again. pino's own destination (sonic-boom 4) cannot do this: when the
 * output is full, its flushSync() retries forever.
 */
import { write, writeSync } from 'node:fs';

/** The most bytes buffered for a slow reader. Further lines are dropped. */
const BUFFERED_BYTES_MAX = 4 * 1024 * 1024;
/** The delay before retrying a write when the reader is not consuming. */
const RETRY_MS = 100;
/** How long an exiting process waits for the reader. */
const FLUSH_MS = 500;
const FLUSH_RETRY_MS = 5;
const NEWLINE = 0x0a;

export class LogSink {
  readonly #fd: number;
  readonly #onRecovered: (dropped: number) => void;
  #queue: string[] = [];
  #queuedBytes = 0;
  /** The bytes that are being written, or are to be tried again. */
  #currentChunk: Buffer | null = null;
  #isWriting = false;
  #droppedLines = 0;
  /** True when the last write ended in the middle of a line. */
  #isMidLine = false;

  /** @param onRecovered called when writing succeeds again after lines were dropped */
  constructor(fd: number, onRecovered: (dropped: number) => void) {
    this.#fd = fd;
    this.#onRecovered = onRecovered;
  }

  /** Writes one or more whole lines. */
  write(lines: string): void {
    if (this.#queuedBytes + lines.length > BUFFERED_BYTES_MAX) {
      this.#droppedLines += 1;
      return;
    }
    this.#queue.push(lines);
    this.#queuedBytes += lines.length;
    if (this.#currentChunk === null) this.#writeNext();
  }

  /**
   * Writes the buffered lines before the process exits. Gives up quickly if the reader is not consuming. Bytes already
   * handed to fs.write() are not written again here: that write completes as the process exits.
   */
  flush(): void {
    const deadlineMs = performance.now() + FLUSH_MS;
    const awaitingRetry = this.#isWriting || this.#currentChunk === null ? [] : [this.#currentChunk];
    let unwritten = Buffer.concat([...awaitingRetry, this.#drainQueue()]);
    if (!this.#isWriting) this.#currentChunk = null;
    while (unwritten.length > 0) {
      try {
        unwritten = unwritten.subarray(writeSync(this.#fd, unwritten));
      } catch (error) {
        if (!wouldBlock(error) || performance.now() > deadlineMs) return;
        // A synchronous sleep, because the event loop will not run again.
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, FLUSH_RETRY_MS);
      }
    }
  }

  #writeNext(): void {
    if (this.#queue.length === 0) return;
    this.#currentChunk = this.#drainQueue();
    this.#writeCurrent();
  }

  #drainQueue(): Buffer {
    const lines = this.#queue.join('');
    this.#queue = [];
    this.#queuedBytes = 0;
    // Terminate a partial line whose remainder was dropped.
    const needsNewline = this.#isMidLine && this.#currentChunk === null && lines !== '';
    return Buffer.from(needsNewline ? `\n${lines}` : lines);
  }

  readonly #writeCurrent = (): void => {
    if (this.#currentChunk === null) return;
    this.#isWriting = true;
    write(this.#fd, this.#currentChunk, this.#onWritten);
  };

  readonly #onWritten = (error: Error | null, writtenBytes: number): void => {
    this.#isWriting = false;
    if (error !== null) return this.#onFailed(error);
    const chunk = this.#currentChunk as Buffer;
    if (writtenBytes > 0) this.#isMidLine = chunk[writtenBytes - 1] !== NEWLINE;
    this.#currentChunk = writtenBytes < chunk.length ? chunk.subarray(writtenBytes) : null;
    if (this.#currentChunk !== null) return this.#writeCurrent();
    const dropped = this.#droppedLines;
    this.#droppedLines = 0;
    // The callback logs a line, which may itself start the next write. Hence the check of `#currentChunk` after it.
    if (dropped > 0) this.#onRecovered(dropped);
    if (this.#currentChunk === null) this.#writeNext();
  };

  #onFailed(error: Error): void {
    if (wouldBlock(error)) {
      setTimeout(this.#writeCurrent, RETRY_MS).unref();
      return;
    }
    // The disk is full, or the reader is gone. Drop these lines. The next call of write() tries again.
    for (const byte of this.#currentChunk as Buffer) if (byte === NEWLINE) this.#droppedLines += 1;
    this.#currentChunk = null;
  }
}

/** True if the reader is not accepting data at the moment. */
function wouldBlock(error: unknown): boolean {
  return (error as NodeJS.ErrnoException).code === 'EAGAIN';
}
