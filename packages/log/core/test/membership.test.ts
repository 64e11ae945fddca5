/** Which membership changes a leader makes, and which it does not. The tests mock the rest of the replica. */
import type { Configuration, Member, ReplicaId } from '@kvd/paxos';
import { test } from 'tap';
import { MembershipManager } from '../src/membership/membership.js';
import { CLUSTER_VERSION_MIN } from '@kvd/protocol';
import {
  addressOf,
  ALPHA,
  configurationOf,
  ELECTION_TICKS,
  identity,
  incarnation,
  LONG,
  REPORT_TICKS,
  Stage,
} from './membership-stage.js';

test('a member that lost its disk is readmitted automatically once it has caught up', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1), { durable: 40 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'not while it is behind');
  t.match(stage.membership.noteOn(3), /is catching up/);
  stage.speaks(identity(3, 1), { durable: 100 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  stage.run(LONG);
  t.equal(stage.proposed.length, 1, 'once');
  stage.carryOut();
  t.ok(stage.membership.isDone);
  t.end();
});

test('readmission requires at least the slots that were chosen when the leader first heard from the member', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1), { durable: 99 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'one slot is missing');
  stage.chosenThrough = 200;
  stage.run(LONG);
  stage.speaks(identity(3, 1), { durable: 199 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'it must also have what was chosen some time ago');
  stage.speaks(identity(3, 1));
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 1);
  t.end();
});

test('a report from before a reconnect is ignored, because a restart may have lost the state', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]), 'manual');
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1));
  stage.run(LONG);
  stage.fallsSilent(identity(3, 1));
  stage.connects(identity(3, 1));
  const asked = stage.ask({ type: 'readmit', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 0, 'it has not reported in this life');
  t.match(asked.waitReason, /has not reported yet/);
  stage.speaks(identity(3, 1), { durable: 0 });
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 0, 'its state is lost');
  stage.speaks(identity(3, 1));
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  t.end();
});

test('a new incarnation is not admitted while the configured one still responds to any replica', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.speaks(identity(3, 1));
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'the leader hears both');
  t.match(stage.membership.noteOn(3), /is still responding/);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(2), { hears: [identity(3)] });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'another replica hears it');
  stage.speaks(identity(2), { hears: [] });
  stage.run(2 * ELECTION_TICKS - 2);
  t.equal(stage.proposed.length, 0, 'it may only just have gone');
  stage.run(2 * REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  t.end();
});

test('a new leader, an unestablished leader and a leader with --readmit manual do not readmit automatically', (t) => {
  const fresh = new Stage(configurationOf([1, 2, 3]));
  fresh.fallsSilent(identity(3));
  fresh.speaks(identity(3, 1));
  fresh.run(2 * ELECTION_TICKS - 2);
  t.equal(fresh.proposed.length, 0, 'it has not heard yet of all that answers');
  fresh.isEstablished = false;
  fresh.run(LONG);
  t.equal(fresh.proposed.length, 0);
  const manual = new Stage(configurationOf([1, 2, 3]), 'manual');
  manual.fallsSilent(identity(3));
  manual.speaks(identity(3, 1));
  manual.run(LONG);
  t.equal(manual.proposed.length, 0);
  t.match(manual.membership.noteOn(3), /waiting for a readmission/);
  manual.ask({ type: 'readmit', replicaId: 3 });
  manual.run(REPORT_TICKS);
  t.strictSame(manual.proposedMembers, ['1v', '2v', "3v'"]);
  manual.carryOut();
  t.match(manual.report.members[2], { incarnation: incarnation(3, 1), role: 'voter' });
  t.end();
});

test('a request for the members is retried while the leader is not established', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.isEstablished = false;
  const pending = stage.ask(null);
  t.equal(stage.retried[0], pending);
  t.end();
});

test('of two processes that both claim to be the member that lost its disk, neither is admitted', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1));
  stage.speaks(identity(3, 2));
  stage.run(LONG);
  t.equal(stage.proposed.length, 0);
  t.match(stage.membership.noteOn(3), /two processes/);
  t.end();
});

