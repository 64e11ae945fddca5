/** The metrics of queues, from statistics, a history and a clock that the test sets. */
import { renderMetrics } from '@kvd/host';
import { NO_TOKEN } from '@kvd/store-protocol';
import type { QueueStatistics } from '@kvd/state';
import { test } from 'tap';
import { QUEUE_METRICS, QueueMetrics } from '../src/metrics/queue-metrics.js';

type Fields = Partial<QueueStatistics> & { readonly waiting?: number; readonly lastFailure?: number };

function queue(name: string, { waiting = 0, lastFailure = 0, ...fields }: Fields): QueueStatistics {
  const jobs = { waiting, delayed: 0, running: 0, suspended: 0, failed: 0, canceled: 0 };
  const outcomes = { completed: 0, failed: 0, canceled: 0, failedAttempts: 0, postponed: 0, lastFailure };
  return {
    name,
    jobs,
    outcomes,
    isPaused: false,
    oldestReady: null,
    oldestReadyMs: () => undefined,
    overdueSinceMs: null,
    ...fields,
  };
}

function start(queues: QueueStatistics[], readTime: (revision: number) => Promise<number | null>) {
  const now = { ms: 1_000_000, revision: 1_000 };
  const metrics = new QueueMetrics({
    statistics: () => queues,
    revision: () => now.revision,
    timeOfRevision: readTime,
    nowMs: () => now.ms,
    isAllowed: () => true,
  });
  return { now, scrape: async () => renderMetrics(QUEUE_METRICS, await metrics.scrape(NO_TOKEN)) };
}

test('of very many queues, the stuck one and the failing one are reported', async (t) => {
  const many = (prefix: string, fields: Fields) =>
    Array.from({ length: 200 }, (_, i) => queue(`${prefix}${i}`, fields));
  const queues = [
    ...many('busy', { waiting: 9_999, oldestReady: 900 }),
    ...many('paused', { waiting: 1, oldestReady: 1, isPaused: true }),
    ...many('failed', { lastFailure: 5 }),
    queue('x-failing', { lastFailure: 6 }),
    queue('x-stuck', { waiting: 1, oldestReady: 7 }),
  ];
  const text = await start(queues, async (revision) => revision * 1_000).scrape();
  t.equal(text.match(/^kvd_queue_paused\{/gm)?.length, 100);
  t.match(text, 'kvd_queue_oldest_waiting_seconds{queue="x-stuck"} 993\n');
  t.match(text, 'kvd_queue_failed_total{queue="x-failing"}');
  t.match(text, 'kvd_queues_omitted{reason="limit"} 502\n');
});

test('the age keeps growing while the history is compacted or unreadable', async (t) => {
  for (const readTime of [async () => null, () => Promise.reject(new Error('the disk failed'))]) {
    const queues = [queue('q', { oldestReady: 10 })];
    const { now, scrape } = start(queues, readTime);
    await scrape();
    Object.assign(now, { ms: now.ms + 60_000, revision: 2_000 });
    queues[0] = queue('q', { oldestReady: 20 });
    t.match(await scrape(), 'kvd_queue_oldest_waiting_seconds{queue="q"} 60\n');
    now.ms += 5_000;
    queues[0] = queue('q', { oldestReady: 1_500 });
    t.match(await scrape(), 'kvd_queue_oldest_waiting_seconds{queue="q"} 5\n', 'the backlog has shrunk');
  }
});

test('a delayed job that is due counts from its due time', async (t) => {
  const { scrape } = start([queue('q', { overdueSinceMs: 990_000 })], async () => null);
  t.match(await scrape(), 'kvd_queue_oldest_waiting_seconds{queue="q"} 10\n');
});
