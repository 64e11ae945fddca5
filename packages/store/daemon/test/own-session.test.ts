/**
 * Tests the replica's internal session, which assigns sequence numbers to HTTP writes without an idempotency key, and
 * the behavior when no session is available.
 */
import {
  decodeCommand,
  encodeCommand,
  type Origin,
  type Request,
  type Response,
  SESSION_TTL_MS,
} from '@kvd/store-protocol';
import { Socket } from 'node:net';
import { test } from 'tap';
import { GatewaySession } from '../src/requests/gateway-session.js';

const DONE: Response = { type: 'result', result: { type: 'done' } };
const UNAVAILABLE: Response = {
  type: 'error',
  code: 'KVD_UNAVAILABLE',
  message: 'no leader',
  outcome: 'not-done',
};

interface Asked {
  readonly origin: Origin | 'open-session';
  readonly timeoutMs: number;
  readonly answer: (response: Response) => void;
}

/** Creates a session. The test responds to its requests and advances its clock. */
function numbered() {
  const asked: Asked[] = [];
  const clock = { nowMs: 1_000_000 };
  const request = ({ timeoutMs, ...rest }: Request): Promise<Response> =>
    new Promise((answer) => {
      const command = rest.type === 'mutate' ? decodeCommand(rest.command) : null;
      const origin = command !== null && 'origin' in command ? command.origin : 'open-session';
      asked.push({ origin, timeoutMs, answer });
    });
  const session = new GatewaySession(request, () => clock.nowMs);
  const put = (timeoutMs = 5_000, client?: Socket): Promise<Response> =>
    session.mutate(
      timeoutMs,
      (origin) => encodeCommand({ type: 'put', origin, key: Buffer.from('a'), value: Buffer.from('1') }),
      client,
    );
  const next = async (): Promise<Asked> => {
    await new Promise(setImmediate);
    return asked.shift() as Asked;
  };
  const open = async (id: number): Promise<void> => {
    const { origin, answer } = await next();
    if (origin !== 'open-session') throw new Error('no session was asked for');
    answer({ type: 'result', result: { type: 'session', session: id } });
  };
  return { asked, clock, put, next, open };
}

test('concurrent writes share one session and carry the lowest unanswered sequence number', async (t) => {
  const { asked, put, next, open } = numbered();
  const puts = [put(), put(), put()];
  await open(7);
  const [first, second, third] = [await next(), await next(), await next()];
  t.same(
    [first, second, third].map(({ origin }) => origin),
    [1, 2, 3].map((sequence) => ({ session: 7, sequence, lowestUnanswered: 1 })),
  );
  first.answer(DONE);
  t.same(await puts[0], DONE);
  third.answer(DONE);
  await puts[2];
  puts.push(put());
  const fourth = await next();
  t.same(fourth.origin, { session: 7, sequence: 4, lowestUnanswered: 2 }, 'the second is not answered');
  second.answer(DONE);
  fourth.answer(DONE);
  await Promise.all(puts);
  t.equal(asked.length, 0);
});

test('the remaining timeout is sent as integer milliseconds', async (t) => {
  const { clock, put, next, open } = numbered();
  const done = put(5_000);
  clock.nowMs += 0.75;
  await open(7);
  const { timeoutMs, answer } = await next();
  t.equal(timeoutMs, 5_000);
  answer(DONE);
  await done;
});

test('without a leader nothing is applied, and each request waits only for its own timeout', async (t) => {
  const { clock, put, next, open } = numbered();
  const patient = put(3_000);
  t.match(await put(1), {
    code: 'KVD_UNAVAILABLE',
    outcome: 'not-done',
    message: /no leader accepted the request/,
  });
  clock.nowMs += 1_000;
  await open(7);
  const { origin, timeoutMs, answer } = await next();
  t.match([origin, timeoutMs], [{ session: 7, sequence: 1 }, 2_000], 'the first number is not used up');
  answer(DONE);
  t.same(await patient, DONE);
});