test('a replica is added as a learner, and once caught up is promoted and replaces its predecessor in one step', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.ask({ type: 'add', replicaId: 6, promote: true, replaces: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { type: 'error', code: 'KVD_MEMBERS_REFUSED', message: /not connected/ });
  stage.neighbours.onConnected(identity(6), addressOf(6), 1);
  const asked = stage.ask({ type: 'add', replicaId: 6, promote: true, replaces: 3 });
  stage.run(LONG);
  t.notOk(asked.answered, 'whether it keeps a state it has not said yet');
  t.equal(stage.proposed.length, 0);
  stage.speaks(identity(6), { durable: 3 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '3v', '6l']);
  stage.carryOut();
  t.match(stage.report, { message: 'chosen', members: [{}, {}, {}, { promoteTo: 'voter', replaces: 3 }] });
  stage.run(LONG);
  t.equal(stage.proposed.length, 1, 'it is behind');
  stage.speaks(identity(6));
  stage.run(LONG);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '6v']);
  stage.carryOut();
  stage.run(REPORT_TICKS);
  t.match(stage.sent.filter(({ message }) => message.type === 'dismissed').at(-1), {
    to: 3,
    message: { incarnation: incarnation(3), slot: stage.latest.slot },
  });
  t.end();
});

test('a pending replacement for a manually removed member does not replace a later member with the same id', (t) => {
  const initialConfiguration = configurationOf([1, 2, 3]);
  const waiting: Member = {
    ...identity(6),
    address: addressOf(6),
    role: 'learner',
    promoteTo: 'voter',
    replaces: 3,
  };
  const stage = new Stage({ ...initialConfiguration, members: [...initialConfiguration.members, waiting] });
  stage.speaks(identity(6), { durable: 3 });
  stage.run(LONG);
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '6l']);
  t.match(stage.proposed.at(-1)?.members.at(-1), { promoteTo: 'voter', replaces: undefined });
  t.end();
});

test('a removed replica is dismissed only when the change is complete', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3, 4]));
  stage.run(LONG);
  stage.ask({ type: 'remove', replicaId: 4 });
  stage.run(REPORT_TICKS);
  const dismissals = (): number => stage.sent.filter(({ message }) => message.type === 'dismissed').length;
  const slot = stage.chosenThrough + 1;
  stage.latest = { slot, configuration: stage.proposed.at(-1) as Configuration };
  stage.chosenThrough = slot + ALPHA - 1;
  for (const id of [2, 3]) stage.speaks(identity(id), { durable: slot + ALPHA - 2 });
  stage.membership.onApplied(slot);
  stage.run(LONG);
  t.notOk(stage.membership.isDone, 'only the leader has all of it on disk');
  t.equal(dismissals(), 0);
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 1, 'nor does anything else happen');
  stage.speaks(identity(2));
  stage.run(REPORT_TICKS);
  t.ok(stage.membership.isDone);
  t.ok(dismissals() > 0);
  t.equal(stage.proposed.length, 2, 'now the next one');
  stage.ask(null);
  t.same(stage.report.waiting, [], 'nobody is advised to add it again');
  t.end();
});

test('a change that would leave no quorum is refused but can be forced; an impossible one cannot', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.run(LONG);
  stage.ask({ type: 'remove', replicaId: 2 }, { plan: true });
  t.match(stage.report.steps, [{ refused: /no quorum: 1 of 2/, forceable: true, after: { crashesNow: -1 } }]);
  t.match(stage.report.steps[0]?.warnings, ['replica 3 cannot be reached']);
  stage.ask({ type: 'remove', replicaId: 2 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /it can be forced/ });
  t.equal(stage.proposed.length, 0);
  stage.ask({ type: 'accept-quorum', size: 4 }, { force: true });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /needs as many voters/ });
  stage.ask({ type: 'remove', replicaId: 2 }, { force: true });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '3v']);
  t.end();
});

test('a change is not done while more disks may be lost than have the earlier writes', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.ask({ type: 'accept-quorum', size: 3 }, { force: true });
  stage.run(REPORT_TICKS);
  stage.speaks(identity(3), { durable: stage.chosenThrough - 1 });
  stage.carryOut();
  stage.ask(null);
  t.equal(stage.report.done, false, 'two disks may now be lost, and only two have the last write');
  stage.speaks(identity(3));
  stage.run(2 * REPORT_TICKS);
  stage.ask(null);
  t.match(stage.report, { done: true, tolerance: { lostDisks: 2 } });
  t.end();
});

