/** Tests the Sender with a fake connection and a clock that the test advances. */
import { test } from 'tap';
import {
  type Command,
  type CommandResult,
  decodeCommand,
  type ErrorCode,
  KvdError,
} from '@kvd/store-protocol';
import { KEEP_ALIVE_MS, type SenderLink, Sender } from '../src/core/sender.js';
import { Operation } from '../src/core/operation.js';

const DONE: CommandResult = { type: 'done' };
const refusal = (code: ErrorCode): CommandResult => ({ type: 'error', code, message: code });

interface Sent {
  readonly command: Command;
  readonly answer: (result: CommandResult) => void;
}

/** A sender with the open session 7. */
function setUp() {
  const sent: Sent[] = [];
  const ends: unknown[] = [];
  const clock = { nowMs: 1_000_000 };
  let lastId = 0;
  const newLine = (): SenderLink => {
    const line: SenderLink = {
      outstanding: new Map(),
      send: (operation, nowMs) => {
        const request = operation.request(nowMs);
        if (request.type !== 'mutate') throw new Error('no command');
        sent.push({
          command: decodeCommand(request.command),
          answer: (result) =>
            sender.onResponse(line, operation.requestId, { type: 'result', result }, clock.nowMs),
        });
      },
    };
    return line;
  };
  const host = {
    current: newLine(),
    nextRequestId: () => ++lastId,
    onProgress: () => undefined,
    onRefused: () => false,
  };
  const bounds = { inFlightMax: 100, inFlightBytesMax: 1e6, queueMax: 100, queueBytesMax: 1e6 };
  const options = {
    ...bounds,
    principal: '',
    controlTimeoutMs: 1_500,
    random: () => 0,
    wakeAt: () => undefined,
  };
  const sender = new Sender(host, options);
  const next = (): Sent => sent.shift() as Sent;
  sender.onLinkReady(host.current, false, clock.nowMs);
  sender.openSession(clock.nowMs);
  next().answer({ type: 'session', session: 7 });
  const begin = (): Sent => {
    const task = { type: 'delete', key: Buffer.from('a'), note: null } as const;
    const end = (answer: unknown): void => void ends.push(answer);
    sender.begin(new Operation(task, 5_000, clock.nowMs + 5_000, end, end));
    return next();
  };
  const breakLine = (): void => {
    const lost = host.current;
    host.current = newLine();
    sender.onLinkLost(lost, clock.nowMs);
    sender.onLinkReady(host.current, false, clock.nowMs);
  };
  return { sent, ends, clock, sender, begin, next, breakLine };
}

test('an idle client acknowledges the responses it received, so that no results are retained for it', async (t) => {
  const { sent, clock, sender, begin, next } = setUp();
  for (const { answer } of [begin(), begin(), begin()]) answer(DONE);
  sender.keepAlive(clock.nowMs);
  t.same(sent, [], 'it is not idle yet');
  clock.nowMs += KEEP_ALIVE_MS;
  sender.keepAlive(clock.nowMs);
  t.match(next().command, { type: 'txn', origin: { session: 7, sequence: 4, lowestUnanswered: 4 } });
  t.match(begin().command, { origin: { sequence: 4 } }, 'the next mutation has the same number');
});

test('a client that is rejected as overloaded acknowledges the responses it received, once', async (t) => {
  const { sent, begin, next } = setUp();
  const [first, second, ...refused] = [begin(), begin(), begin(), begin(), begin(), begin()];
  const overload = (): void => refused.shift()?.answer(refusal('KVD_OVERLOADED'));
  overload();
  t.same(sent, [], 'there is nothing new to report');
  first.answer(DONE);
  overload();
  overload();
  t.match(next().command, { origin: { sequence: 7, lowestUnanswered: 2 } });
  t.same(sent, []);
  second.answer(DONE);
  overload();
  t.match(next().command, { origin: { sequence: 7, lowestUnanswered: 3 } });
});

test('a request that never reached the cluster does not keep the session alive', async (t) => {
  const { clock, sender, begin } = setUp();
  begin().answer(DONE);
  for (let minute = 0; minute < 4; minute += 1) {
    clock.nowMs += 60_000;
    t.match(begin().command, { origin: { session: 7 } });
    sender.wake(clock.nowMs + 5_000, '');
  }
  clock.nowMs += 60_000;
  t.match(begin().command, { type: 'open-session' });
});

test('a mutation whose connection breaks is resent with the same sequence number', async (t) => {
  const { begin, next, breakLine } = setUp();
  const { command } = begin();
  breakLine();
  t.same(next().command, command);
});

test('a rejection after a lost attempt makes the client query the cluster for the outcome', async (t) => {
  const { ends, begin, next, breakLine } = setUp();
  begin();
  breakLine();
  next().answer(refusal('KVD_FORBIDDEN'));
  t.same(ends, []);
  const { command, answer } = next();
  t.same(command, { type: 'outcome', session: 7, sequence: 1 });
  answer({ type: 'outcome', outcome: { status: 'applied', result: DONE } } as CommandResult);
  t.same(ends, [{ type: 'result', result: DONE }]);
});

test('the sequence number of an unknown outcome stays unacknowledged until it is resolved', async (t) => {
  const { ends, clock, sender, begin } = setUp();
  begin();
  clock.nowMs += 5_000;
  sender.wake(clock.nowMs, '');
  t.ok(ends[0] instanceof KvdError);
  t.match(ends, [{ code: 'KVD_OUTCOME_UNKNOWN', operationId: '7.1' }]);
  t.match(begin().command, { origin: { sequence: 2, lowestUnanswered: 1 } });
  sender.session?.markResolved(1);
  t.match(begin().command, { origin: { sequence: 3, lowestUnanswered: 2 } });
});
