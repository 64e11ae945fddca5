/** Tests how the console presents the protocol steps of replicas: the board, the path of a request, and traces. */
import { test } from 'tap';
import { Board, stageOf } from '../src/protocol/board.js';
import { describeElection } from '../src/protocol/election-text.js';
import { applySlotLine } from '../src/protocol/slot-lines.js';
import type { Step } from '../src/protocol/step.js';
import { isTraceComplete, traceRequest } from '../src/protocol/request-trace.js';
import { boardAt, readTrace } from '../src/protocol/trace.js';

/** A put that replica 2 forwards to the leader, replica 1. The disk of replica 3 is stalled. */
const PUT: readonly Step[] = [
  { type: 'received', at: 1, replica: 2, request: '2:1', from: 'client', kind: 'put', key: 'a' },
  { type: 'forwarded', at: 2, replica: 2, request: '2:1', to: 1, as: '2:f1' },
  { type: 'received', at: 3, replica: 1, request: '2:f1', from: 2, kind: 'put', key: 'a' },
  {
    type: 'proposed',
    at: 4,
    replica: 1,
    slot: 7,
    ballot: '1.1',
    value: 'batch',
    commands: 1,
    requests: ['2:f1'],
  },
  ...[1, 2, 3].map((replica) => ({ type: 'accepted', at: 5, replica, slot: 7, ballot: '1.1' })),
  ...[1, 2].map((replica) => ({ type: 'durable', at: 6, replica, slot: 7 })),
  { type: 'chosen', at: 7, replica: 1, slot: 7 },
  { type: 'applied', at: 8, replica: 1, slot: 7, revision: 3 },
  { type: 'answered', at: 9, replica: 1, request: '2:f1' },
  { type: 'answered', at: 10, replica: 2, request: '2:1' },
];

test('while a follower\'s disk is stalled, its cell does not reach "on disk"', async (t) => {
  const board = new Board([1, 2, 3]);
  for (const step of PUT) board.apply(step);
  const [column] = board.columns;
  if (column?.type !== 'slot') throw new Error('no slot');
  t.same(
    [1, 2, 3].map((id) => stageOf(column.cells.get(id))),
    ['applied', 'durable', 'accepted'],
  );
  t.match(column, { slot: 7, leader: 1, commandSummaries: ['put a'], revision: 3 });
  board.apply({ type: 'chosen', at: 12, replica: 3, slot: 7 });
  board.apply({ type: 'applied', at: 13, replica: 3, slot: 7, revision: 3 });
  t.equal(stageOf(column.cells.get(3)), 'accepted', 'also when it hears that the others chose it');
  board.apply({ type: 'accepted', at: 20, replica: 2, slot: 7, ballot: '2.3' });
  t.equal(stageOf(column.cells.get(2)), 'accepted', 'a later leader proposes it again: it is written anew');
  board.apply({ type: 'accepted', at: 20, replica: 1, slot: 7, ballot: '2.3' });
  board.apply({ type: 'durable', at: 21, replica: 1, slot: 7 });
  t.equal(stageOf(column.cells.get(1)), 'applied', 'what it knew before still holds');
});

test('an election is shown as a column with its promises', async (t) => {
  const board = new Board([1, 2, 3]);
  const why = 'the leader was silent for too long';
  board.apply({ type: 'probing', at: 1, replica: 3, ballot: '4.3', why });
  board.apply({ type: 'promised', at: 2, replica: 2, ballot: '4.3', to: 3 });
  t.match(board.columns, [{ type: 'election', candidate: 3, phase: 'probing', wonAt: null, why }]);
  board.apply({ type: 'leading', at: 3, replica: 3, ballot: '4.3', why });
  t.match(board.columns, [{ phase: 'won', wonAt: 3 }]);
  t.equal(board.row(3).leader, 3);
});

test('a step that a replica must have taken but did not report is marked as unreported', async (t) => {
  const board = new Board([1, 2, 3]);
  const column = (slot: number) => {
    const found = board.slot(slot);
    if (found === undefined) throw new Error(`no slot ${slot}`);
    return found;
  };
  board.apply({ type: 'accepted', at: 5, replica: 2, slot: 7, ballot: '1.1' });
  t.ok(board.isUnreported(column(7), 1), 'it led, so it had proposed the slot');
  t.notOk(board.isUnreported(column(7), 3));
  board.apply({ type: 'proposed', at: 4, replica: 1, slot: 7, ballot: '1.1' });
  t.notOk(board.isUnreported(column(7), 1));
  board.apply({ type: 'chosen', at: 6, replica: 2, slot: 7 });
  t.ok(board.isUnreported(column(7), 1), 'others know from it that the slot is chosen');
  board.apply({ type: 'applied', at: 9, replica: 3, slot: 8, revision: 4 });
  t.ok(board.isUnreported(column(7), 3), 'it applies slots in order');
});

