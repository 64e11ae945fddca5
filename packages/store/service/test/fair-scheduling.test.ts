/** Fair scheduling: one token cannot starve the others of access to the state or the log. */
import {
  encodeCommand,
  NO_ORIGIN,
  op,
  INTERNAL_TOKEN,
  type Request,
  type Response,
  type TokenId,
} from '@kvd/store-protocol';
import { test } from 'tap';
import type { PendingRequest } from '@kvd/log-core';
import { ClusterClock } from '../../../log/core/src/time/cluster-clock.js';
import type { KvStateMachine } from '../src/ports.js';
import { Batcher } from '../../../log/core/src/requests/batcher.js';
import { FairScheduler } from '../src/flow-control/fair-scheduler.js';
import { FairWriteQueue } from '../src/flow-control/fair-write-queue.js';
import { logSchedulerOf } from '../src/flow-control/log-scheduler.js';
import { RoundRobinQueue } from '../src/flow-control/round-robin-queue.js';
import { KvRequest } from '../src/requests/kv-request.js';
import { ReadRoundQueue } from '../../../log/core/src/requests/read-round-queue.js';
import { StateReader, type StateRequest } from '../src/requests/state-reader.js';
import { refusalOfCommand } from '../src/requests/client-commands.js';
import { NO_EXPIRY } from './no-expiry.js';

const [SMALL, ADMIN] = ['small', 'admin'] as const;
const SCAN: StateRequest = {
  type: 'scan',
  timeoutMs: 1_000,
  consistency: 'linearizable',
  from: Buffer.from('a'),
  to: Buffer.from('b'),
  limit: 0,
  keysOnly: false,
  countOnly: false,
  revision: 0,
  reverse: false,
};

const tokenOf = (pending: PendingRequest): TokenId => (pending as KvRequest).token;

function pendingOf(token: TokenId, request: Request, answers: Response[] = []): KvRequest {
  const sink = { token, reply: (_id: number, response: Response) => void answers.push(response) };
  return new KvRequest(sink, 1, request, false, { count: 0 });
}

test("tokens are served round-robin, and each token's requests stay in order", async (t) => {
  const queue = new RoundRobinQueue<string>();
  for (let i = 0; i < 5_000; i += 1) queue.add(SMALL, `s${i}`);
  for (let i = 0; i < 2_000; i += 1) queue.take();
  queue.add(ADMIN, 'a0');
  queue.add(ADMIN, 'a1');
  t.equal(queue.size, 3_002);
  t.equal(queue.peek(), 's2000');
  t.same(
    Array.from({ length: 5 }, () => queue.take()),
    ['s2000', 'a0', 's2001', 'a1', 's2002'],
  );
  t.equal(queue.takeAll().length, 2_997);
  t.equal(queue.take(), undefined);
});

test('scan concurrency is limited, another token is served next, and abandoned scans are skipped', async (t) => {
  const running: (() => void)[] = [];
  const state = {
    scan: (_: unknown, done: (error: null, page: Response) => void) => {
      running.push(() => done(null, { type: 'error' } as Response));
    },
  };
  let isReadable = true;
  const retried: KvRequest[] = [];
  const reader = new StateReader(
    state as unknown as KvStateMachine,
    {
      isReadable: () => isReadable,
      retry: (pending) => void retried.push(pending),
      expiry: NO_EXPIRY,
      onFailure: (error) => t.fail(error),
    },
    new FairScheduler(20),
  );
  const read = (pending: KvRequest): KvRequest => {
    reader.read(pending, SCAN, 1, { clusterMs: 0, wallMs: 0 });
    return pending;
  };
  const crowd = Array.from({ length: 2_000 }, () => read(pendingOf(SMALL, SCAN)));
  t.ok(running.length < 20, `${running.length} run`);
  const [first] = running;
  const answers: Response[] = [];
  read(pendingOf(ADMIN, SCAN, answers));
  for (const waiting of crowd.slice(running.length, 1_990)) waiting.abandon();
  const before = running.length;
  first?.();
  running.at(-1)?.();
  t.equal(running.length, before + 2);
  for (let i = 1; i < running.length && answers.length === 0; i += 1) running[i]?.();
  t.ok(running.length < before + 20, 'the admin had an answer soon');
  isReadable = false;
  for (const end of running.splice(0)) end();
  t.ok(retried.length > 0, 'what waits while the state is replaced is asked again');
  t.equal(running.length, 0);
});

