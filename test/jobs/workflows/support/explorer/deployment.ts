/** A cluster with the client of an operator, and one worker for each queue. Trials share it, because it is slow to start. */
import type { Job, KvdClient, Worker } from '@kvd/client';
import { encodeCommand, NO_ORIGIN, op, sortableDigits, type TxnOperation } from '@kvd/store-protocol';
import { TurnTimer } from '../../../../../packages/sdk/client/src/jobs/replay/turn-timer.js';
import { wrap } from '../../../../../packages/verify/sim/src/bugs/patch.js';
import { QUEUES, type QueueName } from './jobs.js';
import { SteppedCluster } from './stepped-cluster.js';

/** The state machine keeps the history of all trials. */
const TRIALS_MAX = 300;

// A replay gives a handler some time for a missing call. The explorer's handlers await nothing else, so they will never make it.
wrap(
  TurnTimer.prototype,
  'hasElapsed',
  (hasElapsed) => (purpose, ms) => purpose.startsWith('missing') || hasElapsed(purpose, ms),
);

export class Deployment {
  cluster!: SteppedCluster<QueueName>;
  operator!: KvdClient;
  handle: (queue: QueueName, job: Job) => Promise<unknown> = () => Promise.resolve();
  private trials = 0;
  private readonly clients = new Map<QueueName, KvdClient>();
  private readonly workers = new Map<QueueName, { readonly worker: Worker; readonly lease: number }>();

  /** With `replays`, a worker keeps no suspended handler in memory. */
  constructor(private readonly replays: boolean) {}

  async beginTrial(): Promise<void> {
    this.trials += 1;
    if (this.trials > 1) return;
    this.cluster = new SteppedCluster();
    this.operator = await this.cluster.connect();
    // The queues stay paused, so that each dispatch is an event.
    await this.apply(...QUEUES.map(pause));
    for (const queue of QUEUES) {
      this.clients.set(queue, await this.cluster.connect(queue));
      await this.startWorker(queue);
    }
  }

  /** `jobs` are those that are left. */
  async endTrial(jobs: readonly { readonly queue: string; readonly id: string }[]): Promise<void> {
    if (jobs.length > 0)
      await this.apply(...jobs.map(({ queue, id }) => op.delete(`kvd/queue/${queue}/job/${id}`)));
    await this.cluster.withoutHolding(QUEUES, () => Promise.resolve());
    if (this.trials === TRIALS_MAX) await this.close();
  }

  async close(): Promise<void> {
    if (this.trials === 0) return;
    this.trials = 0;
    const clients = [this.operator, ...this.clients.values()];
    await this.cluster.withoutHolding(QUEUES, () => Promise.all(clients.map((kv) => kv.close())));
  }

  async apply(...success: TxnOperation[]): Promise<void> {
    await this.cluster.apply(
      encodeCommand({ type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] }),
    );
  }

  async dispatch(queue: QueueName): Promise<void> {
    await this.apply(op.delete(`kvd/queue/${queue}/paused`));
    await this.apply(pause(queue));
  }

  /** Writes what a replica does once the workers have received their jobs (rule J7). Only then does an attempt count, or time out. */
  reportStarts(): Promise<void> {
    const claim = sortableDigits(this.cluster.revision);
    const keys = [...this.workers].map(
      ([queue, { lease }]) => `kvd/queue/${queue}/started/${lease.toString(16)}`,
    );
    return this.apply(...keys.map((key) => op.put(key, claim)));
  }

  /** A lost worker's lease expires before its transactions arrive. A closed one releases its jobs at once. */
  async replaceWorker(queue: QueueName, how: 'lost' | 'closed'): Promise<void> {
    const { cluster } = this;
    const { worker, lease = 0 } = this.workers.get(queue) ?? {};
    if (how === 'lost') {
      await this.reportStarts();
      await cluster.apply(encodeCommand({ type: 'lease-revoke', origin: NO_ORIGIN, lease }));
    }
    await cluster.withoutHolding([queue], async () => worker?.close({ timeoutMs: 0 }));
    await this.startWorker(queue);
  }

  private async startWorker(name: QueueName): Promise<void> {
    const queue = (this.clients.get(name) as KvdClient).queue(name);
    const handler = (job: Job): Promise<unknown> => this.handle(name, job);
    const options = { concurrency: 16, ttlMs: 600_000, onFailed: () => undefined };
    const worker =
      name === 'plain'
        ? queue.work(handler, options)
        : queue.workflow(handler, {
            ...options,
            structured: true,
            ...(this.replays && { maxCachedJobs: 0 }),
          });
    await this.cluster.settle();
    this.workers.set(name, { worker, lease: this.cluster.lastLease });
  }
}

function pause(queue: QueueName): TxnOperation {
  return op.put(`kvd/queue/${queue}/paused`, '');
}
