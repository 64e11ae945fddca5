/**
 * A thread that makes the synced writes of one write-ahead log. In Node.js's thread pool they would wait behind the
 * application's own work, such as password hashes.
 */
import { Worker } from 'node:worker_threads';
import { setImmediate } from '@kvd/socket/timers';

/** The fields of a request, in shared memory. */
const COUNT = 0;
const FD = 1;
const LENGTH = 2;
const OFFSET_HIGH = 3;
const OFFSET_LOW = 4;
const FIELDS = 5;
const OFFSET_BASE = 2 ** 30;
/**
 * Node.js delivers up to 1,000 messages in a row. If each began the next write, timers and other I/O would starve on a fast
 * disk. So one write in this many ends in a later turn of the event loop.
 */
const WRITES_PER_TURN_MAX = 8;

/** A string, so that no bundler has to find a file. Waking up by shared memory is faster than by a message. */
const PROGRAM = `
const { parentPort, workerData: { fields, bytes } } = require('node:worker_threads');
const { writeSync } = require('node:fs');
parentPort.postMessage(null);
for (let count = 0; ; count = (count + 1) | 0) {
  while (Atomics.load(fields, ${COUNT}) === count) Atomics.wait(fields, ${COUNT}, count);
  const offset = fields[${OFFSET_HIGH}] * ${OFFSET_BASE} + fields[${OFFSET_LOW}];
  try {
    parentPort.postMessage(writeSync(fields[${FD}], bytes, 0, fields[${LENGTH}], offset));
  } catch (error) {
    parentPort.postMessage({ message: error.message, code: error.code, errno: error.errno });
  }
}`;

/** An Error would lose its `errno` on the way between threads. */
type SystemError = Pick<NodeJS.ErrnoException, 'message' | 'code' | 'errno'>;
export type Written = (error: Error | null, bytesWritten: number) => void;

export class WriterThread {
  /** False while the thread starts, and for good if it cannot run. */
  isReady = false;
  private readonly fields = new Int32Array(new SharedArrayBuffer(FIELDS * Int32Array.BYTES_PER_ELEMENT));
  private readonly worker: Worker;
  private done: Written | null = null;

  /** Returns null if this process may not start threads. `bytes` is the shared memory from which the thread writes. */
  static start(bytes: Buffer): WriterThread | null {
    try {
      return new WriterThread(bytes);
    } catch {
      return null;
    }
  }

  private constructor(bytes: Buffer) {
    // The application's flags and preloaded modules are not meant for this thread.
    const workerData = { fields: this.fields, bytes };
    this.worker = new Worker(PROGRAM, { eval: true, workerData, execArgv: [], env: {} });
    this.worker.on('message', (result: number | SystemError | null) => {
      if (result === null) this.isReady = true;
      else if (typeof result === 'object') this.finish(Object.assign(new Error(result.message), result), 0);
      else if (Atomics.load(this.fields, COUNT) % WRITES_PER_TURN_MAX !== 0) this.finish(null, result);
      else setImmediate(() => this.finish(null, result));
    });
    this.worker.on('error', (error: Error) => {
      this.isReady = false;
      this.finish(error, 0);
    });
    this.worker.unref();
  }

  /** No write may be in flight. */
  stop(): void {
    void this.worker.terminate();
  }

  /** Writes the first `length` bytes of the shared memory. Only one write may be in flight. */
  write(fd: number, length: number, offset: number, done: Written): void {
    const { fields } = this;
    this.done = done;
    fields[FD] = fd;
    fields[LENGTH] = length;
    fields[OFFSET_HIGH] = Math.floor(offset / OFFSET_BASE);
    fields[OFFSET_LOW] = offset % OFFSET_BASE;
    Atomics.add(fields, COUNT, 1);
    Atomics.notify(fields, COUNT);
    this.worker.ref();
  }

  private finish(error: Error | null, bytesWritten: number): void {
    const { done } = this;
    this.done = null;
    this.worker.unref();
    done?.(error, bytesWritten);
  }
}
