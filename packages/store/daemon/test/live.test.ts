/** Tests live tracing of replicas (GET /v1/live and GET /v1/slots) and the limits on its overhead. */
import { IncomingMessage, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import { join } from 'node:path';
import { ZERO_BALLOT } from '@kvd/paxos';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { startDaemon } from '../src/daemon/daemon.js';
import { matchRoute } from '../src/http/route-table.js';
import type { TableRoute } from '../src/http/route.js';
import { parseHead } from '../src/http/router.js';
import { LiveStreams } from '../src/http/routes/console/live-routes.js';
import { LiveHub } from '../src/live/live-hub.js';
import { alignTimelines } from '../src/live/align-timelines.js';
import { SlotReader } from '../src/live/slot-reader.js';
import { SlotTimes } from '../src/live/slot-times.js';
import { WallClock } from '../src/time/wall-clock.js';
import { StepRecorder } from '../src/live/step-recorder.js';
import { optionsOf, ports, untilReady } from './daemons.js';
import { FakeClock } from './fake-clock.js';
import { exchangeOf } from './exchange.js';
import { FakeReplica } from './fake-replica.js';
import { call } from './http-call.js';
import { linesOf } from './one-replica.js';
import { HttpCall } from '../src/http/call.js';
import { Requester } from '../src/requests/requester.js';

interface Step {
  readonly type: string;
  readonly at: number;
  readonly slot?: number;
  readonly key?: string;
  readonly request?: string;
  readonly kind?: string;
}

test('a put is streamed step by step, and /v1/slots reports the same timestamps', async (t) => {
  const [port = 0] = await freePorts(1);
  const options = await optionsOf(1, `1=127.0.0.1:${port}`, join(t.testdir({}), 'data'));
  const daemon = await startDaemon(options, ports);
  t.teardown(() => daemon.stop());
  await untilReady(t, daemon);
  const stop = new AbortController();
  // Node.js cancels an unread body when its response is garbage-collected.
  const response = await fetch(`http://127.0.0.1:${port}/v1/live`, { signal: stop.signal });
  t.equal((await call(port, 'DELETE', '/v1/kv?prefix=z/')).status, 200);
  t.equal((await call(port, 'PUT', '/v1/kv/a', '1')).status, 200);
  const steps: Step[] = [];
  let text = '';
  for await (const chunk of response.body ?? []) {
    text += Buffer.from(chunk).toString();
    const events = text.split('\n\n');
    text = events.pop() ?? '';
    for (const event of events) {
      const [, data] = /^event: steps\ndata: (.*)$/.exec(event) ?? [];
      if (data !== undefined) steps.push(...(JSON.parse(data) as Step[]));
    }
    // The replica may have opened its internal session first.
    const request = steps.find(({ key }) => key === 'a')?.request;
    if (steps.some((step) => step.type === 'answered' && step.request === request)) break;
  }
  stop.abort();
  const { slot } = steps.findLast(({ type }) => type === 'applied') ?? {};
  const ofPut = steps.filter((step) => step.slot === slot || step.key === 'a').map(({ type }) => type);
  t.same(ofPut, ['received', 'proposed', 'accepted', 'durable', 'chosen', 'applied']);
  t.match(
    steps.findLast(({ type }) => type === 'chosen'),
    { votes: [] },
    'it alone decides',
  );
  const ofRange = steps.find(({ kind }) => kind === 'delete-range');
  t.match(ofRange, { type: 'received', from: 'client' }, 'and not the first key of the range');
  const [line] = linesOf(await call(port, 'GET', '/v1/slots?key=a'));
  t.match(line, {
    slot,
    ballot: /^\d+\.1$/,
    value: 'batch',
    commands: [{ kind: 'put', key: 'a' }],
    revision: 1,
  });
  const [told] = (line?.replicas ?? []) as Record<string, number>[];
  for (const { type, at } of steps.filter((step) => step.slot === slot))
    t.ok(Math.abs((told?.[type] ?? 0) - at) < 5, `${type} at ${at}`);
  const last = linesOf(await call(port, 'GET', '/v1/slots?last=2'));
  t.same(
    last.map((one) => one.slot),
    [Number(slot) - 1, slot],
  );
  for (const query of ['last=501', 'key=a&slot=1', 'operation=x', 'key='])
    t.equal((await call(port, 'GET', `/v1/slots?${query}`)).status, 400, query);
  t.equal((await call(port, 'GET', '/v1/slots?key=none')).status, 404);
});

test('a replica that was down reports the ballot at which a missed change was proposed', async (t) => {
  const addresses = await freePorts(3);
  const peers = addresses.map((port, i) => `${i + 1}=127.0.0.1:${port}`).join();
  const start = async (id: number) =>
    startDaemon(await optionsOf(id, peers, join(t.testdirName, `${id}`)), ports);
  t.testdir({});
  const daemons = await Promise.all([1, 2, 3].map(start));
  t.teardown(() => Promise.all(daemons.map((daemon) => daemon.stop())));
  for (const daemon of daemons) await untilReady(t, daemon);
  const leader = daemons[0]?.status().leader ?? 0;
  const away = leader === 3 ? 2 : 3;
  await daemons[away - 1]?.stop();
  t.equal((await call(addresses[leader - 1] ?? 0, 'PUT', '/v1/kv/a', '1')).status, 200);
  const back = await start(away);
  daemons[away - 1] = back;
  await untilReady(t, back);
  const ballots = [leader, away].map(async (id) => {
    const [line] = linesOf(await call(addresses[id - 1] ?? 0, 'GET', '/v1/slots?key=a'));
    return line?.ballot;
  });
  const [known, learned] = await Promise.all(ballots);
  t.match(known, new RegExp(`^[1-9]\\d*\\.${leader}$`));
  t.equal(learned, known);

  for (const port of addresses) {
    const { replicas } = (await call(port, 'GET', '/v1/hour')).json() as { replicas: { id: number }[] };
    t.same(
      replicas.map(({ id }) => id),
      [1, 2, 3],
      'whichever is asked tells the last hour of all',
    );
  }
  t.equal((await call(addresses[0] ?? 0, 'GET', '/v1/hour?last=1')).status, 400);
  t.equal((await call(addresses[0] ?? 0, 'POST', '/v1/hour')).status, 405);
});

test('reading a slot that is chosen but not yet in the log waits for the write', async (t) => {
  const times = new SlotTimes();
  const entry = { slot: 1, ballot: ZERO_BALLOT, value: { type: 'noop' }, chosen: true } as const;
  let reads = 0;
  const reader = new SlotReader(
    {
      read: (_from, _through, _bytes, done) => {
        reads += 1;
        // The write completes while the log is being read, so this read misses it.
        if (reads === 3) times.mark('durable', 1, 9);
        done(null, reads > 3 ? [entry] : []);
      },
    },
    times,
  );
  t.equal((await reader.read(1, 1, 1)).size, 0, 'nobody knows that it is chosen');
  times.mark('chosen', 1, 7);
  t.match((await reader.read(1, 1, 1)).get(1), { slot: 1, value: 'noop' });
  t.equal(reads, 4);
});

/** Creates a hub for replica 1, whose watchers receive the steps of replica 2. */
function startHub() {
  const clock = new FakeClock();
  const recorder: StepRecorder = new StepRecorder(
    1,
    () => 7,
    () => hub.onSteps(),
  );
  const replica = {
    status: () => ({ id: 1, members: [] }) as never,
    sendToHost: () => true,
  };
  const hub: LiveHub = new LiveHub({
    replica,
    recorder,
    clock,
    nowMs: () => clock.nowMs,
    describe: () => ({}),
  });
  return { clock, recorder, hub };
}

test('a client that does not read uses a bounded amount of memory, and is dropped', async (t) => {
  const { hub } = startHub();
  const request = new IncomingMessage(new Socket());
  // Nothing written to this response is ever sent.
  const response = new ServerResponse(request);
  new LiveStreams(hub, 1, () => null).serve(
    new HttpCall(
      exchangeOf(request, response),
      new Requester(new FakeReplica()),
      parseHead(matchRoute('GET', '/v1/live')?.route as TableRoute, request, '', ''),
    ),
  );
  const body = Buffer.from(JSON.stringify('x'.repeat(100_000)));
  for (let i = 0; i < 100; i += 1) hub.onHostMessage(2, 'steps', body);
  t.ok(response.writableLength > 500_000, 'some wait for it');
  t.ok(response.writableLength < 1_300_000, `${response.writableLength} bytes wait`);
  response.emit('close');
  t.equal(hub.watchers, 0);
});

test('a replica stops recording when it has no watchers left', async (t) => {
  const { hub, recorder, clock } = startHub();
  const sink = { send: () => undefined, end: () => undefined };
  t.equal(recorder.isRecording, false);
  hub.addSink(sink);
  t.equal(recorder.isRecording, true);
  hub.removeSink(sink);
  clock.pass(1_000);
  t.equal(recorder.isRecording, false);
  hub.onHostMessage(2, 'watch', new Uint8Array(0));
  t.equal(recorder.isRecording, true, 'another replica has watchers');
  clock.pass(5_000);
  t.equal(recorder.isRecording, false, 'it has not asked again');
  clock.pass(60_000);
  t.equal(clock.waiting, 0, 'and no timer runs');
});

test('under load slots are sampled, and each sampled slot has all its steps', async (t) => {
  const recorder = new StepRecorder(
    1,
    () => 7,
    () => undefined,
    { requests: 2, slots: 4, steps: 1_000 },
  );
  recorder.isRecording = true;
  const counts: number[] = [];
  for (let turn = 0; turn < 10; turn += 1) {
    for (let slot = turn * 100; slot < turn * 100 + 100; slot += 1) {
      recorder.step({ type: 'chosen', slot });
      recorder.step({ type: 'durable', slot, ballot: '1.1' });
    }
    const { steps, lost } = recorder.drain();
    t.equal(steps.length + lost, 200, 'what is left out is counted');
    const slots = new Set(steps.map((step) => step.slot));
    t.equal(steps.length, 2 * slots.size);
    counts.push(slots.size);
  }
  t.ok(
    counts.every((count) => count > 0 && count <= 4),
    counts.join(' '),
  );
});

test('the slot of a revision is found while the neighboring slots are still in the ring buffer', async (t) => {
  const times = new SlotTimes();
  t.equal(times.newest, 0);
  for (const [slot, revision] of [
    [20_000, 5],
    [20_001, 5],
    [20_002, 8],
    [20_003, 9],
  ] as const)
    times.mark('applied', slot, 1, revision);
  t.equal(times.newest, 20_003);
  t.same(
    [5, 6, 8, 9, 10].map((revision) => times.slotOf(revision)),
    [null, 20_002, 20_002, 20_003, null],
  );
  t.same(
    [20_001, 20_002].map((slot) => times.revisionCreatedIn(slot)),
    [null, 8],
  );
  times.mark('applied', 20_002 + 16_384, 1, 99);
  t.equal(times.timesOf(20_002), null, 'the ring is full');
});

/** The timestamps of slot 7 as recorded by the leader (replica 1) and a follower (replica 2). */
const LED = { arrived: 10, proposed: 11, accepted: 11.5, durable: 14, chosen: 15, applied: 16 };
const FOLLOWED = { arrived: null, proposed: null, accepted: 12, durable: 13, chosen: 60, applied: 61 };
const SEVEN = [{ slot: 7, ballot: '2.1' }];

/** Returns the aligned timestamps of both replicas, keyed by step name. */
async function together(led: typeof LED | object, followed: typeof FOLLOWED | object) {
  const answers = await alignTimelines(SEVEN, [
    { id: 1, times: [{ ...LED, ...led }], votes: [[2]] },
    { id: 2, times: [{ ...FOLLOWED, ...followed }], votes: [null] },
  ]);
  const [leader, follower] = answers.map(({ times }) => times?.[0]);
  if (!leader || !follower) throw new Error('a replica is missing');
  return { leader, follower };
}

test('the timestamps of a slot are aligned to one timeline despite clock skew between replicas', async (t) => {
  t.same(
    await together({}, {}),
    { leader: LED, follower: FOLLOWED },
    'clocks that can be right are believed',
  );
  for (const ms of [-5_000, 5_000]) {
    const shifted = Object.entries(FOLLOWED).map(([stage, at]) => [stage, at === null ? null : at + ms]);
    const { leader, follower } = await together({}, Object.fromEntries(shifted) as object);
    const order = [leader.proposed, follower.accepted, follower.durable, leader.chosen, follower.chosen];
    t.same(
      [...order].sort((a, b) => Number(a) - Number(b)),
      order,
      `${ms} ms`,
    );
    t.equal(new Set(order).size, order.length);
    t.ok(Number(leader.chosen) - Number(leader.proposed) < 5);
  }
});

test('steps from a replica that responds later are omitted if their causes are missing from the other responses', async (t) => {
  t.match((await together({ chosen: null, applied: null }, {})).follower, {
    durable: 13,
    chosen: null,
    applied: null,
  });
  const before = { durable: null, chosen: null, applied: null };
  t.match(await together({}, before), {
    leader: { durable: 14, chosen: null, applied: null },
    follower: before,
  });
  const restarted = { arrived: null, proposed: null, accepted: null, durable: null, chosen: null };
  t.match(
    (await together(restarted, {})).follower,
    FOLLOWED,
    'one that was restarted has forgotten what it knew',
  );
});

test('a slot known to be chosen keeps its original timestamps when it is proposed again', async (t) => {
  const times = new SlotTimes();
  for (const [at, stage] of (['accepted', 'durable', 'chosen', 'applied'] as const).entries())
    times.mark(stage, 7, at + 1, 3);
  times.mark('accepted', 7, 50);
  times.mark('durable', 7, 51);
  t.match(times.timesOf(7), { accepted: 1, durable: 2, chosen: 3 });
  times.mark('accepted', 8, 1);
  times.mark('durable', 8, 2);
  times.mark('accepted', 8, 50);
  t.match(times.timesOf(8), { accepted: 50, durable: null }, 'until then, only the last value counts');
});

test('a process pause while reading the wall clock does not skew the time', async (t) => {
  const now = { trueMs: 1_000.7, pauseMs: 0 };
  const wallMs = (): number => {
    const read = Math.floor(now.trueMs);
    now.trueMs += now.pauseMs;
    return read;
  };
  const clock = new WallClock({ wallMs, monotonicMs: () => now.trueMs - 1_000 }, 1_000);
  now.pauseMs = 30;
  clock.sample();
  t.equal(clock.nowMs(), now.trueMs);
  const set = { wallMs: () => Math.floor(now.trueMs) + 5_000, monotonicMs: () => now.trueMs - 1_000 };
  const follower = new WallClock(set, 1_000);
  follower.sample();
  t.ok(Math.abs(follower.nowMs() - now.trueMs - 5_000) <= 1, 'it follows when the clock is set');
});
