/** Tests that the invariant checkers of the data model report violations, and nothing else. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type ErrorCode,
  NO_ORIGIN,
  type Request,
  type Response,
  type WatchRequest,
} from '@kvd/store-protocol';
import type { Batch } from '@kvd/log-core';
import { test } from 'tap';
import { checkRead } from '../src/checkers/responses.js';
import { checkSequenceNumbers } from '../src/checkers/sequence-numbers.js';
import { GuaranteeChecker } from '../src/checkers/client-guarantees.js';
import { type StatesView, MonotonicReadChecker } from '../src/checkers/monotonic-reads.js';
import { ReferenceModel } from '../src/reference/reference.js';
import type { ModelRevision } from '../src/reference/versions.js';
import { objects } from './support/objects.js';

const key = Buffer.from('k');
const put = (value: string): Command => ({ type: 'put', origin: NO_ORIGIN, key, value: Buffer.from(value) });

function batch(clusterMs: number, ...commands: Command[]): Batch {
  return {
    ballot: { counter: 1, replicaId: 1 },
    clusterMs,
    wallMs: 0,
    commands: commands.map((command) => encodeCommand(command)),
  };
}

/** Revision 1: k = a; 2: k = b; 3: k is deleted. Compacted at 2. */
function told(): ReferenceModel {
  const reference = new ReferenceModel();
  reference.apply(2, batch(0, put('a'), put('b'), { type: 'delete', origin: NO_ORIGIN, key }));
  reference.apply(3, batch(0, { type: 'compact', revision: 2 }));
  return reference;
}

test('a historical read must return the value at its revision, or an error with a valid reason', (t) => {
  const reference = told();
  const get = (revision: number) =>
    ({ type: 'get', timeoutMs: 1, consistency: 'linearizable', key, revision }) as const;
  const entry = (value: string, revision: number): Response => ({
    type: 'entry',
    revision,
    entry: {
      key,
      value: Buffer.from(value),
      createRevision: 1,
      modRevision: revision,
      version: revision,
      lease: 0,
    },
  });
  const refused = (code: 'KVD_COMPACTED' | 'KVD_FUTURE_REVISION'): Response => ({
    type: 'error',
    code,
    message: '',
    outcome: 'not-done',
  });
  checkRead(reference, get(2), entry('b', 2), 3);
  objects(t, 'past', () => checkRead(reference, get(2), entry('a', 2), 3), 'another value');
  objects(
    t,
    'past',
    () => checkRead(reference, get(2), { type: 'entry', revision: 2, entry: null }, 3),
    'nothing, where there was an entry',
  );
  checkRead(reference, get(1), refused('KVD_COMPACTED'), 3);
  objects(
    t,
    'past',
    () => checkRead(reference, get(2), refused('KVD_COMPACTED'), 3),
    'compacted, though it is not',
  );
  checkRead(reference, get(9), refused('KVD_FUTURE_REVISION'), 3);
  objects(
    t,
    'past',
    () => checkRead(reference, get(3), refused('KVD_FUTURE_REVISION'), 3),
    'in the future, though somebody knew it',
  );
  t.end();
});

test('the ledger detects leases that expire early, lost money and changed outcomes', (t) => {
  let nowMs = 0;
  let leaders = 0;
  const time = { nowMs: () => nowMs, fastestClockRate: 1, tickMs: 20, leadersSince: () => leaders };
  const reference = told();
  const ledger = new GuaranteeChecker(reference, { hasProduced: () => true }, time);
  ledger.onLeaseGranted(7, 1000, 0);
  ledger.onLeaseKeptAlive(7, 500);
  nowMs = 1400;
  objects(
    t,
    'lease',
    () => ledger.onLeaseExpired(7, 1000),
    'a lease that ended 900 ms after its last sign of life',
  );
  ledger.onLeaseExpired(7, 500);
  t.pass('a later lease with the same id may have a shorter TTL');
  leaders = 3;
  ledger.onLeaseExpired(7, 1000);
  t.pass('but each leader may be a tick ahead');
  ledger.checkBalances([100, 100, 100, 100, 100], 1);
  objects(t, 'bank', () => ledger.checkBalances([100, 100, 100, 100, 99], 1), 'money is lost');
  objects(t, 'bank', () => ledger.checkBalances([100, 100], 1), 'accounts are missing');
  ledger.onOutcomeReported(put('a'), 'a', 'never');
  const done: Response = { type: 'result', result: { type: 'put', revision: 1 } };
  objects(
    t,
    'outcome',
    () => ledger.checkResult(encodeCommand(put('a')), done),
    'applied, though it was said never to be',
  );
  objects(t, 'outcome', () => ledger.onOutcomeReported(put('a'), 'a', 'applied'), 'two fates');
  t.end();
});