test("another token's command is admitted to a full queue and goes into the next batch", async (t) => {
  const limits = { batchBytes: 1_000, batchCommands: 100, queueBytesMax: 10_000 };
  const batcher = new Batcher(limits, new ClusterClock(20, 400), new FairWriteQueue(new FairScheduler(20)));
  const add = (token: TokenId): boolean => {
    const request = { type: 'mutate', timeoutMs: 1_000, command: new Uint8Array(500) } as const;
    const pending = pendingOf(token, request);
    if (!batcher.canEnqueue(pending)) return false;
    batcher.add(pending, request.command);
    return true;
  };
  while (add(SMALL)) t.ok(batcher.queuedCommands < 100);
  t.ok(add(ADMIN));
  const { requests = [] } = batcher.takeBatch({ counter: 1, replicaId: 1 }, 0, 0) ?? {};
  t.same(requests.map(tokenOf), [SMALL, ADMIN]);
});

test('a token may fill all slots while it is alone, and gets only its fair share while another token is active', async (t) => {
  const shares = new FairScheduler(20);
  const limits = { batchBytes: 1e6, batchCommands: 4_096, queueBytesMax: 1e8 };
  const batcher = new Batcher(limits, new ClusterClock(20, 400), new FairWriteQueue(shares));
  const ballot = { counter: 1, replicaId: 1 };
  const add = (token: TokenId, count: number, bytes = 128): void => {
    for (let i = 0; i < count; i += 1) {
      const request = { type: 'mutate', timeoutMs: 1_000, command: new Uint8Array(bytes) } as const;
      const pending = pendingOf(token, request);
      shares.onRequest(pending);
      batcher.add(pending, request.command);
    }
  };
  let slot = 0;
  const propose = (): TokenId[] => {
    const batch = batcher.takeBatch(ballot, 0, 0);
    if (batch !== null) batcher.onProposed(++slot, ballot, batch);
    return batch?.requests.map(tokenOf) ?? [];
  };
  const pass = (ms: number): void => {
    for (let i = 0; i < ms / 20; i += 1) shares.tick();
  };
  add(SMALL, 20_000);
  add(INTERNAL_TOKEN, 1);
  t.equal(propose().length, 4_096, 'what replicas ask for themselves is no company');
  add(ADMIN, 1);
  t.equal(propose().length, 129);
  t.notOk(batcher.hasNext);
  add(ADMIN, 3, 500_000);
  t.same(propose(), [ADMIN], 'the other one passes, and a large command is a whole share');
  t.notOk(batcher.hasNext);
  batcher.onApplied({ slot: 2, value: { type: 'noop' } }, []);
  t.equal(propose().length, 128, 'the end of a slot makes room');
  pass(2_000);
  t.same(
    shares.busiest((token) => token),
    [
      { token: SMALL, requestsPerSecond: 10_000, bytesPerSecond: 1_280_000, heldBack: true },
      { token: ADMIN, requestsPerSecond: 2, bytesPerSecond: 750_064, heldBack: true },
    ],
  );
  batcher.takeRetryable();
  add(SMALL, 5_000);
  t.equal(propose().length, 128, 'nothing of a leadership that is over stays counted');
  pass(10_000);
  t.equal(propose().length, 4_096, 'the other one has gone');
});

