/** Unit tests of individual replica components: the cluster clock, state hashes, the log, and how requests complete. */
import { type ReplicaId } from '@kvd/paxos';
import {
  decodeCommand,
  encodeCommand,
  errorResponse,
  KvdError,
  type MemberChange,
  type Request,
  type Response,
  NO_ORIGIN,
} from '@kvd/store-protocol';
import { test } from 'tap';
import type { ReplySink } from '../src/api.js';
import { LeaderMaintenance } from '../src/leadership/leader-maintenance.js';
import { JournalTrimmer } from '../src/leadership/journal-trimmer.js';
import { KvRequest } from '../src/requests/kv-request.js';
import { createHandle, type HandleDependencies } from '../../../log/core/src/create-handle.js';
import { compactionTargets } from '../src/leadership/retention.js';
import type { HistoryMark, KvStateMachine } from '../src/ports.js';
import { type MessageOf, kvPeerCodec } from '../src/peer-protocol.js';
import { type RequestServerDependencies, RequestServer } from '../src/requests/request-server.js';
import { FairScheduler } from '../src/flow-control/fair-scheduler.js';
import { logSchedulerOf } from '../src/flow-control/log-scheduler.js';
import { StateReader } from '../src/requests/state-reader.js';
import { LogBuffers } from '../../../log/core/src/log-buffers.js';
import { StepTracer } from '../../../log/core/src/live-trace/step-tracer.js';
import { NO_EXPIRY } from './no-expiry.js';
import {
  RequestRouter,
  type RequestRouterDependencies,
} from '../../../log/core/src/requests/request-router.js';

const KEEP_ALL = { keepRevisions: 0, keepMs: 0 };
const NOT_COMPACTED = { compactRevision: 0, compactRevisionOf: () => 0 };

const codeOf = (response: Response | undefined): string =>
  response?.type === 'error' ? response.code : 'no error';

test('a lease granted just before a tick lives for its full TTL', (t) => {
  const ended: number[] = [];
  // A lease of 1,000 ms that was granted just before the clock went from 0 to 50.
  const dueLeases = (nowMs: number): number[] => (nowMs >= 1_000 ? [7] : []);
  const authState = { nextExpiryMs: null };
  const state = { dueLeases, authState, retention: KEEP_ALL, ...NOT_COMPACTED };
  let nowMs = 0;
  const housekeeper = new LeaderMaintenance(state as unknown as KvStateMachine, 50, () => ended.push(nowMs));
  while (ended.length === 0) housekeeper.tick((nowMs += 50));
  t.ok((ended[0] ?? 0) >= 1_050, `${ended[0]} ms by the clock may be 50 ms less`);
  t.end();
});

test('the cluster time is proposed only while there are leases and no writes, and only as often as needed', (t) => {
  const authState: { nextExpiryMs: number | null } = { nextExpiryMs: null };
  const state = {
    dueLeases: () => [],
    hasLeases: true,
    hasExpiredResults: false,
    authState,
    clusterMs: 0,
    retention: KEEP_ALL,
    ...NOT_COMPACTED,
  };
  const told: number[] = [];
  let nowMs = 0;
  const housekeeper = new LeaderMaintenance(state as unknown as KvStateMachine, 50, (command, done) => {
    t.match(decodeCommand(command), { type: 'expire-leases', leases: [] });
    told.push(nowMs);
    state.clusterMs = nowMs;
    done();
  });
  const run = (ms: number): void => {
    for (const endMs = nowMs + ms; nowMs < endMs;) housekeeper.tick((nowMs += 50));
  };
  run(3_500);
  t.same(told, [1_000, 2_000, 3_000]);
  state.hasLeases = false;
  run(5_000);
  t.equal(told.length, 3, 'the time is not needed');
  state.hasExpiredResults = true;
  run(200);
  t.equal(told.splice(3).length, 2, 'expired results are deleted without writes');
  state.hasExpiredResults = false;
  state.clusterMs = 3_000;
  Object.defineProperty(authState, 'nextExpiryMs', {
    get: () => (state.clusterMs < 100_000 ? 100_000 : null),
  });
  run(95_000);
  t.same(told.slice(3), [63_000, 100_000], 'a token ends in time, also when a new leader has just come');
  t.end();
});

