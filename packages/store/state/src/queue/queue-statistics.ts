/** Collects what the metrics report about each queue. It reads only the sizes and first items of in-memory indexes. */
import type { QueueSummary, Revision } from '@kvd/store-protocol';
import type { StateModel } from '../apply/state-model.js';
import { authorshipOf, modRevisionOf, valueOf } from '../kv/kv-record.js';
import { dueMsOf, isDue, stateKeyOf } from './indexed-job.js';
import { type JobOutcomeCounts, noOutcomes } from './job-outcomes.js';
import { parseJobOptions } from './job-record.js';
import { QueueIndex } from './queue-index.js';
import { keyIn } from './queue-keys.js';
import { isListed, summaryOf } from './queues-page.js';

export interface QueueStatistics {
  readonly name: string;
  readonly jobs: Omit<QueueSummary, 'name'> & { readonly canceled: number };
  readonly outcomes: Readonly<JobOutcomeCounts>;
  readonly isPaused: boolean;
  /** The revision since which the oldest job that can start has been ready. Null if there is no such job. */
  readonly oldestReady: Revision | null;
  /** When that job became ready, unless an older release wrote its key. Reads keys, unlike the other fields. */
  readonly oldestReadyMs: () => number | undefined;
  /** When the first job under `later/` became due. Null if none is due. */
  readonly overdueSinceMs: number | null;
}

/** Includes the queues that have no keys left, as long as their outcomes are remembered. */
export function queueStatistics({ queues: table, keySpace }: StateModel, wallMs: number): QueueStatistics[] {
  const { byQueue } = table.outcomes;
  const queues = [...table.after('')].filter(isListed);
  for (const name of byQueue.keys())
    if (table.get(name)?.isEmpty !== false) queues.push(new QueueIndex(name, table));
  return queues.map((queue) => {
    const delayed = queue.pending.delayed.first;
    const { oldest } = queue.ready;
    const { name, ...jobs } = summaryOf(queue, wallMs);
    return {
      name,
      jobs: { ...jobs, canceled: queue.canceledCount },
      outcomes: { ...(byQueue.get(queue.name) ?? noOutcomes()) },
      isPaused: queue.isPaused,
      oldestReady: oldest?.revision ?? null,
      oldestReadyMs: () => {
        if (oldest === undefined) return undefined;
        const record = keySpace.lookup(keyIn(queue, `job/${oldest.id}`));
        if (record !== null && modRevisionOf(record) === oldest.revision)
          return parseJobOptions(valueOf(record)).addedMs;
        const stateRecord = keySpace.lookup(keyIn(queue, stateKeyOf(oldest)));
        return (stateRecord && authorshipOf(stateRecord))?.wallMs;
      },
      overdueSinceMs: delayed !== undefined && isDue(delayed, wallMs) ? dueMsOf(delayed) : null,
    };
  });
}
