/** What a leader lets a witness truncate (rules W1 and W3). The tests mock the rest of the replica. */
import type { Slot } from '@kvd/paxos';
import { test } from 'tap';
import { durableThrough } from '../src/state/durable-through.js';
import { configurationOf, identity, LONG, REPORT_TICKS, Stage } from './membership-stage.js';

test('W1: heldThrough is the slot that every data voter has, and never decreases', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3], { 3: 'witness' }));
  stage.speaks(identity(3), { durable: 5, witness: true });
  stage.speaks(identity(2), { durable: 60 });
  stage.run(REPORT_TICKS);
  t.equal(stage.membership.heldThrough, 60, 'the witness does not count');
  stage.fallsSilent(identity(2));
  stage.run(LONG);
  t.equal(stage.membership.heldThrough, 60, 'a replica that is away keeps what is on its disk');
  const lost = new Stage(configurationOf([1, 2, 3], { 3: 'witness' }));
  lost.fallsSilent(identity(2));
  lost.speaks(identity(2, 1));
  lost.run(REPORT_TICKS);
  t.equal(lost.membership.heldThrough, 0, 'another incarnation is not the one that is named');
  t.end();
});

test('W3: with a witness, no change is proposed until all data voters have the slots that it may have truncated', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.speaks(identity(3), { durable: 90 });
  stage.run(LONG);
  stage.speaks(identity(6), { witness: true });
  stage.run(REPORT_TICKS);
  stage.ask({ type: 'add', replicaId: 6, promote: true, replaces: 0 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'replica 3 is behind');
  stage.speaks(identity(3), { durable: 96 });
  stage.run(1);
  stage.fallsSilent(identity(3));
  stage.connects(identity(3));
  stage.run(2 * REPORT_TICKS);
  t.equal(stage.proposed.length, 0, 'reports from before a restart of replica 3 do not count');
  stage.speaks(identity(3), { durable: 96 });
  stage.run(LONG);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '3v', '6l'], 'alpha / 2 slots do not matter');
  t.equal(stage.proposed[0]?.members[3]?.promoteTo, 'witness', 'because its directory was formatted as one');
  t.end();
});

test('an untrusted state does not count as durable for slots that were truncated from the log', (t) => {
  const durable = (trouble: string, inState: Slot, truncatedThrough: Slot): Slot =>
    durableThrough(trouble === '', { durableThrough: inState }, { truncatedThrough, chosenThrough: 100 });
  t.equal(durable('', 90, 50), 100, 'state and log together');
  t.equal(durable('', 0, 0), 100, 'the log alone');
  t.equal(durable('', 0, 50), 0, 'a state that was dropped');
  t.equal(durable('a record is damaged', 100, 50), 0, 'though it says that it is on disk');
  t.equal(durable('a record is damaged', 100, 0), 100, 'the log has it all');
  t.end();
});