test('a replica whose log rejects writes does not count as a vote, although it is connected and reports', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.speaks(identity(3), { slowMs: null });
  stage.run(LONG);
  stage.ask(null);
  t.match(stage.report.tolerance, { reachable: 2, crashesNow: 0 });
  t.match(stage.report.members[2], { reachable: true, slowMs: null, note: /its log is not writable/ });
  for (const plan of [true, false]) stage.ask({ type: 'remove', replicaId: 2 }, { plan });
  t.match(stage.report.steps, [{ refused: /no quorum: 1 of 2/, forceable: true }]);
  t.match(stage.report.steps[0]?.warnings, ['replica 3 cannot vote: its log is not writable']);
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /would leave no quorum/ });
  stage.ask({ type: 'accept-quorum', size: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED' }, 'nor may all three have to accept');
  stage.ask({ type: 'move-leader', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED' });
  t.equal(stage.membership.progress.successor, 2);
  t.equal(stage.proposed.length, 0);
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v'], 'it may itself be removed');
  stage.isDiskFull = true;
  stage.ask(null);
  t.match(
    stage.report.tolerance,
    { reachable: 1, crashesNow: -1 },
    'nor does a leader with a full disk count',
  );
  stage.run(2 * REPORT_TICKS);
  t.match(stage.sent.filter(({ message }) => message.type === 'report').at(-1), {
    message: { slowMs: null },
  });
  t.end();
});

test('a new leader waits for reports before it rejects a change for lack of a quorum', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3, 4]));
  for (const id of [2, 3, 4]) stage.fallsSilent(identity(id));
  stage.ask({ type: 'remove', replicaId: 4 });
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 0);
  for (const id of [2, 3]) stage.speaks(identity(id));
  stage.run(2 * REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '3v']);
  t.end();
});

test('a change that is already in effect is a no-op, and a superseded change is retried', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3], { 3: 'learner' }));
  stage.run(LONG);
  for (const change of [
    { type: 'remove', replicaId: 9 },
    { type: 'demote', replicaId: 3 },
    { type: 'promote', replicaId: 2 },
    { type: 'accept-quorum', size: 0 },
    { type: 'move-leader', replicaId: 1 },
  ] as const) {
    stage.ask(change);
    stage.run(REPORT_TICKS);
    t.match(stage.report.message, /already|not a member/, change.type);
  }
  t.equal(stage.proposed.length, 0);
  stage.ask({ type: 'accept-quorum', size: 2 });
  stage.run(REPORT_TICKS);
  stage.chosenThrough += 1;
  stage.membership.onApplied(stage.chosenThrough);
  t.match(stage.answer, { code: 'KVD_OUTCOME_UNKNOWN' }, 'here: given back to the router');
  t.end();
});

test('a learner without a state can only become a witness', (t) => {
  const initialConfiguration = configurationOf([1, 2, 6], { 6: 'learner' });
  const wish = {
    ...initialConfiguration,
    members: initialConfiguration.members.map((m) =>
      m.replicaId === 6 ? { ...m, promoteTo: 'witness' as const } : m,
    ),
  };
  const stage = new Stage(wish);
  stage.speaks(identity(6), { witness: true, durable: 1 });
  stage.run(LONG);
  stage.ask({ type: 'demote', replicaId: 6 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /only be removed/ });
  const plain = new Stage(initialConfiguration);
  plain.speaks(identity(6), { witness: true, durable: 1 });
  plain.run(LONG);
  plain.ask({ type: 'promote', replicaId: 6 });
  plain.run(REPORT_TICKS);
  t.equal(plain.proposed[0]?.members[2]?.promoteTo, 'witness', 'whatever it was asked to be');
  t.end();
});

test('a change that only needs time waits, and reports the reason when it times out', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]), 'manual');
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1), { durable: 5 });
  stage.run(LONG);
  const asked = stage.ask({ type: 'readmit', replicaId: 3 });
  stage.run(LONG);
  t.notOk(asked.answered);
  asked.expire();
  t.match(stage.answer, { code: 'KVD_UNAVAILABLE', message: /is catching up.*nothing was done/ });
  stage.ask({ type: 'readmit', replicaId: 3 });
  stage.speaks(identity(3, 1));
  stage.run(LONG);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  t.end();
});

