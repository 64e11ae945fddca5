/** Tests the text output of `kvctl explain`, given lines as `GET /v1/slots` returns them. */
import t from 'tap';
import { type ReplicaTimes, type SlotReport, timelineText } from '../src/explain/slot-timeline.js';

const AT = Date.UTC(2026, 0, 2, 3, 4, 5);
const NOWHERE = { arrived: null, proposed: null, accepted: null, durable: null, chosen: null, applied: null };
const leader: ReplicaTimes = {
  id: 1,
  arrived: AT,
  proposed: AT + 0.25,
  accepted: AT + 0.25,
  durable: AT + 2,
  chosen: AT + 3,
  applied: AT + 3.5,
};
const put = { kind: 'put', key: 'a', operation: '65536.7', principal: 'ada', reason: 'why\u001b[2Jnot' };
const line: SlotReport = {
  slot: 12,
  ballot: '3.1',
  value: 'batch',
  commands: [put],
  bytes: 40,
  revision: 9,
  replicas: [leader, { ...NOWHERE, id: 2, accepted: AT + 1 }, { ...NOWHERE, id: 3, silent: true }],
};

t.test('a change is traced from its arrival to its current state on each replica', async (t) => {
  t.equal(
    timelineText(line, null),
    [
      'put a by ada (why\\x1b[2Jnot), operation 65536.7, revision 9, in slot 12 of the log.',
      '03:04:05.000  it arrived at replica 1, the leader',
      '     +0.3 ms  replica 1 proposed it to all, at ballot 3.1',
      '     +0.3 ms  replica 1 accepted it',
      '     +1.0 ms  replica 2 accepted it',
      '     +2.0 ms  replica 1 wrote it to disk',
      '     +3.0 ms  replica 1 learned that a majority has it: it is chosen',
      '     +3.5 ms  replica 1 applied it',
      'Replica 2 is waiting for its disk.',
      'Replica 3 does not respond.',
    ].join('\n'),
  );
});

t.test(
  'details that no replica retains are reported as forgotten, and the known ones are shown',
  async (t) => {
    const time = '2026-01-02T03:04:05.000Z';
    const old = { ...line, slot: null, ballot: null, time, replicas: [] };
    t.match(
      timelineText(old, null),
      /^put a by ada .*, revision 9, at 2026-01-02T03:04:05\.000Z\.\n.* is no longer available/,
    );
    const restarted = { ...line, time, replicas: [{ ...NOWHERE, id: 1 }] };
    t.match(
      timelineText(restarted, null),
      /No replica has a timeline .* Replica 1 was the leader, and proposed it at 2026.*\nReplica 1 has no record/,
    );
    t.match(
      timelineText({ ...line, value: 'noop', commands: [], revision: null }, null),
      /^A no-op: .*, in slot 12/,
    );
    const range = { kind: 'delete-range', from: 'a/', toBase64: '/w==' };
    t.match(
      timelineText({ ...line, commands: [put, range] }, range),
      /^delete-range a\/ to base64:\/w==, revision 9/,
    );
    t.match(timelineText({ ...line, commands: [put, range] }, null), /^2 changes:\n {2}put a/);
  },
);
