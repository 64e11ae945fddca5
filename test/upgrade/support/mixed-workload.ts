/**
 * A load that stores every kind of data: keys, large values, leases, journal entries, jobs with steps, and the jobs of
 * a schedule. It runs in numbered rounds, so that a test can check at any time that all finished rounds are complete.
 */
import { type KvdClient, op } from '@kvd/client';
import type { Test } from 'tap';
import type { TestCluster } from '../../support/cluster.js';
import { letRun } from '../../support/writers.js';

const LEASE_TTL_MS = 3_600_000;
/** Values of this size are stored apart from their records. */
const LARGE_VALUE_BYTES = 20_000;
const PAUSE_MS = 100;

export class MixedWorkload {
  /** The lease of each finished round. */
  private readonly leases: number[] = [];
  private readonly loop: Promise<void>;
  private error: Error | null = null;
  private isStopping = false;

  constructor(
    private readonly cluster: TestCluster,
    private readonly kv: KvdClient,
  ) {
    this.loop = this.run().catch((error: Error) => {
      this.error = error;
    });
  }

  /** Waits until this many more rounds have finished. */
  async advance(rounds: number): Promise<void> {
    const goal = this.leases.length + rounds;
    await this.cluster.waitFor(`round ${goal} of the workload`, () => {
      if (this.error !== null) throw this.error;
      return this.leases.length >= goal ? true : undefined;
    });
  }

  async stop(): Promise<void> {
    this.isStopping = true;
    await this.loop;
    if (this.error !== null) throw this.error;
  }

  /** Asserts that `kv` reads what all rounds so far have written, exactly once. */
  async assertComplete(t: Test, kv: KvdClient): Promise<void> {
    const leases = [...this.leases];
    const entries: string[] = [];
    for await (const entry of kv.journal('rounds').read()) entries.push(entry.text());
    const readRound = async (round: number) => {
      const leased = await kv.get(`leased/${round}`);
      return {
        entry: entries[round],
        lease: leased?.lease,
        isValueIntact: leased?.text() === largeValueOf(round),
        finished: (await kv.get(`finished/${round}`))?.text(),
      };
    };
    t.same(
      await Promise.all(leases.map((_, round) => readRound(round))),
      leases.map((lease, round) => ({ entry: `${round}`, lease, isValueIntact: true, finished: '1' })),
      `all ${leases.length} rounds are complete`,
    );
  }

  private async run(): Promise<void> {
    const { kv } = this;
    const queue = kv.queue<number>('rounds');
    const ticks = kv.queue('ticks');
    await ticks.schedule('often', { everyMs: 1_000 }, {});
    const workers = [
      ticks.work((job) => job.finish(op.add('ticks', 1))),
      queue.work(async (job) => {
        const round = await job.step('first', () => job.data);
        if (job.attempt === 1) throw new Error('the next attempt reads the stored step');
        await job.finish(op.add(`finished/${round}`, 1));
      }),
    ];
    try {
      while (!this.isStopping && !this.cluster.isClosed) {
        const round = this.leases.length;
        const lease = await kv.lease.grant({ ttlMs: LEASE_TTL_MS });
        await kv.put(`leased/${round}`, largeValueOf(round), { lease: lease.id });
        await kv.journal('rounds').append(`${round}`);
        await queue.add(round, { attempts: 10, backoffMs: 1 });
        while ((await kv.get(`finished/${round}`)) === undefined) await letRun(PAUSE_MS);
        this.leases.push(lease.id);
      }
    } finally {
      await Promise.all(workers.map((worker) => worker.close()));
    }
  }
}

function largeValueOf(round: number): string {
  return `${round}`.padEnd(LARGE_VALUE_BYTES, '.');
}