test('a request whose client disconnects stops waiting for a leader and is not applied', async (t) => {
  const { asked, put, next, open } = numbered();
  const [client, other] = [new Socket(), new Socket()];
  const [abandoned, patient] = [put(60_000, client), put(60_000, other)];
  client.destroy();
  t.match(await abandoned, { code: 'KVD_UNAVAILABLE', outcome: 'not-done' });
  await open(7);
  (await next()).answer(DONE);
  t.same(await patient, DONE);
  t.same(asked, []);
  t.equal(
    other.listenerCount('close'),
    new Socket().listenerCount('close'),
    'nothing is left on a connection',
  );
});

test('a failure to open the session is returned to the caller, and the next write tries again', async (t) => {
  const { put, next, open } = numbered();
  const refused = put();
  (await next()).answer(UNAVAILABLE);
  t.same(await refused, UNAVAILABLE);
  const done = put();
  await open(8);
  (await next()).answer(DONE);
  t.same(await done, DONE);
});

test('when the cluster is at its session limit, the write is sent without a session', async (t) => {
  const { put, next } = numbered();
  const done = put();
  (await next()).answer({
    type: 'result',
    result: { type: 'error', code: 'KVD_OVERLOADED', message: 'full' },
  });
  const { origin, answer } = await next();
  t.same(origin, { session: 0, sequence: 0, lowestUnanswered: 0 });
  answer(DONE);
  t.same(await done, DONE);
});

test('requests that never reach the cluster do not keep the session alive: after a long partition a new one is opened', async (t) => {
  const { clock, put, next, open } = numbered();
  const first = put();
  await open(7);
  (await next()).answer(DONE);
  await first;
  for (let minute = 0; minute < 5; minute += 1) {
    clock.nowMs += 60_000;
    const refused = put();
    (await next()).answer(UNAVAILABLE);
    t.same(await refused, UNAVAILABLE);
  }
  clock.nowMs += 60_000;
  const done = put();
  await open(8);
  const { origin, answer } = await next();
  t.match(origin, { session: 8, sequence: 1 });
  answer(DONE);
  t.same(await done, DONE);
});

test('a session that was idle for long, or is pinned by one pending write, is replaced; an expired session means an unknown outcome', async (t) => {
  const { clock, put, next, open } = numbered();
  const pinned = put();
  await open(7);
  const slow = await next();
  for (let sequence = 2; sequence <= 8_193; sequence += 1) {
    const done = put();
    (await next()).answer(DONE);
    await done;
  }
  const another = put();
  await open(8);
  const { origin, answer } = await next();
  t.match(origin, { session: 8, sequence: 1 });
  answer(DONE);
  await another;
  slow.answer(DONE);
  t.same(await pinned, DONE, 'what is under way in the old one ends there');
  clock.nowMs += SESSION_TTL_MS;
  const later = put();
  await open(9);
  (await next()).answer({
    type: 'result',
    result: { type: 'error', code: 'KVD_SESSION_EXPIRED', message: 'gone' },
  });
  t.match(await later, { code: 'KVD_OUTCOME_UNKNOWN', outcome: 'unknown' });
  const last = put();
  await open(10);
  (await next()).answer(DONE);
  t.same(await last, DONE);
});

test('request timeouts are integer milliseconds with the real clock too', async (t) => {
  const asked: number[] = [];
  const session = new GatewaySession(async ({ timeoutMs }) => {
    asked.push(timeoutMs);
    await new Promise((resolve) => setTimeout(resolve, 3));
    return asked.length === 1 ? { type: 'result', result: { type: 'session', session: 7 } } : DONE;
  });
  const key = Buffer.from('a');
  t.same(await session.mutate(5_000, (origin) => encodeCommand({ type: 'delete', origin, key })), DONE);
  t.equal(asked.length, 2);
  t.ok(asked.every(Number.isSafeInteger), asked.join());
});