test('the ledger detects writes by a previous lock holder, lost increments and fabricated responses', (t) => {
  const time = { nowMs: () => 0, fastestClockRate: 1, tickMs: 20, leadersSince: () => 0 };
  const ledger = new GuaranteeChecker(told(), { hasProduced: () => true }, time);
  ledger.onLockAcquired('lock0', 10);
  ledger.onFencedWrite('lock0', 10, 15);
  ledger.onLockAcquired('lock0', 20);
  ledger.checkAtEnd();
  ledger.onFencedWrite('lock0', 10, 25);
  objects(t, 'fencing', () => ledger.checkAtEnd(), 'a write of the holder before');
  const counting = new GuaranteeChecker(told(), { hasProduced: () => true }, time);
  counting.onIncrement('count0', 'unknown');
  counting.checkAtEnd();
  counting.onIncrementResolved('count0', true);
  objects(t, 'counter', () => counting.checkAtEnd(), 'an increment that was acknowledged and is not there');
  const liar = new GuaranteeChecker(told(), { hasProduced: () => false }, time);
  const done: Response = { type: 'result', result: { type: 'done' } };
  objects(t, 'answers', () => liar.checkResult(encodeCommand(put('a')), done), 'an answer from nowhere');
  t.end();
});

// Monotonic reads

const first = { replicaId: 1, incarnation: 'a1' };
const second = { replicaId: 2, incarnation: 'a2' };
const write: Request = { type: 'mutate', timeoutMs: 1000, command: encodeCommand(put('a')) };
const look = (revision = 0): Request => ({
  type: 'get',
  timeoutMs: 1000,
  consistency: 'stale',
  key,
  revision,
});
const seen = (revision: number): Response => ({ type: 'entry', revision, entry: null });
const refused = (code: ErrorCode, message = ''): Response => ({
  type: 'error',
  code,
  message,
  outcome: 'not-done',
});
const watch = (fromRevision: number): WatchRequest => ({
  from: key,
  to: Buffer.from(''),
  fromRevision,
  previous: false,
});
const done = (result: CommandResult): Response => ({ type: 'result', result });

/**
 * A checker for replicas on which every command led to revision 5, compacted at 3. Incrementing `time.loads` simulates
 * a reload of their state.
 */
function doors() {
  const time = { nowMs: 0, loads: 1 };
  const states: StatesView = {
    progressAfter: () => ({ revision: 5, compactRevision: 3 }),
    loadCountOf: () => time.loads,
  };
  return {
    time,
    judge: new MonotonicReadChecker(states, {
      nowMs: () => time.nowMs,
      fastestClockRate: 1,
      tickMs: 20,
      isInOrder: true,
    }),
  };
}

test('a replica never reports an older revision than it reported before', (t) => {
  const { judge, time } = doors();
  const early = judge.onRequest(first, look());
  judge.onRequest(first, write)(done({ type: 'put', revision: 5 }));
  early(seen(4));
  t.pass('a read that was there before the answer may be older');
  judge.onRequest(first, look())(seen(5));
  judge.onRequest(second, look())(seen(4));
  t.pass('another replica may be behind');
  objects(t, 'older', () => judge.onRequest(first, look())(seen(4)), 'an older read');
  objects(t, 'older', () => judge.onRequest(first, look(5))(refused('KVD_FUTURE_REVISION')), 'not yet there');
  objects(t, 'older', () => judge.onRequest(first, look(2))(seen(2)), 'a read of what is compacted');
  objects(
    t,
    'older',
    () => judge.onWatch(first, watch(3))({ type: 'created', revision: 2 }),
    'a watch of it',
  );
  const later = judge.onRequest(first, look());
  time.loads += 1;
  later(seen(3));
  judge.onRequest(first, look())(seen(3));
  t.pass('it may have read an older state from its disk');
  t.end();
});

