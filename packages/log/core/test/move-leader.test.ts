/** How a leader transfers its leadership on request. The tests mock the rest of the replica. */
import type { ReplicaId } from '@kvd/paxos';
import { test } from 'tap';
import type { PendingRequest } from '../src/requests/pending-request.js';
import { configurationOf, ELECTION_TICKS, identity, LONG, REPORT_TICKS, Stage } from './membership-stage.js';

test('leadership is transferred to a voter that has caught up', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3], { 3: 'learner' }));
  stage.run(LONG);
  stage.ask({ type: 'move-leader', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /3 is a learner/ });
  stage.ask({ type: 'move-leader', replicaId: 9 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /9 is not a member/ });
  stage.ask({ type: 'move-leader', replicaId: 2 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.handedTo, [2]);
  const behind = new Stage(configurationOf([1, 2, 3]));
  behind.speaks(identity(2), { durable: 1 });
  behind.run(LONG);
  behind.ask({ type: 'move-leader', replicaId: 2 });
  behind.run(REPORT_TICKS);
  t.strictSame([behind.handedTo, behind.answer], [[], undefined], 'it is waited for');
  behind.speaks(identity(2), { durable: behind.chosenThrough });
  behind.run(REPORT_TICKS);
  t.strictSame(behind.handedTo, [2]);
  const stuck = new Stage(configurationOf([1, 2, 3]));
  stuck.speaks(identity(2), { durable: 0 });
  stuck.run(LONG);
  stuck.ask({ type: 'move-leader', replicaId: 2 });
  stuck.run(900);
  t.match(
    stuck.answer,
    { code: 'KVD_MEMBERS_REFUSED', message: /has no data yet/ },
    'before the time is over',
  );
  const any = new Stage(configurationOf([1, 2, 3, 4, 5], { 5: 'learner' }));
  any.speaks(identity(2), { durable: 0 });
  any.speaks(identity(3), { durable: 40 });
  any.run(LONG);
  any.fallsSilent(identity(4));
  any.run(LONG);
  any.ask({ type: 'move-leader', replicaId: 0 });
  any.run(REPORT_TICKS);
  t.strictSame(any.handedTo, [3], 'to a connected voter, and not to one that waits for a state');
  const busy = new Stage(configurationOf([1, 2, 3]));
  busy.run(LONG);
  busy.fallsSilent(identity(3));
  busy.run(LONG);
  busy.speaks(identity(3, 1));
  busy.ask({ type: 'move-leader', replicaId: 2 });
  busy.run(REPORT_TICKS);
  t.strictSame([busy.handedTo, busy.proposed.length], [[2], 0], 'and proposes nothing more');
  t.end();
});

/** Replica 1 has stepped down for a `move-leader` to `replicaId`, and no next leader is known yet. */
function handingOver(
  replicaId: ReplicaId,
  stage = new Stage(configurationOf([1, 2, 3])),
): [Stage, PendingRequest] {
  stage.leader = 1;
  stage.isEstablished = true;
  const pending = stage.run(LONG).ask({ type: 'move-leader', replicaId });
  stage.run(REPORT_TICKS);
  stage.leader = stage.isEstablished ? 1 : 0;
  return [stage.run(ELECTION_TICKS), pending];
}

test('a leadership transfer request gets its response once the successor leads', (t) => {
  const [stage] = handingOver(2);
  t.strictSame([stage.handedTo, stage.answer], [[2], undefined]);
  stage.leader = 2;
  t.match(stage.run(1).report, {
    leader: 2,
    members: [{ leader: false }, { leader: true }, { leader: false }],
  });

  const [any] = handingOver(0);
  any.leader = 3;
  t.strictSame(
    [any.handedTo, any.run(1).report.leader],
    [[2], 3],
    'without a name, any other leader will do',
  );

  const [silent, pending] = handingOver(2);
  pending.expire();
  t.match(silent.answer, { code: 'KVD_OUTCOME_UNKNOWN' }, 'the successor may yet take over');
  t.end();
});

test('a leadership transfer that ends at the wrong leader is retried a limited number of times', (t) => {
  // The fixture responds with KVD_UNAVAILABLE to a request that would be retried.
  const RETRIED = { code: 'KVD_UNAVAILABLE', message: /replica 2 did not take over/ };
  const [stage] = handingOver(2);
  stage.leader = 3;
  t.match(stage.run(1).answer, RETRIED);
  handingOver(0, stage);
  stage.leader = 1;
  stage.isEstablished = true;
  t.match(stage.run(1).answers, [RETRIED, RETRIED], 'also when the old leader is elected again');

  handingOver(2, stage);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /replica 2 was asked 2 times/ });
  t.strictSame(stage.handedTo, [2, 2], 'the leader stays');
  handingOver(2, stage.run(25 * ELECTION_TICKS));
  t.strictSame(stage.handedTo, [2, 2, 2], 'later it tries again');
  t.end();
});
