/** Follows the server-sent events of an example as a browser does, but resumes at the next replica each time. */
import { once } from 'node:events';
import { get } from 'node:http';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ExampleCluster } from './example-cluster.js';

const RETRY_MS = 20;

export class EventReader<Data> {
  readonly events: { id: number; data: Data; receivedAtMs: number }[] = [];
  /** The replicas that have delivered an event. */
  readonly replicas = new Set<number>();

  constructor(
    private readonly cluster: ExampleCluster,
    firstReplica: number,
  ) {
    void this.#follow(firstReplica);
  }

  async #follow(firstReplica: number): Promise<void> {
    for (let replica = firstReplica; !this.cluster.isClosed; replica = (replica % 3) + 1) {
      await this.#read(replica).catch(() => undefined);
      await sleep(RETRY_MS);
    }
  }

  async #read(replica: number): Promise<void> {
    const headers = { 'last-event-id': this.events.at(-1)?.id ?? 0 };
    const request = get(this.cluster.urlOf(replica, '/v1/log/entries'), { headers });
    const [response] = await once(request, 'response');
    request.on('error', () => undefined);
    let id = 0;
    for await (const line of createInterface(response)) {
      if (line.startsWith('id: ')) id = Number(line.slice('id: '.length));
      if (line === 'event: ended') return;
      if (!line.startsWith('data: ')) continue;
      const { command, timeMs, rejected } = JSON.parse(line.slice('data: '.length));
      this.events.push({ id, data: { timeMs, ...command, rejected }, receivedAtMs: Date.now() });
      this.replicas.add(replica);
    }
  }
}
