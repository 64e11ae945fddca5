/**
 * The revision log: the events of revisions are encoded before a flush and round-trip at any size. Also covers
 * measuring the size of the history.
 */
import { test } from 'tap';
import {
  type CommittedRevision,
  decodeRevisions,
  RECORD_EVENTS_MAX,
  type RevisionPart,
  type StoredEvent,
} from '../../src/history/history-records.js';
import { HistoryMeter } from '../../src/history/history-meter.js';
import { RevisionLog } from '../../src/history/revision-log.js';

const EVENTS = [1, 1, 1, 127, 128, 129, 1, 300, 2, 1, 128, 1];

function done(revision: number, count: number, keyBytes = 12): CommittedRevision {
  const events: StoredEvent[] = Array.from({ length: count }, (_, i) => ({
    kind: i % 3 === 2 ? 'delete' : 'put',
    key: `${i}`.padEnd(keyBytes, 'x'),
    previousRevision: i % 2 === 0 ? 0 : revision - 1,
  }));
  const note = {
    wallMs: 1_700_000_000_000 + revision,
    session: 7,
    sequence: revision,
    idempotencyKey: new Uint8Array(0),
    principal: revision % 2 === 0 ? 'somebody' : '',
    reason: '',
  };
  return { revision, note, events };
}

/** Joins parts, which must come in order, into revisions. */
function joined(parts: readonly RevisionPart[]): CommittedRevision[] {
  const result: { revision: number; note: CommittedRevision['note']; events: StoredEvent[] }[] = [];
  for (const { revision, note, index, events } of parts) {
    if (index === 0) result.push({ revision, note, events: [] });
    const last = result.at(-1);
    if (last?.revision !== revision || last.events.length !== index) throw new Error('out of order');
    last.events.push(...events);
  }
  return result.map(({ note, ...rest }) => ({
    ...rest,
    note: { ...note, idempotencyKey: new Uint8Array(note.idempotencyKey) },
  }));
}

test('revisions of all sizes round-trip', async (t) => {
  const log = new RevisionLog();
  const all = EVENTS.map((count, i) => done(i + 1, count));
  for (const revision of all) log.add(revision);
  t.equal(log.count, all.length);
  const parts = log.records.map((record) => decodeRevisions(record.key, record.body()));
  t.strictSame(joined(parts.flat()), all);
  for (const of of parts) t.ok(of.flatMap(({ events }) => events).length <= RECORD_EVENTS_MAX);
  for (const [i, of] of parts.entries())
    t.equal(log.records[i]?.through, of.at(-1)?.revision, 'the last revision of a record');
  const filled = parts.slice(0, -1).map((of) => of.flatMap(({ events }) => events).length);
  t.ok(
    filled.every((count) => count === RECORD_EVENTS_MAX),
    'all records except the last are full',
  );
});

test('long keys fill a record before it has many events', async (t) => {
  const log = new RevisionLog();
  const all = Array.from({ length: 40 }, (_, i) => done(i + 1, 3, 4096));
  for (const revision of all) log.add(revision);
  t.ok(log.records.length > 20);
  t.strictSame(joined(log.records.flatMap((record) => decodeRevisions(record.key, record.body()))), all);
});

test('a snapshot of a record is unchanged while the record grows', async (t) => {
  const log = new RevisionLog();
  log.add(done(1, 1));
  log.add(done(2, 2));
  const taken = log.records.map((record) => record.snapshot());
  for (let revision = 3; revision <= 100; revision += 1) log.add(done(revision, 1, 200));
  t.strictSame(joined(taken.flatMap((parts) => parts())), [done(1, 1), done(2, 2)]);
});

test('a small number of marks tracks the age and size of the history', async (t) => {
  const meter = new HistoryMeter([]);
  const HOUR = 3_600_000;
  // A week of changes: mostly small ones, and for an hour very large ones.
  for (let i = 1; i <= 100_000; i += 1) {
    meter.add(i, i > 50_000 && i < 50_600 ? 1_000_000 : 100);
    meter.mark(i * 6_000);
  }
  const { marks } = meter;
  t.ok(marks.length <= 64 && marks.length > 40, `${marks.length} marks`);
  t.match(
    marks.at(-1),
    { revision: 100_000, clusterMs: 600_000_000, revisions: 100_000 },
    'the last one is exact',
  );
  const gapOf = (name: 'clusterMs' | 'bytes'): number =>
    Math.max(...marks.slice(1).map((mark, i) => mark[name] - (marks[i]?.[name] ?? 0)));
  t.ok(gapOf('clusterMs') < 10 * HOUR, `${gapOf('clusterMs') / HOUR} hours`);
  t.ok(gapOf('bytes') < 40_000_000, `${gapOf('bytes')} of 600,000,000 bytes`);
  const again = new HistoryMeter(marks);
  for (const each of [meter, again]) {
    each.add(100_001, 100);
    each.mark(600_006_000);
    each.dropMarksBefore(50_000);
  }
  t.same(again.marks, marks, 'it goes on after a restart');
  t.ok((marks[0]?.revision ?? 0) >= 50_000);
  meter.dropMarksBefore(200_000);
  t.same(marks.length, 1, 'the sums stay');
});