test('history is retained as configured, by default for a week within a size limit, and separately for system keys', (t) => {
  const HOUR = 3_600_000;
  const MiB = 1024 ** 2;
  /** One change per hour for ten days, of `bytes` bytes each. */
  const hourly = (bytes: number, revisions = 1_000): HistoryMark[] =>
    Array.from({ length: 241 }, (_, i) => ({
      revision: 1_000 * i,
      clusterMs: i * HOUR,
      revisions: revisions * i,
      bytes: bytes * i,
    }));
  const stateOf = (keepRevisions: number, keepMs: number, bytes = 1): KvStateMachine => {
    const marks = { user: hourly(bytes * MiB), system: hourly(bytes * MiB) };
    const state = { revision: 240_000, compactRevision: 0, retention: { keepRevisions, keepMs }, marks };
    return state as unknown as KvStateMachine;
  };
  const usual = [100_000, 300_000] as const;
  const at = (state: KvStateMachine, bounds = { ms: 168 * HOUR, bytes: 512 * MiB }) =>
    compactionTargets(state, 240 * HOUR, bounds);
  t.same(at(stateOf(...usual)), { all: 72_000, system: 140_000 }, 'a week, and 100,000 revisions');
  t.same(at(stateOf(...usual, 8)), { all: 176_000, system: 176_000 }, 'what fits into 512 MiB');
  t.same(at(stateOf(...usual, 1_000)), { all: 239_000, system: 239_000 }, 'the latest change always stays');
  t.same(at(stateOf(50_000, 0, 1_000)), { all: 190_000, system: 0 }, 'an old policy has no size limit');
  const limited = (state: KvStateMachine) => at(Object.assign(state, { isRetentionSizeLimited: true }));
  t.same(limited(stateOf(0, 720 * HOUR, 8)), { all: 176_000, system: 176_000 }, 'a new one has');
  t.same(limited(stateOf(0, 200 * HOUR)), { all: 40_000, system: 0 }, 'and within it, the policy decides');
  t.same(at(stateOf(0, 24 * HOUR, 1_000)), { all: 216_000, system: 0 });
  t.same(at(stateOf(50_000, 100 * HOUR)), { all: 140_000, system: 0 }, 'what either covers');
  t.same(at(stateOf(0, 0, 1_000)), { all: 0, system: 0 }, 'everything');
  t.end();
});

test('a leader trims journals in chunks that one command may delete, and deletes each entry once', (t) => {
  const MOST = 100;
  const there = new Map([
    ['a/', new Set(Array.from({ length: 950 }, (_, i) => i + 1))],
    ['b/', new Set([1, 2])],
  ]);
  let surplus = [
    { prefix: 'a/', before: 901 },
    { prefix: 'b/', before: 2 },
  ];
  let asked = 0;
  const state: Pick<KvStateMachine, 'expiredJournalEntries'> = {
    expiredJournalEntries: (_, only) => surplus.filter(({ prefix }) => only?.includes(prefix) ?? true),
  };
  const trimmer = new JournalTrimmer(state, 100, (bytes, done) => {
    asked += 1;
    const noted = decodeCommand(bytes);
    const command = noted.type === 'noted' ? decodeCommand(noted.command) : noted;
    if (command.type !== 'delete-range') throw new Error(`it proposed a ${command.type}`);
    const [from = '', to = ''] = [command.from, command.to].map((key) => Buffer.from(key).toString());
    const entries = there.get(from.slice(0, 2)) ?? new Set();
    const found = [...entries].filter(
      (index) => index >= Number(from.slice(2)) && index < Number(to.slice(2)),
    );
    const refused = { type: 'error', code: 'KVD_TOO_LARGE', message: '' } as const;
    if (found.length <= MOST) for (const index of found) entries.delete(index);
    const deleted = { type: 'deleted', revision: 1, deleted: found.length } as const;
    done({ type: 'result', result: found.length > MOST ? refused : deleted });
  });
  const run = (): void => {
    for (let i = 0; i < 10; i++) trimmer.tick(0);
  };
  run();
  t.same(
    [...there.values()].map(({ size }) => size),
    [50, 1],
  );
  const before = asked;
  run();
  t.equal(asked, before, 'nothing more is surplus');
  surplus = [{ prefix: 'a/', before: 911 }];
  run();
  t.equal(there.get('a/')?.size, 40);
  t.equal(asked, before + 1);
  t.end();
});