/** A fair scheduler with two active tokens, and a clock that the test sets. */
function inCompany(): { shares: FairScheduler; clock: { ms: number } } {
  const clock = { ms: 0 };
  const shares = new FairScheduler(20, () => clock.ms);
  for (const token of [SMALL, ADMIN]) shares.onRequest(pendingOf(token, SCAN));
  return { shares, clock };
}

test("a transaction's cost depends on its operations, and a token that floods with slow ones is paused between them", async (t) => {
  const { shares, clock } = inCompany();
  const limits = { batchBytes: 1e6, batchCommands: 4_096, queueBytesMax: 1e8 };
  const batcher = new Batcher(limits, new ClusterClock(20, 400), new FairWriteQueue(shares));
  const ballot = { counter: 1, replicaId: 1 };
  const add = (token: TokenId, jobs: number): void => {
    const success = Array.from({ length: jobs }, () => op.enqueue('q', 1));
    const command = encodeCommand({ type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] });
    batcher.add(pendingOf(token, { type: 'mutate', timeoutMs: 1_000, command }), command);
  };
  /** Proposes a slot that takes `ms` to apply. Returns the tokens in it. */
  const slotOf = (ms: number): TokenId[] => {
    const batch = batcher.takeBatch(ballot, 0, 0);
    if (batch === null) return [];
    batcher.onProposed(1, ballot, batch);
    clock.ms += ms;
    batcher.onApplied({ slot: 1, value: batch.value }, Array(batch.requests.length).fill({ type: 'done' }));
    return batch.requests.map(tokenOf);
  };
  add(ADMIN, 1);
  slotOf(2);
  for (let i = 0; i < 4; i += 1) add(SMALL, 500);
  t.same(slotOf(10), [SMALL], 'few bytes, and a whole share');
  t.same(slotOf(52), [SMALL], 'no rest after a quick slot');
  add(ADMIN, 1);
  t.same(slotOf(2), [ADMIN], 'a slow one gives others their turn');
  for (let tick = 0; tick < 4; tick += 1) shares.tick();
  t.same(slotOf(2), [], 'for twice the 50 ms that it was late');
  shares.tick();
  t.same([slotOf(2), slotOf(500)], [[SMALL], [SMALL]]);
  add(SMALL, 1);
  t.same(slotOf(2), [SMALL], 'who has nothing waiting is no flood');
});

test("only a fair share of one token's many reads is served per turn, and another token's reads overtake the rest", async (t) => {
  const { shares } = inCompany();
  const queue = new ReadRoundQueue();
  for (const token of [...Array<TokenId>(1_500).fill(SMALL), ADMIN]) queue.add(pendingOf(token, SCAN));
  queue.onConfirmed([{ token: queue.takeReadToken(1), slot: 1 }]);
  const served: TokenId[] = [];
  const serve = (pending: PendingRequest): void => {
    const token = tokenOf(pending);
    served.push(token);
    shares.onRead(token, 0);
  };
  t.equal(queue.pump(1, serve, logSchedulerOf(shares).reads.mayServe), false);
  t.same([served.length, served.at(-1)], [1_025, ADMIN]);
  shares.onNextTurn();
  t.equal(queue.pump(1, serve, logSchedulerOf(shares).reads.mayServe), true);
  t.equal(served.length, 1_501);
});

test('a client cannot fill the log with commands that require no permission', async (t) => {
  const refusalOf = (command: Uint8Array): unknown =>
    refusalOfCommand({ type: 'mutate', timeoutMs: 1_000, command });
  const expiry = encodeCommand({ type: 'expire-leases', leases: [7] });
  t.match(refusalOf(expiry), { code: 'KVD_BAD_REQUEST' });
  t.match(refusalOf(encodeCommand({ type: 'asked', token: INTERNAL_TOKEN, command: expiry })), {
    code: 'KVD_BAD_REQUEST',
  });
  t.equal(refusalOf(encodeCommand({ type: 'compact', revision: 7 })), null);
  t.equal(refusalOf(Buffer.from('no command')), null, 'the state machine says what is wrong with it');
});