test('rejections, events and progress notifications also count as reporting a revision', (t) => {
  const tells = (name: string, tell: (judge: MonotonicReadChecker) => void, revision: number): void => {
    const { judge } = doors();
    tell(judge);
    judge.onRequest(first, look())(seen(revision));
    objects(t, 'older', () => judge.onRequest(first, look())(seen(revision - 1)), name);
  };
  const future = refused('KVD_FUTURE_REVISION', 'cannot read revision 9: this replica is at 7');
  tells('a refusal', (judge) => judge.onRequest(first, look(9))(future), 7);
  const compacted = refused('KVD_COMPACTED', 'revision 2 is compacted, the oldest that can be read is 4');
  tells('another refusal', (judge) => judge.onRequest(first, look(2))(compacted), 4);
  tells('a read', (judge) => judge.onRequest(first, look())(seen(6)), 6);
  tells(
    'progress',
    (judge) => judge.onWatch(first, watch(3))({ type: 'progress', revision: 8, behind: false }),
    8,
  );
  tells(
    'events',
    (judge) =>
      judge.onWatch(first, watch(3))({ type: 'events', previous: 2, revision: 6, more: false, events: [] }),
    6,
  );
  const { judge, time } = doors();
  judge.onWatch(first, watch(9))({ type: 'created', revision: 8 });
  judge.onRequest(first, look())(seen(4));
  t.pass('a watch that begins in the future tells nothing by that');
  const answered = judge.onRequest(first, write);
  time.nowMs = 990;
  answered(done({ type: 'put', revision: 5 }));
  judge.onRequest(first, look())(seen(4));
  t.pass('an answer at its deadline may come before its effect');
  t.end();
});

test('a watch from now on starts after every revision that any replica has reported', (t) => {
  const { judge } = doors();
  const early = judge.onWatch(second, watch(0));
  judge.onRequest(first, write)(done({ type: 'put', revision: 5 }));
  early({ type: 'created', revision: 4 });
  judge.onWatch(second, watch(0))({ type: 'created', revision: 5 });
  judge.onWatch(second, watch(4))({ type: 'created', revision: 3 });
  t.pass('a watch of the past begins where it was asked to');
  const late = judge.onWatch(second, watch(0));
  objects(t, 'older', () => late({ type: 'created', revision: 4 }), 'older than it told itself');
  const third = { replicaId: 3, incarnation: 'a3' };
  objects(t, 'now', () => judge.onWatch(third, watch(0))({ type: 'created', revision: 4 }));
  t.end();
});

test('a watch from now on misses no write that is later sent to the same replica', (t) => {
  const { judge } = doors();
  const earlier = judge.onRequest(first, write);
  const opened = judge.onWatch(first, watch(0));
  earlier(done({ type: 'put', revision: 1 }));
  const later = judge.onRequest(first, { ...write, command: encodeCommand(put('b')) });
  const elsewhere = judge.onRequest(second, { ...write, command: encodeCommand(put('c')) });
  opened({ type: 'created', revision: 3 });
  elsewhere(done({ type: 'put', revision: 2 }));
  judge.onRequest(first, write)(done({ type: 'put', revision: 1 }));
  t.pass('others may have changed something at the same time, and a repeated change is an old one');
  objects(t, 'now', () => later(done({ type: 'put', revision: 3 })));
  t.end();
});

test('the sequence numbers of journals and queues have no gaps, and nothing is added twice', (t) => {
  const revision = (number: number, ...entries: readonly [key: string, value: string][]): ModelRevision => ({
    revision: number,
    note: { wallMs: 0, session: 0, sequence: 0, idempotencyKey: key, principal: '', reason: '' },
    events: entries.map(([name, value]) => {
      const after = { key: name, value, createRevision: 1, modRevision: 1, version: 1, lease: 0 };
      return { key: name, before: null, after: value === '' ? null : after };
    }),
  });
  const entry = (number: number) => `kvd/journal/a/${String(number).padStart(16, '0')}`;
  const place = (kind: string, number: number) => `kvd/queue/a/${kind}${String(number).padStart(16, '0')}`;
  const first = revision(1, [entry(1), 'one'], ['kvd/queue/a/job/x', 'job'], [place('ready/', 1), 'x']);
  const gone = revision(2, [entry(1), '']);
  checkSequenceNumbers([
    first,
    gone,
    revision(3, [entry(2), 'two'], [place(`later/${'7'.repeat(16)}-`, 2), 'y']),
  ]);
  objects(t, 'numbers', () => checkSequenceNumbers([first, gone, revision(3, [entry(1), 'two'])]));
  objects(t, 'numbers', () => checkSequenceNumbers([first, revision(2, [entry(3), 'three'])]));
  objects(t, 'numbers', () => checkSequenceNumbers([first, revision(2, [place('ready/', 3), 'y'])]));
  objects(t, 'numbers', () => checkSequenceNumbers([first, revision(2, [entry(2), 'one'])]));
  objects(t, 'numbers', () => checkSequenceNumbers([first, revision(2, ['kvd/queue/a/job/y', 'job'])]));
  t.end();
});
