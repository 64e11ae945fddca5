/** A state with workers on the queues `q` and `children`, for the tests of groups and waits. */
import {
  type Command,
  type JobsPage,
  type JobsRequest,
  NO_ORIGIN,
  op,
  type TxnOperation,
  type WaitRecord,
  type WaitTarget,
  versionOf,
} from '@kvd/store-protocol';
import { Cluster } from '../auth-cluster.js';
import { bytes, scanAll, text } from '../helpers.js';

export const txn = (...success: readonly TxnOperation[]): Command => {
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
};

export const waitOf = (id: string, name: string, queue = 'q'): WaitTarget => ({ queue, id, claim: 0, name });

export async function startQueues(concurrency = 10, level = versionOf('workflows')) {
  const cluster = await Cluster.start(level);
  const commit = async (...operations: readonly TxnOperation[]) => {
    const result = await cluster.as('root', txn(...operations));
    return result.type === 'txn' ? result.results : [result];
  };
  const page = (request: Partial<JobsRequest>) => {
    const plain = { type: 'jobs', queue: 'q', of: 'one', name: '', after: 0, limit: 0 } as const;
    return cluster.state.jobs({ ...plain, timeoutMs: 1, consistency: 'stale', ...request }) as JobsPage;
  };
  const addWorker = async (queue: string, room: number) => {
    const granted = await cluster.as('root', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1e6 });
    const lease = granted.type === 'lease' ? granted.lease : 0;
    await commit(op.put(`kvd/queue/${queue}/worker/w`, JSON.stringify({ room }), { lease }));
    return () => cluster.as('root', { type: 'lease-revoke', origin: NO_ORIGIN, lease });
  };
  const crashWorker = await addWorker('q', concurrency);
  await addWorker('children', concurrency);
  return {
    cluster,
    commit,
    page,
    addWorker,
    crashWorker,
    job: (name: string, queue = 'q') => page({ name, queue }).jobs[0],
    ids: (of: JobsRequest['of'], queue = 'q') => page({ of, queue }).jobs.map(({ id }) => id),
    wait: (id: string, name: string) =>
      JSON.parse(
        text(cluster.state.get(bytes(`kvd/queue/q/wait/${id}/${name}`))?.value ?? bytes('null')),
      ) as WaitRecord | null,
    /** The keys of jobs, without `kvd/queue/`. */
    jobKeys: async () =>
      (await scanAll(cluster.state))
        .map(({ key }) => text(key).slice('kvd/queue/'.length))
        .filter((key) => !key.includes('/worker/')),
    /** Advances the clock, and runs the leader's queue timers until they find no work. Returns the number of rounds. */
    advance: async (ms: number) => {
      cluster.wallMs += ms;
      for (let rounds = 0; rounds < 100; rounds += 1) {
        const { queues } = cluster.state.dueQueueWork(cluster);
        if (queues.length === 0) return rounds;
        await cluster.as('', { type: 'tend-queues', queues: queues.toSorted(), times: [] });
      }
      throw new Error('the queue timers never run out of work');
    },
  };
}
