/**
 * Bounds the memory of etcd's responses. kvd reads in pages, but etcd responds with one message, which must be assembled in
 * memory. A call may hold a little without asking. Beyond that, it reserves room for the largest response, from a budget
 * that all calls of the process share. It returns what it has not used when its response is built, and the rest when that
 * has been sent.
 *
 * Rule: a call waits for the budget only while it holds none of it.
 * Why: calls that wait then cannot block each other.
 */
import type { Entry } from '@kvd/store-protocol';
import { CODE, status, StatusError } from '../services/status.js';

const MIB = 1024 * 1024;
const RESPONSE_BYTES_MAX = 128 * MIB;
const BUDGET_BYTES = 256 * MIB;
/** A page or the largest entry always fits. */
const UNRESERVED_BYTES_MAX = 2 * MIB;
/** What the objects of an entry take, besides its key and its value. */
const ENTRY_OVERHEAD_BYTES = 256;

/** The client of one call. */
export interface CallChannel {
  readonly timeoutMs: number;
  /** True if the client has disconnected. */
  isDisconnected(): boolean;
  /**
   * Calls back once the response has been sent or the client has disconnected, or immediately if that is so already.
   * Returns a function that cancels this.
   */
  readonly onDisconnect: (callback: () => void) => () => void;
  /** True if the client has read most of the responses sent to it. False signals backpressure. */
  isWritable(): boolean;
  /** Calls back once the client has read most of its responses, or has disconnected. */
  whenWritable(callback: () => void): void;
}

let freeBytes = BUDGET_BYTES;
/** The calls that wait for a reservation, oldest first. */
const waiting = new Set<() => void>();

/** The entries that one call holds. */
export class ResponseMemory {
  readonly #channel: CallChannel;
  #bytes = 0;
  #reservedBytes = 0;
  #reservation: Promise<void> | null = null;

  constructor(channel: CallChannel) {
    this.#channel = channel;
  }

  /** True if the response should not be encoded in one piece, where that can be avoided. */
  get isLarge(): boolean {
    return this.#bytes > UNRESERVED_BYTES_MAX;
  }

  /** Counts entries that have been read. Await it before reading more. @throws StatusError */
  async add(entries: readonly Entry[]): Promise<void> {
    this.#bytes += bytesOf(entries);
    if (this.#bytes > RESPONSE_BYTES_MAX)
      throw new StatusError(
        CODE.resourceExhausted,
        `the response would exceed the limit of ${RESPONSE_BYTES_MAX / MIB} MiB: read in pages with a limit, or use RangeStream`,
      );
    if (this.isLarge) await (this.#reservation ??= this.#reserve());
  }

  remove(entries: readonly Entry[]): void {
    this.#bytes -= bytesOf(entries);
  }

  /** For reads that do not become part of the response. The call must read nothing else meanwhile. */
  async discarding<Result>(read: () => Promise<Result>): Promise<Result> {
    const before = this.#bytes;
    try {
      return await read();
    } finally {
      this.#rewind(before);
    }
  }

  /** For an attempt that may be repeated: what it has read counts only if it succeeds. */
  async attempt<Result>(read: () => Promise<Result>): Promise<Result> {
    const before = this.#bytes;
    try {
      return await read();
    } catch (error) {
      this.#rewind(before);
      throw error;
    }
  }

  /** Forgets all entries, before the call starts over. */
  clear(): void {
    this.#rewind(0);
  }

  /** Called when the call has stopped reading, with a response or an error. */
  onResponseBuilt(): void {
    if (this.#reservation === null) return;
    this.#shrinkTo(this.#bytes);
    this.#channel.onDisconnect(() => this.#shrinkTo(0));
  }

  #rewind(bytes: number): void {
    this.#bytes = bytes;
    if (this.isLarge) return;
    this.#shrinkTo(0);
    this.#reservation = null;
  }

  async #reserve(): Promise<void> {
    const channel = this.#channel;
    // A client that leaves earlier responses unread gets no further large one.
    if (!channel.isWritable()) await new Promise<void>((resolve) => channel.whenWritable(resolve));
    await new Promise<void>((resolve, reject) => {
      const end = (): void => {
        waiting.delete(grant);
        clearTimeout(timer);
      };
      const giveUp = (error: StatusError): void => {
        end();
        reject(error);
      };
      const grant = (): void => {
        end();
        freeBytes -= RESPONSE_BYTES_MAX;
        this.#reservedBytes = RESPONSE_BYTES_MAX;
        resolve();
      };
      const timer = setTimeout(() => giveUp(status('tooManyRequests')), channel.timeoutMs);
      waiting.add(grant);
      channel.onDisconnect(() => giveUp(status('canceled')));
      grantWaiting();
    });
  }

  #shrinkTo(bytes: number): void {
    const returnedBytes = Math.max(0, this.#reservedBytes - bytes);
    this.#reservedBytes -= returnedBytes;
    freeBytes += returnedBytes;
    grantWaiting();
  }
}

function grantWaiting(): void {
  for (const grant of waiting) {
    if (freeBytes < RESPONSE_BYTES_MAX) return;
    grant();
  }
}

function bytesOf(entries: readonly Entry[]): number {
  return entries.reduce((sum, { key, value }) => sum + key.length + value.length + ENTRY_OVERHEAD_BYTES, 0);
}
