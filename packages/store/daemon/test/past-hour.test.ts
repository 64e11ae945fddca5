/** Tests the statistics that a replica keeps for the last hour, and its record of past problems. */
import { test } from 'tap';
import { HourStatsCollector } from '../src/live/hour-stats-collector.js';
import { IncidentHistory, type ProblemSnapshot } from '../src/live/incident-history.js';
import { HourStats } from '../src/live/hour-stats.js';
import type { RequestCounts } from '../src/metrics/request-meter.js';

const WELL: ProblemSnapshot = {
  leader: 1,
  why: '',
  disconnected: [],
  hasFullDisk: false,
  hasSlowDisk: false,
};

test('a replica keeps request statistics for one hour, and disk usage for longer', async (t) => {
  const tally = { writes: 0, reads: 0, failed: 0, boundsMs: [1, 10], times: [0, 0, 0] };
  let nowMs = 1_800_000_000_000;
  let freeBytes = 100;
  const read = (): RequestCounts => ({ ...tally, times: [...tally.times] });
  const hour = new HourStats({
    nowMs: () => nowMs,
    requestCounts: read,
    disk: () => ({ freeBytes, totalBytes: 200 }),
  });
  for (let minute = 0; minute < 180; minute += 1)
    for (let quarter = 0; quarter < 4; quarter += 1) {
      tally.writes += minute;
      tally.times[1] = (tally.times[1] ?? 0) + minute;
      freeBytes -= 0.1;
      nowMs += 15_000;
      hour.sample();
    }
  const { rows, freeBytes: free, disk } = hour.json;
  t.equal(rows.length, 240);
  t.match(rows.at(-1), { at: nowMs - 15_000, changes: 179, reads: 0, times: [0, 179, 0] });
  t.match(rows[0], { at: nowMs - 3_600_000, changes: 120 });
  t.equal(free.length, 4, 'one for each hour');
  t.equal(disk?.totalBytes, 200);
  nowMs += 1_800_000;
  hour.sample();
  t.equal(hour.json.rows.length, 121, 'while its machine slept it did nothing');
});

test('each problem is recorded once, with its start and end', async (t) => {
  const problems = new IncidentHistory(1, 0);
  problems.sample({ ...WELL, leader: 0, disconnected: [2, 3] }, 1_000);
  problems.sample(WELL, 6_000);
  t.match(problems.json, [{ what: 'started', replica: 1 }], 'nobody knows the others at once');
  problems.sample({ ...WELL, leader: 0, disconnected: [2] }, 10_000);
  problems.sample({ ...WELL, leader: 3, why: 'replica 2 was silent', disconnected: [2] }, 10_400);
  problems.sample(WELL, 20_000);
  problems.sample({ ...WELL, disconnected: [2] }, 21_000);
  problems.sample(WELL, 22_000);
  problems.sample({ ...WELL, leader: 2 }, 50_000);
  problems.sample({ ...WELL, leader: 2, hasFullDisk: true }, 60_000);
  t.same(problems.json.slice(1), [
    { what: 'no-leader', replica: 0, at: 10_000, until: 10_400, leader: 3, why: 'replica 2 was silent' },
    { what: 'silent', replica: 2, at: 10_000, until: 22_000 },
    { what: 'new-leader', replica: 1, at: 20_000, until: 20_000, why: '' },
    { what: 'new-leader', replica: 2, at: 50_000, until: 50_000, why: '' },
    { what: 'full-disk', replica: 1, at: 60_000, until: null },
  ]);
  for (let at = 100_000; at < 10_000_000; at += 10_000) {
    problems.sample({ ...WELL, disconnected: [3] }, at);
    problems.sample(WELL, at + 1_000);
  }
  t.equal(problems.json.length, 200, 'the oldest are forgotten');
});

test('frequent requests cause only one query to the other replicas', async (t) => {
  let nowMs = 1_800_000_000_000;
  let questions = 0;
  const members = [1, 2].map((id) => ({ id, connected: true }));
  const hour = new HourStatsCollector({
    nowMs: () => nowMs,
    requestCounts: () => ({ writes: 0, reads: 0, failed: 0, boundsMs: [1], times: [0, 0] }),
    disk: () => null,
    clock: { after: (_, callback) => (queueMicrotask(callback), { cancel: () => undefined }) },
    leadership: () => ({}) as never,
    isDiskFull: () => false,
    replica: { status: () => ({ id: 1, members }) as never, sendToHost: () => ++questions > 0, slowMs: 0 },
  });
  const answers = await Promise.all(Array.from({ length: 100 }, () => hour.json()));
  t.match(answers.at(-1), { replicas: [{ id: 1 }] });
  t.equal(questions, 1);
  nowMs += 2_000;
  await hour.json();
  t.equal(questions, 2);
});

test('the request statistics of a replica remain available at the other replicas after it is gone', async (t) => {
  let [nowMs, writes] = [1_800_000_000_000, 0];
  const members = [1, 2].map((id) => ({ id, connected: true }));
  const hourOf = (
    id: number,
    sendToHost: (to: number, topic: string, body: Uint8Array) => boolean,
  ): HourStatsCollector =>
    new HourStatsCollector({
      nowMs: () => nowMs,
      requestCounts: () => ({ writes, reads: 0, failed: 0, boundsMs: [], times: [] }),
      disk: () => null,
      clock: { after: () => ({ cancel: () => undefined }) },
      leadership: () => ({}) as never,
      isDiskFull: () => false,
      replica: { status: () => ({ id, members }) as never, sendToHost, slowMs: 0 },
    });
  const survivor = hourOf(2, () => false);
  const leader = hourOf(1, (_, topic, body) => (survivor.onHostMessage(1, topic, body), true));
  [nowMs, writes] = [nowMs + 15_000, 7];
  leader.onChange();
  t.match(await survivor.json(), { replicas: [{ id: 2 }], lostRows: [{ changes: 7 }] });
});