test('a round of journal trimming stops when the retention is raised or the replica is overloaded', (t) => {
  let surplus = Array.from({ length: 50_000 }, (_, i) => ({ prefix: `${i}/`, before: 10 }));
  const waiting: ((response: Response) => void)[] = [];
  let isBusy = true;
  const state: Pick<KvStateMachine, 'expiredJournalEntries'> = {
    expiredJournalEntries: (_, only) => (only === undefined ? surplus : surplus.slice(0, 1)),
  };
  let asked = 0;
  const trimmer = new JournalTrimmer(state, 1_000, (_, done) => {
    asked += 1;
    if (isBusy) done({ type: 'error', code: 'KVD_OVERLOADED', message: '', outcome: 'not-done' });
    else waiting.push(done);
  });
  trimmer.tick(0);
  t.equal(asked, 1, 'it does not go on with the next journal');
  isBusy = false;
  trimmer.tick(0);
  trimmer.tick(0);
  t.equal(asked, 2, 'the next round tries again, and others wait for it');
  surplus = [];
  waiting[0]?.({ type: 'result', result: { type: 'deleted', revision: 1, deleted: 10 } });
  t.equal(asked, 2, 'nothing is surplus any more');
  surplus = [{ prefix: 'a/', before: 10 }];
  trimmer.tick(0);
  t.equal(asked, 3);
  t.end();
});

function pendingOf(retrySafe: boolean): { pending: KvRequest; answers: Response[] } {
  const answers: Response[] = [];
  const origin = retrySafe
    ? { session: 9, sequence: 1, lowestUnanswered: 1 }
    : { session: 0, sequence: 0, lowestUnanswered: 0 };
  const command = encodeCommand({ type: 'put', origin, key: Buffer.from('k'), value: Buffer.from('v') });
  const sink = { reply: (_id: number, response: Response) => answers.push(response) };
  const pending = new KvRequest(sink, 1, { type: 'mutate', timeoutMs: 100, command }, false, { count: 0 });
  return { pending, answers };
}

test('a storage error during a read counts as a state failure, but a request that cannot be served does not', (t) => {
  for (const [code, failures] of [
    ['KVD_STORAGE', 1],
    ['KVD_COMPACTED', 0],
    ['KVD_UNAVAILABLE', 0],
  ] as const) {
    const state = {
      get: () => {
        throw new KvdError(code, 'so it is');
      },
    };
    const failed: Error[] = [];
    const reader = new StateReader(
      state as unknown as KvStateMachine,
      {
        isReadable: () => true,
        retry: () => t.fail('it is answered'),
        expiry: NO_EXPIRY,
        onFailure: (error) => failed.push(error),
      },
      new FairScheduler(20),
    );
    const answers: Response[] = [];
    const sink = { reply: (_id: number, response: Response) => void answers.push(response) };
    const request = {
      type: 'get',
      timeoutMs: 100,
      consistency: 'stale',
      key: Buffer.from('k'),
      revision: 0,
    } as const;
    const pending = new KvRequest(sink as ReplySink, 1, request, false, { count: 0 });
    try {
      reader.read(pending, request, 1, { clusterMs: 0, wallMs: 0 });
    } catch (error) {
      reader.fail(pending, error as Error);
    }
    t.equal(codeOf(answers[0]), code);
    t.equal(failed.length, failures, code);
  }
  t.end();
});

test('"nothing was done" is reported only for a mutation that never entered a slot', (t) => {
  const fresh = pendingOf(false);
  fresh.pending.expire();
  t.equal(codeOf(fresh.answers[0]), 'KVD_UNAVAILABLE');

  const entered = pendingOf(false);
  entered.pending.mayHaveEffect = true;
  entered.pending.fail('KVD_UNAVAILABLE', 'a later attempt found no leader');
  t.equal(codeOf(entered.answers[0]), 'KVD_OUTCOME_UNKNOWN', 'whatever later attempts say');
  entered.pending.expire();
  t.equal(entered.answers.length, 1, 'answered once');
  t.end();
});

