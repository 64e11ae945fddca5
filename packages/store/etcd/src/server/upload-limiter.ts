/**
 * Memory and time limits for uploads: partially received requests, across all connections.
 *
 * Rule: Together they may use a fixed amount of memory, and each must complete within a time limit. When the budget is
 *   exceeded, the oldest are aborted. Unauthenticated clients have a small separate budget, so they cannot cause the
 *   uploads of other clients to be aborted.
 */
import { CODE, status, StatusError } from '../services/status.js';

const MIB = 1024 * 1024;

export interface UploadLimits {
  readonly authenticatedBytes: number;
  readonly unauthenticatedBytes: number;
  /** The maximum number of concurrent uploads from unauthenticated clients. One more aborts the oldest. */
  readonly unauthenticatedMax: number;
  readonly timeoutMs: number;
}

export const UPLOAD_LIMITS: UploadLimits = {
  authenticatedBytes: 48 * MIB,
  unauthenticatedBytes: 16 * MIB,
  unauthenticatedMax: 1_024,
  timeoutMs: 60_000,
};

/** Aborts a request for this reason. It is called at most once. */
type AbortUpload = (reason: StatusError) => void;

export class Upload {
  bytes = 0;
  readonly startedMs = performance.now();

  constructor(readonly abort: AbortUpload) {}
}

/** The memory budget of one class of clients. A request calls `begin()`, `setBuffered()` as it grows, and `end()`. */
export class UploadBudget {
  readonly #bytesMax: number;
  readonly #uploadsMax: number;
  /** The oldest first. */
  readonly #uploads = new Set<Upload>();
  #bytes = 0;

  constructor(bytesMax: number, uploadsMax = Number.POSITIVE_INFINITY) {
    this.#bytesMax = bytesMax;
    this.#uploadsMax = uploadsMax;
  }

  begin(abort: AbortUpload): Upload {
    const [oldest] = this.#uploads;
    if (oldest !== undefined && this.#uploads.size >= this.#uploadsMax)
      this.#abort(oldest, status('tooManyRequests'));
    const upload = new Upload(abort);
    this.#uploads.add(upload);
    return upload;
  }

  /**
   * Records how many bytes of the upload are now buffered. If the total exceeds the budget, the oldest uploads are
   * aborted.
   */
  setBuffered(upload: Upload, bytes: number): void {
    if (!this.#uploads.has(upload)) return;
    this.#bytes += bytes - upload.bytes;
    upload.bytes = bytes;
    if (this.#bytes <= this.#bytesMax) return;
    for (const oldest of this.#uploads) {
      if (oldest.bytes > 0) this.#abort(oldest, status('tooManyRequests'));
      if (this.#bytes <= this.#bytesMax) return;
    }
  }

  end(upload: Upload): void {
    if (this.#uploads.delete(upload)) this.#bytes -= upload.bytes;
  }

  /** Aborts the uploads that began before this time. */
  expire(beforeMs: number): void {
    for (const oldest of this.#uploads) {
      if (oldest.startedMs >= beforeMs) return;
      this.#abort(
        oldest,
        new StatusError(CODE.deadlineExceeded, 'kvd: timed out receiving the request message'),
      );
    }
  }

  #abort(upload: Upload, reason: StatusError): void {
    this.end(upload);
    upload.abort(reason);
  }
}

export class UploadLimiter {
  readonly authenticated: UploadBudget;
  readonly unauthenticated: UploadBudget;
  readonly #timeoutMs: number;

  constructor({
    authenticatedBytes,
    unauthenticatedBytes,
    unauthenticatedMax,
    timeoutMs,
  }: UploadLimits = UPLOAD_LIMITS) {
    this.authenticated = new UploadBudget(authenticatedBytes);
    this.unauthenticated = new UploadBudget(unauthenticatedBytes, unauthenticatedMax);
    this.#timeoutMs = timeoutMs;
  }

  /** Aborts the uploads that have timed out. Must be called periodically. */
  expire(): void {
    const beforeMs = performance.now() - this.#timeoutMs;
    this.authenticated.expire(beforeMs);
    this.unauthenticated.expire(beforeMs);
  }
}