test('a replica that was never in any configuration is not dismissed', (t) => {
  const stage = new Stage(configurationOf([2, 3]));
  const joiner = new MembershipManager(stage.host('auto', 1, identity(9)));
  joiner.tick();
  joiner.onDismissed({ type: 'dismissed', slot: 5, incarnation: incarnation(9) });
  t.strictSame(stage.dismissed, [], 'it waits to be added');
  stage.membership.onDismissed({ type: 'dismissed', slot: 5, incarnation: incarnation(1, 4) });
  t.strictSame(stage.dismissed, [], 'it was meant for a lost directory');
  stage.membership.onDismissed({ type: 'dismissed', slot: 5, incarnation: incarnation(1) });
  t.strictSame(stage.dismissed, [5]);
  t.end();
});

test('a change is not reported as done if another value was chosen in its slot', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.ask({ type: 'demote', replicaId: 3 }, { force: true });
  stage.run(REPORT_TICKS);
  t.same(stage.proposedMembers, ['1v', '2v', '3l']);
  // Another leader was elected meanwhile, and its change got the same slot.
  const slot = stage.chosenThrough + 1;
  stage.latest = { slot, configuration: { ...stage.latest.configuration, replaces: 1, acceptQuorum: 2 } };
  stage.chosenThrough = slot;
  stage.membership.onApplied(slot);
  t.match(stage.answer, { type: 'error', code: 'KVD_OUTCOME_UNKNOWN' });
  t.end();
});

test('S5: a newly connected replica gets a report immediately, whichever replica leads', async (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.leader = 2;
  stage.isEstablished = false;
  const told = (): ReplicaId[] =>
    stage.sent.splice(0).flatMap(({ to, message }) => (message.type === 'report' ? [to] : []));
  for (let tick = 0; tick < 2 * ELECTION_TICKS; tick += 1) stage.membership.tick();
  told();
  for (let tick = 0; tick <= REPORT_TICKS; tick += 1) stage.membership.tick();
  t.same(told(), [2], 'usually the leader alone');
  stage.neighbours.onConnected(identity(3, 1), addressOf(3), 1);
  stage.membership.onConnected(identity(3, 1));
  stage.membership.tick();
  t.same(
    told().sort((a, b) => a - b),
    [2, 3],
  );
});

test('S5: a replica periodically reports its write number to all peers, but only when it has changed', async (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.leader = 2;
  stage.isEstablished = false;
  const told = (): ReplicaId[] => {
    stage.sent = [];
    for (let tick = 0; tick < LONG; tick += 1) stage.membership.tick();
    return stage.sent.flatMap(({ to, message }) => (message.type === 'report' ? [to] : []));
  };
  told();
  t.notOk(told().includes(3), 'nothing is new');
  stage.writeNumber += 1;
  const toOther = told().filter((id) => id === 3);
  t.equal(toOther.length, 1);
});

test('the cluster version is raised once every configured member supports it', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]), 'auto', 14);
  const reconnects = (id: ReplicaId, level: number): void => {
    stage.neighbours.onDisconnected(identity(id));
    stage.connects(identity(id), level);
  };
  stage.run(LONG);
  reconnects(2, 14);
  stage.run(LONG);
  t.same(stage.proposed, [], 'replica 3 is of an older version');
  stage.neighbours.onDisconnected(identity(3));
  stage.run(LONG);
  t.same(stage.proposed, [], 'replica 3 is away, and may come back as it was');
  stage.connects(identity(3), 15);
  stage.run(REPORT_TICKS);
  t.match(stage.proposed, [{ level: 14, replaces: 1, members: stage.latest.configuration.members }]);
  t.end();
});

test('the minimum cluster version waits for no member, and comes before a requested change', (t) => {
  const stage = new Stage({ ...configurationOf([1, 2, 3]), level: 4 }, 'auto', 14);
  stage.neighbours.onDisconnected(identity(3));
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(LONG);
  t.match(stage.proposed[0], { level: CLUSTER_VERSION_MIN, members: { length: 3 } });
  t.end();
});

test('a membership change preserves the cluster version', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(LONG);
  t.match(stage.proposed, [{ level: CLUSTER_VERSION_MIN, members: [{ replicaId: 1 }, { replicaId: 2 }] }]);
  t.end();
});
