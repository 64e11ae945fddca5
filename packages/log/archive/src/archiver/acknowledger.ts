/** Tells the replica that streams the log how much of it the archive has on disk. A purge of the replicas waits for that. */
import type { ReplicaClient } from './ports.js';

/** Each call costs the replica a connection and a sync. */
const INTERVAL_MS_MIN = 900;
/** An unchanged position is repeated this often, so that the replicas know that the archiver is active. */
const REPEAT_MS = 5_000;

export class Acknowledger {
  #last = { savedThrough: -1, atMs: Number.NEGATIVE_INFINITY };

  constructor(
    private readonly client: ReplicaClient,
    private readonly address: string,
    private readonly reader: string,
    private readonly signal: AbortSignal,
  ) {}

  /** Failures are ignored, because the call is repeated. */
  onProgress(savedThrough: number): void {
    const atMs = performance.now();
    if (atMs - this.#last.atMs < (savedThrough === this.#last.savedThrough ? REPEAT_MS : INTERVAL_MS_MIN))
      return;
    this.#last = { savedThrough, atMs };
    const path = `/v1/log?reader=${this.reader}&from=${savedThrough + 1}`;
    this.client.post(this.address, path, this.signal).catch(() => undefined);
  }
}