test('backfilled slot data adds to the observed steps and erases none', async (t) => {
  const board = new Board([1, 2]);
  board.apply({ type: 'proposed', at: 4, replica: 1, slot: 7, ballot: '1.1', value: 'batch', commands: 1 });
  board.apply({ type: 'durable', at: 6, replica: 2, slot: 7, ballot: '1.1' });
  const line = { slot: 7, ballot: '1.1', value: 'batch', commands: [], bytes: 1, revision: 3 } as const;
  applySlotLine(board, {
    ...line,
    replicas: [{ id: 2, accepted: 5, durable: null, chosen: null, applied: null }],
  });
  t.same(board.slot(7)?.cells.get(2), { accepted: 5, durable: 6 });
  t.match(board.slot(7), { leader: 1, at: 4 });
});

test('the board evicts its oldest columns', async (t) => {
  const board = new Board([], 3);
  for (let slot = 1; slot <= 5; slot++) board.apply({ type: 'chosen', at: slot, replica: 1, slot });
  t.match(board.columns, [{ slot: 3 }, { slot: 4 }, { slot: 5 }]);
});

test('a request is traced from the client to the response, regardless of the order in which replicas report', async (t) => {
  const others: Step[] = [
    { type: 'received', at: 4, replica: 1, request: '1:9', from: 'client', kind: 'put', key: 'b' },
    { type: 'durable', at: 5, replica: 1, slot: 6 },
  ];
  const scenes = traceRequest([...PUT, ...others].reverse(), '2:1');
  t.equal(scenes.length, PUT.length);
  t.match(scenes[0], { from: 0, to: [2] }, 'the client asks replica 2');
  t.match(scenes[1], { from: 2, to: [1] }, 'which asks the leader');
  t.match(scenes.at(-1), { from: 2, to: [0] }, 'and answers');
  const members = [1, 2, 3];
  t.notOk(isTraceComplete(scenes, members), 'replicas 2 and 3 have not applied it');
  const rest = [2, 3].map((replica) => ({ type: 'applied', at: 30, replica, slot: 7, revision: 3 }));
  t.notOk(isTraceComplete(traceRequest([...PUT, ...rest], '2:1'), members), 'the disk of replica 3 is held');
  const held = { type: 'durable', at: 40, replica: 3, slot: 7 };
  t.ok(isTraceComplete(traceRequest([...PUT, ...rest, held], '2:1'), members));
  const ofLeader = PUT.filter(({ replica, request }) => replica === 1 && request !== '2:1');
  const leads = traceRequest(ofLeader, '2:f1', members);
  t.same(
    leads.find(({ step }) => step.type === 'proposed')?.to,
    [2, 3],
    'it asks all, also who is not heard',
  );
  t.notOk(isTraceComplete(leads, members), 'the others have not told anything yet');
  t.notOk(
    isTraceComplete(
      traceRequest(
        PUT.filter(({ replica }) => replica === 2),
        '2:1',
      ),
      members,
    ),
    'the leader was not heard yet',
  );
});

test('a trace can be played forward and backward, up to the invariant violation', async (t) => {
  const head = { trace: 1, seed: 7, scenario: 'crashes', replicas: [1, 2, 3] };
  const verdict = { type: 'verdict', rule: 'S6', text: 'states differ', at: 11 };
  const text = [head, ...PUT, verdict].map((line) => JSON.stringify(line)).join('\n');
  const trace = readTrace(text, 'f');
  t.match(trace, { seed: '7', replicas: [1, 2, 3], violationPosition: PUT.length + 1 });
  t.equal(boardAt(trace, 3).columns.length, 0);
  t.equal(boardAt(trace, 4).columns.length, 1);
  t.throws(() => readTrace('{"a":1}\n', 'f'), /not a kvd-sim trace header/);
  t.throws(() => readTrace(`${text}\n{`, 'f'), /line 16 is not a JSON object/);
});

test("an election's majority is based on the voters, not on all replicas on the board", async (t) => {
  const column = {
    type: 'election',
    ballot: '2.1',
    candidate: 1,
    at: 1,
    sortKey: 0,
    why: '',
    phase: 'preparing',
    wonAt: null,
    promises: new Map([[1, 2]]),
  } as const;
  t.match(
    describeElection(column, 3),
    /No promise from another .* promises from 2 of 3\.$/,
    'a fourth replica only learns',
  );
  t.match(describeElection(column, 3, 2), /It lost the election/, 'another one leads');
  t.match(describeElection({ ...column, wonAt: 5 }, 3), /^A majority promised; .* no longer known/);
  const won = {
    ...column,
    wonAt: 5,
    promises: new Map([
      [1, 2],
      [3, 4],
    ]),
  };
  t.match(
    describeElection(won, 3),
    /^Replica 3 promised. With its own promise, that makes 2 of 3\. It has been the leader/,
  );
});
