/** Tests how the console aggregates the last hour of metrics from all replicas. */
import { test } from 'tap';
import {
  requestSeriesOf,
  forecastDiskFullAt,
  percentile,
  type ReplicaMetrics,
} from '../src/metrics/time-series.js';
import { type Incident, mergeIncidents, describeIncident } from '../src/metrics/incidents.js';

const HOUR_MS = 3_600_000;
const NONE: ReplicaMetrics = {
  id: 1,
  spanMs: 15_000,
  boundsMs: [1, 2, 4],
  rows: [],
  disk: null,
  freeBytes: [],
  problems: [],
};

test('request statistics are summed across replicas', async (t) => {
  const now = 500 * HOUR_MS;
  const row = (at: number, changes: number, times: readonly number[]) => ({
    at,
    changes,
    reads: 0,
    failed: 0,
    times,
  });
  const one = { ...NONE, rows: [row(now - 15_000, 15, [15, 0, 0, 0]), row(now, 30, [0, 30, 0, 0])] };
  const two = { ...NONE, id: 2, rows: [row(now, 30, [0, 0, 30, 0])] };
  const { at, changes, p50, p99 } = requestSeriesOf([one, two]);
  t.equal(at.length, 8, 'two minutes at least');
  t.same(changes.slice(-3), [null, 1, 4]);
  t.same(p50.slice(-2), [0.5, 2]);
  t.ok((p99.at(-1) ?? 0) > 3.9 && (p99.at(-1) ?? 0) <= 4);
  t.same(requestSeriesOf([NONE]).at, []);
  t.equal(percentile([0, 0], [1], 0.5), null);
  t.equal(percentile([0, 9], [8], 0.5), 8, 'longer than the last bound');
});

test('the disk-full forecast follows the trend and ignores a single large file', async (t) => {
  const disk = { freeBytes: 1_000, totalBytes: 9_000 };
  const freeBytes = Array.from({ length: 48 }, (_, i): [number, number] => [i * HOUR_MS, 1_480 - i * 10]);
  t.equal(forecastDiskFullAt({ disk, freeBytes }, 0), 100 * HOUR_MS);
  const still = freeBytes.map(([at], i): [number, number] => [at, i < 5 ? 9_000 : 1_000]);
  t.equal(forecastDiskFullAt({ disk, freeBytes: still }, 0), null);
  t.equal(forecastDiskFullAt({ disk, freeBytes: freeBytes.slice(0, 3) }, 0), null, 'too little is known');
});

test('each past problem is reported once, as the majority observed it', async (t) => {
  const silent = (replica: number, at: number, until: number | null): Incident => ({
    what: 'silent',
    replica,
    at,
    until,
  });
  const lost = { what: 'no-leader', replica: 0, at: 50_000 };
  const found = mergeIncidents([
    { id: 1, problems: [silent(3, 10_000, 20_000), { ...lost, until: 51_000, leader: 2 }] },
    {
      id: 2,
      problems: [silent(3, 10_400, 20_100), { ...lost, until: 50_600, leader: 2, why: 'it was asked to' }],
    },
    {
      id: 3,
      problems: [
        silent(1, 10_100, 20_000),
        silent(2, 10_100, 20_000),
        { ...lost, at: 10_200, until: 20_000 },
      ],
    },
  ]);
  t.same(found.map(describeIncident), [
    'There was no leader for 1.0 s. Then replica 2 became the leader, because it was asked to.',
    'Replica 3 was unreachable for 10 s.',
  ]);
  t.equal(describeIncident(silent(2, 0, null)), 'Replica 2 has been unreachable since then.');
  const cutLink = mergeIncidents([
    { id: 1, problems: [silent(2, 10_000, 31_000)] },
    { id: 2, problems: [silent(1, 10_000, 31_000), { ...lost, at: 10_100, until: 31_000, leader: 1 }] },
    { id: 3, problems: [] },
  ]);
  t.same(
    cutLink.map(describeIncident),
    ['Replicas 1 and 2 could not reach each other for 21 s.'],
    'replica 3 heard both',
  );
});

test('requests served by a dead replica stay in the charts, and failures have their own series', async (t) => {
  const row = { at: 500 * HOUR_MS, changes: 15, reads: 0, failed: 15, times: [] };
  const { changes, failed } = requestSeriesOf(
    [{ ...NONE, rows: [row] }],
    [{ ...row, changes: 30, failed: 0 }],
  );
  t.same([changes.at(-1), failed.at(-1)], [3, 1]);
});
