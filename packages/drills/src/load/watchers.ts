/**
 * Watches all keys from the first revision on, for the duration of a drill. One watcher starts at each replica
 * (server-sent events) and fails over when its replica dies. One more uses @kvd/client, which handles failover itself.
 */
import { type KvdClient, KvdError, type Watch } from '@kvd/client';
import { once } from 'node:events';
import http from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { type ObservedEvent, seen, EventDigest } from '../checks/event-digest.js';

const RETRY_PAUSE_MS = 50;

/**
 * Watches one replica with GET /v1/watch, as any HTTP client would. When the stream ends, it resumes at the next
 * replica after the last event id. Events without an id belong to a partially delivered revision, and are delivered
 * again.
 */
export class StreamWatcher {
  readonly name: string;
  readonly digest = new EventDigest();
  failure: string | null = null;
  private streams = 0;
  private state: 'on' | 'cut' | 'closed' = 'on';
  private request: http.ClientRequest | undefined;
  private readonly done: Promise<void>;
  private lastId = 0;

  /** Begins at the replica with the index `firstIndex`. */
  constructor(endpoints: readonly string[], firstIndex: number) {
    this.name = `the watcher that started at replica ${firstIndex + 1}`;
    this.done = this.run(endpoints, firstIndex);
  }

  /** The number of streams after the first one. */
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

  /** `pending` has the events after the last id. */
  private onBlock(block: string, pending: ObservedEvent[]): void {
    const lines = block.split('\n');
    const field = (start: string): string =>
      lines.find((line) => line.startsWith(start))?.slice(start.length) ?? '';
    const data = field('data: ');
    if (field('event: ') === 'ended') return this.recordError(data);
    const id = Number(field('id: '));
    if (id > 0) this.lastId = id;
    // A progress mark without an event. It may come between two parts of a revision.
    if (data === '') return;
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