test('a rejection applies only to its own attempt, unless the state machine stores it', (t) => {
  const refusedBy = (code: 'KVD_NOT_AN_INTEGER' | 'KVD_FENCED'): Response => ({
    type: 'result',
    result: { type: 'error', code, message: 'no' },
  });
  const first = pendingOf(true);
  first.pending.mayHaveEffect = true;
  first.pending.reply(refusedBy('KVD_NOT_AN_INTEGER'));
  t.same(first.answers[0], refusedBy('KVD_NOT_AN_INTEGER'), 'of the only attempt it is the answer');
  const second = pendingOf(true);
  second.pending.mayHaveEffect = true;
  second.pending.beginRetry();
  second.pending.reply(refusedBy('KVD_NOT_AN_INTEGER'));
  t.match(second.answers[0], { code: 'KVD_OUTCOME_UNKNOWN', message: /KVD_NOT_AN_INTEGER.*earlier attempt/ });
  t.equal(second.answers.length, 1);
  const fenced = pendingOf(true);
  fenced.pending.mayHaveEffect = true;
  fenced.pending.beginRetry();
  fenced.pending.reply(refusedBy('KVD_FENCED'));
  t.same(fenced.answers[0], refusedBy('KVD_FENCED'), 'a fence holds for all attempts');
  t.end();
});

/** Creates the request server of a follower of `leader`, and records the requests that it forwards. */
function requestsTo(leader: number) {
  const forwards: { id: number; request: Request }[] = [];
  const node = { isLeading: false, leader };
  const scheduler = new FairScheduler(20);
  const parts = {
    identity: { replicaId: 1, incarnation: 'a'.repeat(32) },
    options: { tickMs: 20, electionTimeoutMs: 5_000 },
    node,
    ports: { state: { appliedThrough: 0 } },
    service: { codec: kvPeerCodec, scheduler: logSchedulerOf(scheduler) },
    steps: new StepTracer(1),
    buffers: new LogBuffers({}),
    toTicks: (ms: number) => ms / 20,
    serving: { refusal: null, isApplied: () => true },
    versions: { isBelowMinimum: false },
    traffic: {
      send: (_to: ReplicaId, { forwardId, request }: MessageOf<'forward'>) =>
        forwards.push({ id: forwardId, request }) > 0,
    },
  };
  const requests = new RequestRouter(parts as unknown as RequestRouterDependencies, 1);
  const authState = {
    rateOf: () => 0,
    rateBytesOf: () => 0,
    nameOf: (token: string) => (token === 'stranger' ? '' : token),
  };
  const log = createHandle({
    ...parts,
    requests,
    membership: {},
    stateManager: {},
  } as unknown as HandleDependencies);
  const deps = { log, state: { authState }, scheduler };
  const server = new RequestServer(deps as unknown as RequestServerDependencies);
  return { server, requests, scheduler, node, forwards };
}

test("a follower forwards only a fair share of one token's large requests, and another token's requests immediately", async (t) => {
  const { server, requests, scheduler, forwards } = requestsTo(2);
  const ask = (token: string, bytes: number): void => {
    const command = encodeCommand({
      type: 'put',
      origin: NO_ORIGIN,
      key: Buffer.from('k'),
      value: Buffer.alloc(bytes),
    });
    server.request({ token, reply: () => {} }, 1, { type: 'mutate', timeoutMs: 5_000, command }, false);
  };
  for (const token of ['flood', 'stranger']) ask(token, 1);
  t.notOk(scheduler.isActive, 'a token that does not exist is no company');
  forwards.length = 0;
  ask('other', 1);
  for (let i = 0; i < 6; i += 1) ask('flood', 1_000_000);
  ask('other', 1);
  t.equal(forwards.length, 4, 'two of each');
  requests.onForwardReply(
    2,
    forwards[1]?.id ?? 0,
    { type: 'result', result: { type: 'done' } } as Response,
    0,
  );
  requests.submit();
  t.equal(forwards.length, 5, 'an answer makes room');
  requests.onForwardsLost(2, 'the connection ended');
  requests.submit();
  t.equal(forwards.length, 7, 'and so do requests that are lost, though they still wait for their answer');
});

test('a request with an unknown outcome is retried for at most half the lifetime of an Idempotency-Key, even after a suspend', (t) => {
  const { server, requests, forwards } = requestsTo(2);
  const hour = 3_600_000;
  const ask = (timeoutMs: number): Response[] => {
    const { pending, answers } = pendingOf(true);
    server.request(pending.sink, 1, { ...pending.request, timeoutMs }, false);
    return answers;
  };
  requests.tick(1_000);
  const answers = ask(hour);
  requests.onForwardsLost(2, 'the connection ended');
  requests.onLeader();
  t.equal(forwards.length, 1, 'not before the tick, which knows the time');
  requests.tick(61_000);
  t.equal(forwards.length, 2);
  t.equal(forwards[1]?.request.timeoutMs, hour / 2 - 60_000, 'it waits no longer than that at the leader');
  requests.onForwardsLost(2, 'the connection ended');
  requests.tick(1_001_000 + hour);
  t.equal(forwards.length, 2, 'the process was suspended for too long');
  t.equal(codeOf(answers[0]), 'KVD_OUTCOME_UNKNOWN');
  const patient = ask(5_000);
  requests.onForwardsLost(2, 'the connection ended');
  requests.tick(1_006_000 + hour);
  t.equal(forwards.length, 3, 'nor after its own time-out by the wall clock');
  t.equal(codeOf(patient[0]), 'KVD_OUTCOME_UNKNOWN');
  t.end();
});

