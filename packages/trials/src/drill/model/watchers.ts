/**
 * Watches all keys from the first revision on, as long as a drill lasts. One watcher starts at each replica
 * (server-sent events) and moves on when its replica dies. Another one is that of @kvd/client, which finds
 * its own way.
 */
import { connect, type KvdClient, KvdError, type Watch, type WatchEvent } from '@kvd/client';
import { Sighting } from './sighting.js';
import { StreamWatcher } from './stream-watcher.js';

/** A watcher of either kind. */
export interface DrillWatcher {
  /** Its name, for people. */
  readonly name: string;
  readonly sighting: Sighting;
  /** How often it opened a new stream. Null when its client does not tell. */
  readonly moves: number | null;
  /** Why the watcher ended, or what it found to be wrong. */
  readonly failure: string | null;
  close(): Promise<void>;
}

export interface Watchers {
  /** The streams of the replicas, in their order. */
  readonly streams: readonly StreamWatcher[];
  readonly client: DrillWatcher;
}

/** @throws KvdError when no replica answers */
export async function openWatchers(endpoints: readonly string[], connectMs: number): Promise<Watchers> {
  const client = await connect({ endpoints, name: 'watcher', connectTimeoutMs: connectMs });
  return {
    streams: endpoints.map((_, index) => new StreamWatcher(endpoints, index)),
    client: new ClientWatcher(client),
  };
}

class ClientWatcher implements DrillWatcher {
  readonly name = 'the watcher of @kvd/client';
  readonly sighting = new Sighting();
  readonly moves = null;
  failure: string | null = null;
  private readonly watch: Watch;
  private readonly done: Promise<void>;

  constructor(private readonly client: KvdClient) {
    this.watch = client.watch({ prefix: '', fromRevision: 1 });
    this.done = this.read();
  }

  async close(): Promise<void> {
    this.watch.close();
    await this.done;
    await this.client.close();
  }

  private async read(): Promise<void> {
    try {
      for await (const { previousRevision, events } of this.watch.batches()) {
        const { last } = this.sighting;
        // Every batch names the revision of the one before, to prove that nothing is missing. It must match.
        if (previousRevision !== last)
          this.failure ??= `a batch says that revision ${previousRevision} came before it, but that was ${last}`;
        for (const event of events) this.sighting.add(seen(event));
      }
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      this.failure ??= `${error.code} ${error.message}`;
    }
  }
}

/** Converts an event of a watch or of the history. */
export function seen(event: WatchEvent) {
  const { type, createRevision, modRevision, version } = event;
  return { type, key: event.keyText(), value: event.text(), createRevision, modRevision, version };
}
