/**
 * A client that makes stale reads of a drill's counter, which the other clients keep increasing, and records every read
 * that returns an older version than an earlier one.
 */
import { KvdClient, KvdError } from '@kvd/client';
import { ClientSocket } from '@kvd/client/socket';
import { setTimeout as sleep } from 'node:timers/promises';
import { CONNECT_MS, OPERATION_MS } from './drill-client.js';
import { COUNTER_KEY } from './workload.js';

const THINK_MS = 5;

export class StaleReader {
  succeeded = 0;
  failed = 0;
  /** A description of each read that went back in time. */
  readonly regressions: string[] = [];
  private isStopping = false;
  private readonly finished: Promise<void>;

  private constructor(
    readonly site: string,
    private readonly kv: KvdClient,
  ) {
    this.finished = this.readUntilStopped();
  }

  /** Connects a client at `site`, and starts reading. `route` returns the address through which it reaches a replica. */
  static async start(
    site: string,
    endpoints: readonly string[],
    route: (address: string) => string,
  ): Promise<StaleReader> {
    const timeouts = { timeoutMs: OPERATION_MS, connectTimeoutMs: CONNECT_MS };
    const kv = await KvdClient.connect(
      { endpoints, name: `reader-${site}`, consistency: 'stale', site, ...timeouts },
      (address, options, events) => new ClientSocket(route(address), options, events),
    );
    return new StaleReader(site, kv);
  }

  async stop(): Promise<void> {
    this.isStopping = true;
    await this.finished;
    await this.kv.close();
  }

  private async readUntilStopped(): Promise<void> {
    let highestRevision = 0;
    while (!this.isStopping) {
      try {
        const revision = (await this.kv.get(COUNTER_KEY))?.modRevision ?? 0;
        this.succeeded += 1;
        if (revision < highestRevision)
          this.regressions.push(
            `the client in ${this.site} read revision ${revision} after ${highestRevision}`,
          );
        highestRevision = Math.max(highestRevision, revision);
      } catch (error) {
        if (!(error instanceof KvdError)) throw error;
        this.failed += 1;
      }
      await sleep(THINK_MS);
    }
  }
}