test('a leadership transfer is not retried, but other membership changes are', (t) => {
  const { server, requests, forwards } = requestsTo(2);
  const ask = (change: MemberChange): void => {
    const request = { type: 'members', timeoutMs: 1_000, change, plan: false, force: false } as const;
    server.request({ reply: () => undefined }, 1, request, false);
  };
  ask({ type: 'move-leader', replicaId: 0 });
  ask({ type: 'remove', replicaId: 3 });
  requests.onForwardsLost(2, 'the connection ended');
  requests.tick(0);
  t.same(
    forwards.map(({ request }) => request.type === 'members' && request.change?.type),
    ['move-leader', 'remove', 'remove'],
  );
  t.end();
});

test('a mutation without a session or idempotency key is never sent twice; one with a session is', (t) => {
  const { server, requests, forwards } = requestsTo(2);
  const plain = pendingOf(false);
  server.request(plain.pending.sink, 1, plain.pending.request, false);
  const safe = pendingOf(true);
  server.request(safe.pending.sink, 2, safe.pending.request, false);
  t.equal(forwards.length, 2);
  requests.onForwardsLost(2, 'the connection ended');
  requests.tick(0);
  t.equal(forwards.length, 3, 'the one with a session goes again');
  requests.onForwardReply(
    2,
    forwards[2]?.id ?? 0,
    { type: 'result', result: { type: 'put', revision: 3 } } as Response,
    0,
  );
  t.equal(safe.answers.length, 1);
  for (let i = 0; i < 10; i++) requests.tick(0);
  t.equal(codeOf(plain.answers[0]), 'KVD_OUTCOME_UNKNOWN', 'the other may have been done');
  t.end();
});

test('an unanswered request is retried with increasing backoff, regardless of earlier rejections', (t) => {
  const { server, requests, forwards } = requestsTo(2);
  const { pending, answers } = pendingOf(true);
  server.request(pending.sink, 1, { ...pending.request, timeoutMs: 1_000_000 }, false);
  for (let tick = 0; tick < 20; tick++) {
    requests.onForwardReply(
      2,
      forwards.at(-1)?.id ?? 0,
      errorResponse('KVD_UNAVAILABLE', 'does not lead'),
      0,
    );
    requests.tick(0);
  }
  t.equal(forwards.length, 21);
  const ticksToNext = (): number => {
    const { length } = forwards;
    let ticks = 0;
    while (forwards.length === length && ticks < 10_000) {
      requests.tick(0);
      ticks += 1;
    }
    return ticks;
  };
  t.ok(ticksToNext() <= 1_010);
  const second = ticksToNext();
  t.ok(second >= 2_000 && second <= 2_010, `${second} ticks`);
  t.equal(answers.length, 0);
  t.end();
});

test('a stopping replica does not report "nothing was done" for a request in flight to the leader', (t) => {
  const { server, requests } = requestsTo(2);
  const onItsWay = pendingOf(false);
  server.request(onItsWay.pending.sink, 1, onItsWay.pending.request, false);
  requests.failAll('KVD_UNAVAILABLE', 'the replica is stopping');
  t.equal(codeOf(onItsWay.answers[0]), 'KVD_OUTCOME_UNKNOWN');
  t.end();
});

test('a request waits for a leader until its timeout if there is none', (t) => {
  const { server, requests, node, forwards } = requestsTo(0);
  const first = pendingOf(false);
  server.request(first.pending.sink, 1, first.pending.request, false);
  requests.tick(0);
  t.equal(forwards.length, 0);
  node.leader = 3;
  requests.tick(0);
  t.equal(forwards.length, 1);
  node.leader = 0;
  const second = pendingOf(false);
  server.request(second.pending.sink, 2, second.pending.request, false);
  for (let i = 0; i < 10; i++) requests.tick(0);
  t.equal(codeOf(second.answers[0]), 'KVD_UNAVAILABLE');
  t.end();
});
