/**
 * The watchers of a drill (a fault-injection test). Each watches all keys from the first revision on, and records the
 * events in a digest, which is compared with the cluster's history at the end. One `StreamWatcher` starts at each
 * replica and fails over when its replica dies. One `ClientWatcher` uses @kvd/client, which handles failover itself.
 */
import { type KvdClient, KvdError, type Watch } from '@kvd/client';
import { once } from 'node:events';
import http from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { type ObservedEvent, seen, EventDigest } from '../checks/event-digest.js';

const RETRY_PAUSE_MS = 50;

/**
 * Watches one replica with GET /v1/watch (server-sent events), as any HTTP client would. When the stream ends, it
 * resumes at the next replica, from the last event id. Only the last event of a revision has an id. So if a stream ends
 * in the middle of a revision, the next stream delivers that revision again from its start.
 */
export class StreamWatcher {
  readonly name: string;
  readonly digest = new EventDigest();
  /** The error that ended the watch for good, or null. */
  failure: string | null = null;
  /** The number of streams that were opened successfully. */
  private streams = 0;
  /** `cut` means disconnected until resume(). */
  private state: 'on' | 'cut' | 'closed' = 'on';
  private request: http.ClientRequest | undefined;
  private readonly done: Promise<void>;
  private lastId = 0;

  /** Begins at the replica with the index `firstIndex`. */
  constructor(endpoints: readonly string[], firstIndex: number) {
    this.name = `the watcher that started at replica ${firstIndex + 1}`;
    this.done = this.run(endpoints, firstIndex);
  }

  /** How often the watcher has reconnected. */
  get moves(): number {
    return Math.max(0, this.streams - 1);
  }

  /** Ends the stream. No other is opened before resume(). */
  disconnect(): void {
    this.state = 'cut';
    this.request?.destroy();
  }

  /** Continues at the next replica. */
  resume(): void {
    this.state = 'on';
  }

  close(): Promise<void> {
    this.disconnect();
    this.state = 'closed';
    return this.done;
  }

  private async run(endpoints: readonly string[], index: number): Promise<void> {
    while (this.state !== 'closed' && this.failure === null) {
      // When this replica is gone or refuses, the next one is tried.
      if (this.state === 'on')
        await this.readStream(endpoints[index++ % endpoints.length] ?? '').catch(() => undefined);
      await sleep(RETRY_PAUSE_MS);
    }
  }

  /** Reads a stream. Resolves or rejects when it ends. */
  private async readStream(address: string): Promise<void> {
    const headers = { 'Last-Event-ID': this.lastId };
    // Errors surface while awaiting or reading the response.
    this.request = http
      .get(`http://${address}/v1/watch?prefix=`, { agent: false, headers })
      .on('error', () => undefined);
    const [response] = (await once(this.request, 'response')) as [http.IncomingMessage];
    if (response.statusCode === 200) this.streams += 1;
    const pending: ObservedEvent[] = [];
    let text = '';
    for await (const chunk of response.setEncoding('utf8')) {
      text += chunk;
      // Rescanning a long event for every chunk would block this process, including the link proxies that run in it.
      if (!chunk.includes('\n')) continue;
      const blocks = text.split('\n\n');
      text = blocks.pop() ?? '';
      for (const block of blocks) this.onBlock(block, pending);
    }
    if (response.statusCode !== 200) this.recordError(text);
  }

  /** Handles one server-sent event. `pending` holds the events of a revision until its id shows that it is complete. */
  private onBlock(block: string, pending: ObservedEvent[]): void {
    const lines = block.split('\n');
    const field = (start: string): string =>
      lines.find((line) => line.startsWith(start))?.slice(start.length) ?? '';
    const data = field('data: ');
    if (field('event: ') === 'ended') return this.recordError(data);
    const id = Number(field('id: '));
    if (id > 0) this.lastId = id;
    // A block without data only reports progress. It may come between two events of one revision.
    if (data === '') return;
    // The defaults fill in the fields that a delete event lacks.
    pending.push({ value: '', createRevision: 0, version: 0, ...JSON.parse(data) });
    if (id > 0) for (const event of pending.splice(0)) this.digest.add(event);
  }

  /** Drills never compact and send only valid requests, so these two errors are failures. Others are transient. */
  private recordError(body: string): void {
    if (/KVD_COMPACTED|KVD_BAD_REQUEST/.test(body)) this.failure = body.trim();
  }
}

export class ClientWatcher {
  readonly name = 'the watcher of @kvd/client';
  readonly digest = new EventDigest();
  /** The client library does not report how often it reconnected. */
  readonly moves = null;
  failure: string | null = null;
  private readonly watch: Watch;
  private readonly done: Promise<void>;

  constructor(client: KvdClient) {
    this.watch = client.watch({ prefix: '', fromRevision: 1 });
    this.done = this.read();
  }

  close(): Promise<void> {
    this.watch.close();
    return this.done;
  }

  private async read(): Promise<void> {
    try {
      for await (const { previousRevision, events } of this.watch.batches()) {
        const { lastRevision } = this.digest;
        // Every batch names the revision of the one before, to prove that nothing is missing. It must match.
        if (previousRevision !== lastRevision)
          this.failure ??= `a batch has previousRevision ${previousRevision}, but the previous batch ended at revision ${lastRevision}`;
        for (const event of events) this.digest.add(seen(event));
      }
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      this.failure ??= `${error.code} ${error.message}`;
    }
  }
}
