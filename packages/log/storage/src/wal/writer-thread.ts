/**
 * A thread that makes the synced writes of one write-ahead log. In Node.js's thread pool they would wait behind the
 * application's own work, such as password hashes.
 *
 * The two threads wake each other through shared memory. That is faster than messages, of which Node.js also delivers up to
 * 1,000 in a row: if each began the next write, timers and other I/O would starve.
 */
import { Worker } from 'node:worker_threads';
import { nextTick, setImmediate } from '@kvd/socket/timers';

/** The fields in shared memory. The first two count the requests that were made, and those that are done. */
const REQUESTED = 0;
const COMPLETED = 1;
const FD = 2;
const LENGTH = 3;
const OFFSET_HIGH = 4;
const OFFSET_LOW = 5;
/** The bytes written. After a failure it is negative, and the buffer begins with an error message of that length. */
const RESULT = 6;
const FIELDS = 7;
const OFFSET_BASE = 2 ** 30;
/**
 * The size of the one shared buffer, of which only the pages in use take memory. Larger writes are made in parts. It is
 * never replaced, because the thread allocates too little ever to collect an old one.
 */
const BUFFER_BYTES = 4 * 1024 * 1024;
/** set() copies into shared memory word by word. For longer chunks, the call of fill() is worth its cost. */
const SHORT_CHUNK_BYTES_MAX = 256;

/** A string, so that no bundler has to find a file. */
const PROGRAM = `
const { parentPort, workerData: { fields, bytes } } = require('node:worker_threads');
const { writeSync } = require('node:fs');
parentPort.postMessage(null);
for (let count = 0; ; count = (count + 1) | 0) {
  while (Atomics.load(fields, ${REQUESTED}) === count) Atomics.wait(fields, ${REQUESTED}, count);
  const offset = fields[${OFFSET_HIGH}] * ${OFFSET_BASE} + fields[${OFFSET_LOW}];
  try {
    fields[${RESULT}] = writeSync(fields[${FD}], bytes, 0, fields[${LENGTH}], offset);
  } catch (error) {
    fields[${RESULT}] = -Buffer.from(bytes.buffer).write(String(error.message));
  }
  Atomics.add(fields, ${COMPLETED}, 1);
  Atomics.notify(fields, ${COMPLETED});
}`;

type Written = (error: Error | null, bytesWritten: number) => void;

export class WriterThread {
  /** False while the thread starts, and for good if it cannot run. */
  isReady = false;
  private readonly fields = new Int32Array(new SharedArrayBuffer(FIELDS * Int32Array.BYTES_PER_ELEMENT));
  private readonly worker: Worker;
  private readonly buffer = Buffer.from(new SharedArrayBuffer(BUFFER_BYTES));
  private done: Written | null = null;

  /** Returns null if this process may not start threads. */
  static start(): WriterThread | null {
    try {
      return new WriterThread();
    } catch {
      return null;
    }
  }

  private constructor() {
    // The application's flags and preloaded modules are not meant for this thread.
    const workerData = { fields: this.fields, bytes: this.buffer };
    this.worker = new Worker(PROGRAM, { eval: true, workerData, execArgv: [], env: {} });
    this.worker.on('message', () => {
      this.isReady = true;
    });
    this.worker.on('error', (error) => {
      this.isReady = false;
      this.finish(error, 0);
    });
    this.worker.unref();
  }

  /** Like `fs.writev()`. Only one may be in flight. */
  write(fd: number, chunks: readonly Uint8Array[], offset: number, done: Written): void {
    let length = 0;
    for (const [index, chunk] of chunks.entries()) {
      if (length + chunk.length <= BUFFER_BYTES) {
        length = this.copyIn(chunk, length);
        continue;
      }
      const rest = [chunk.subarray(BUFFER_BYTES - length), ...chunks.slice(index + 1)];
      this.copyIn(chunk.subarray(0, BUFFER_BYTES - length), length);
      return this.request(fd, BUFFER_BYTES, offset, (error, written) => {
        if (error !== null || written < BUFFER_BYTES) return done(error, written);
        this.write(fd, rest, offset + written, (failure, more) => done(failure, written + more));
      });
    }
    this.request(fd, length, offset, done);
  }

  /** No write may be in flight. */
  stop(): void {
    void this.worker.terminate();
  }

  /** Returns where the chunk ends in the shared buffer. */
  private copyIn(chunk: Uint8Array, start: number): number {
    const end = start + chunk.length;
    if (chunk.length <= SHORT_CHUNK_BYTES_MAX) this.buffer.set(chunk, start);
    else this.buffer.fill(chunk, start, end);
    return end;
  }

  private request(fd: number, length: number, offset: number, done: Written): void {
    const { fields } = this;
    this.done = done;
    fields[FD] = fd;
    fields[LENGTH] = length;
    fields[OFFSET_HIGH] = Math.floor(offset / OFFSET_BASE);
    fields[OFFSET_LOW] = offset % OFFSET_BASE;
    const earlierRequests = Atomics.add(fields, REQUESTED, 1);
    Atomics.notify(fields, REQUESTED);
    this.worker.ref();
    this.awaitCompletion(earlierRequests);
  }

  private awaitCompletion(earlierRequests: number): void {
    const waiting = Atomics.waitAsync(this.fields, COMPLETED, earlierRequests);
    // The event loop gets a turn even if the write is done already.
    if (!waiting.async) return void setImmediate(this.onCompleted);
    void waiting.value.then(() => {
      // The notification of the previous write can arrive late. Outside the promise, an exception is not a rejection.
      if (Atomics.load(this.fields, COMPLETED) === earlierRequests) this.awaitCompletion(earlierRequests);
      else nextTick(this.onCompleted);
    });
  }

  private readonly onCompleted = (): void => {
    const result = this.fields[RESULT] as number;
    if (result >= 0) this.finish(null, result);
    else this.finish(new Error(this.buffer.toString('utf8', 0, -result)), 0);
  };

  private finish(error: Error | null, bytesWritten: number): void {
    const { done } = this;
    this.done = null;
    this.worker.unref();
    done?.(error, bytesWritten);
  }
}
