/**
 * Slow-client detection, for clients that read more slowly than their watches produce events. When a client's send
 * buffer is full ("congested"), WatchHub stalls its watchers: it sends them no events, and adds them here. On each
 * timer tick, this class tells WatchHub to resume the watchers if the buffer has drained, or to end them if the client
 * has taken too long.
 */
import type { WatchClient, Watcher } from './watcher.js';

/** A client that has not read for this long is notified that it is behind. */
const BEHIND_MS = 1_000;
/** After this time the stalled watches of a client are ended. */
const TOO_SLOW_MS = 60_000;

export interface SlowClientsHandler {
  /** The client has read its buffered data, and the watcher may resume. */
  resume(watcher: Watcher): void;
  /** Called once per tick while the client has not read. It may end the watcher. */
  onWait(watcher: Watcher): void;
  /** Notifies the watcher that it is behind. */
  onBehind(watcher: Watcher): void;
  /** All stalled watches of the client are to be ended. */
  onTooSlow(client: WatchClient, message: string): void;
}

export class SlowClients {
  private readonly clients = new Set<WatchClient>();
  private readonly behindTicks: number;
  private readonly tooSlowTicks: number;

  constructor(
    tickMs: number,
    private readonly handler: SlowClientsHandler,
  ) {
    this.behindTicks = Math.ceil(BEHIND_MS / tickMs);
    this.tooSlowTicks = Math.ceil(TOO_SLOW_MS / tickMs);
  }

  add(watcher: Watcher): void {
    watcher.client.stalled.add(watcher);
    this.clients.add(watcher.client);
  }

  remove(watcher: Watcher): void {
    const { client } = watcher;
    client.stalled.delete(watcher);
    if (client.stalled.size > 0) return;
    client.congestedTicks = 0;
    this.clients.delete(client);
  }

  tick(): void {
    // Iterate over a copy: a watcher that resumes and stalls again is added back at the end of the set.
    const clients = [...this.clients];
    for (const client of clients) {
      if (client.isDrained) this.resumeAll(client);
      else this.wait(client);
    }
  }

  /**
   * Resumes watchers until the buffer is full again. A watcher that stalls again goes to the back of the set, so the
   * watchers are served round-robin.
   */
  private resumeAll(client: WatchClient): void {
    client.congestedTicks = 0;
    for (const watcher of client.stalled) {
      if (client.isCongested) return;
      this.handler.resume(watcher);
    }
  }

  private wait(client: WatchClient): void {
    client.congestedTicks += 1;
    if (client.congestedTicks > this.tooSlowTicks) {
      const message = `${client.sink.bufferedBytes} bytes were not read for ${TOO_SLOW_MS / 1000} s`;
      this.handler.onTooSlow(client, message);
      return;
    }
    const isBehind = client.congestedTicks === this.behindTicks;
    for (const watcher of client.stalled) {
      if (isBehind) this.handler.onBehind(watcher);
      this.handler.onWait(watcher);
    }
  }
}
