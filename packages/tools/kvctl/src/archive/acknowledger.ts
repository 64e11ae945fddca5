/** Tells the replica that streams the log how much of it the archive has on disk. A purge of the replicas waits for that. */
import type { FetchOptions } from '../backup/fetch-bytes.js';
import { httpCall } from '../http.js';

/** An unchanged position is repeated this often, so that the replicas know that the archiver is active. */
const REPEAT_MS = 5_000;

export class Acknowledger {
  #last = { savedThrough: -1, atMs: 0 };

  constructor(
    private readonly address: string,
    private readonly reader: string,
    private readonly options: FetchOptions,
  ) {}

  /** Failures are ignored, because the call is repeated. */
  onProgress(savedThrough: number): void {
    const atMs = performance.now();
    if (savedThrough === this.#last.savedThrough && atMs - this.#last.atMs < REPEAT_MS) return;
    this.#last = { savedThrough, atMs };
    const { timeoutMs, tls, signal: stop } = this.options;
    const path = `/v1/log?reader=${this.reader}&from=${savedThrough + 1}`;
    httpCall('POST', this.address, path, timeoutMs, undefined, { tls, stop }).catch(() => undefined);
  }
}
