/**
 * A thread that makes the synced writes of one write-ahead log. In Node.js's thread pool they would wait behind the
 * application's own work, such as password hashes.
 */
import { setImmediate } from 'node:timers';
import { Worker } from 'node:worker_threads';

/** The fields of a request, in shared memory. */
const COUNT = 0;
const FD = 1;
const LENGTH = 2;
const OFFSET_HIGH = 3;
const OFFSET_LOW = 4;
const FIELDS = 5;
const OFFSET_BASE = 2 ** 30;
/**
 * The size of the one shared buffer, of which only the pages in use take memory. Larger writes are made in parts. It is
 * never replaced, because the thread allocates too little ever to collect an old one.
 */
const BUFFER_BYTES = 4 * 1024 * 1024;

/** A string, so that no bundler has to find a file. Waking up by shared memory is faster than by a message. */
const PROGRAM = `
const { parentPort, workerData: { request, bytes } } = require('node:worker_threads');
const { writeSync } = require('node:fs');
parentPort.postMessage(null);
for (let count = 0; ; count = (count + 1) | 0) {
  while (Atomics.load(request, ${COUNT}) === count) Atomics.wait(request, ${COUNT}, count);
  const offset = request[${OFFSET_HIGH}] * ${OFFSET_BASE} + request[${OFFSET_LOW}];
  try {
    parentPort.postMessage(writeSync(request[${FD}], bytes, 0, request[${LENGTH}], offset));
  } catch (error) {
    parentPort.postMessage(error.message);
  }
}`;

type Written = (error: Error | null, bytesWritten: number) => void;

export class WriterThread {
  /** False while the thread starts, and for good if it cannot run. */
  isReady = false;
  private readonly request = new Int32Array(new SharedArrayBuffer(FIELDS * Int32Array.BYTES_PER_ELEMENT));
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
    const workerData = { request: this.request, bytes: this.buffer };
    this.worker = new Worker(PROGRAM, { eval: true, workerData, execArgv: [], env: {} });
    this.worker.on('message', (result: number | string | null) => {
      if (result === null) this.isReady = true;
      // Node.js delivers up to 1,000 messages in a row. If each began the next write, timers and other I/O would starve.
      else if (typeof result === 'number') setImmediate(() => this.finish(null, result));
      else this.finish(new Error(result), 0);
    });
    this.worker.on('error', (error) => {
      this.isReady = false;
      this.finish(error, 0);
    });
    this.worker.unref();
  }

  /** Like `fs.write()`. Only one may be in flight. */
  write(fd: number, bytes: Uint8Array, offset: number, done: Written): void {
    const part = bytes.subarray(0, BUFFER_BYTES);
    if (part.length === bytes.length) return this.writePart(fd, bytes, offset, done);
    this.writePart(fd, part, offset, (error, written) => {
      if (error !== null || written < part.length) return done(error, written);
      this.write(fd, bytes.subarray(written), offset + written, (failure, rest) =>
        done(failure, written + rest),
      );
    });
  }

  private writePart(fd: number, bytes: Uint8Array, offset: number, done: Written): void {
    const { request } = this;
    // set() would copy into shared memory word by word.
    this.buffer.fill(bytes, 0, bytes.length);
    this.done = done;
    request[FD] = fd;
    request[LENGTH] = bytes.length;
    request[OFFSET_HIGH] = Math.floor(offset / OFFSET_BASE);
    request[OFFSET_LOW] = offset % OFFSET_BASE;
    Atomics.add(request, COUNT, 1);
    Atomics.notify(request, COUNT);
    this.worker.ref();
  }

  /** No write may be in flight. */
  stop(): void {
    void this.worker.terminate();
  }

  private finish(error: Error | null, bytesWritten: number): void {
    const { done } = this;
    this.done = null;
    this.worker.unref();
    done?.(error, bytesWritten);
  }
}
