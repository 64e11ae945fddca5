/**
 * What happens to a leader's in-flight work when another leader takes over: values that only the old leader accepted,
 * requests that were forwarded to it or held for it, a disk that hangs. The tests step the replicas manually, because
 * these cases take an hour or need an unlikely order of events.
 */
import type { ReplicaId } from '@kvd/paxos';
import { type Command, encodeCommand, NO_ORIGIN } from '@kvd/store-protocol';
import { decodePeerFrame, encodePeerMessage } from '@kvd/store-service';
import { KvState } from '@kvd/state';
import { test } from 'tap';
import { defaultOptions } from './support/default-options.js';
import { type PendingResponse, ManualCluster } from './support/manual-cluster.js';

const HOUR_MS = 3_600_000;

const bytes = (text: string): Uint8Array => Buffer.from(text);
const put = (key: string): Command => ({
  type: 'put',
  origin: NO_ORIGIN,
  key: bytes(key),
  value: bytes('1'),
});

/** Wraps a command with an idempotency key. */
function keyed(key: string, command: Command): Command {
  return { type: 'keyed', idempotencyKey: bytes(key), command: encodeCommand(command) };
}

/** Adds 1 to the counter, at most once. */
const COUNT = keyed('K', {
  type: 'txn',
  origin: NO_ORIGIN,
  compares: [],
  success: [{ type: 'add', key: bytes('counter'), delta: 1n }],
  failure: [],
});

function counterAt(cluster: ManualCluster, id: ReplicaId): string {
  return Buffer.from(cluster.at(id).state.get(bytes('counter'))?.value ?? bytes('')).toString();
}

/** Makes a partitioned leader propose in `slots` slots. Returns the last put and COUNT, which share the last slot. */
function proposeAlone(
  cluster: ManualCluster,
  leader: ReplicaId,
  slots: number,
): { readonly write: PendingResponse; readonly count: PendingResponse } {
  let write = cluster.mutate(leader, put('a'));
  cluster.settle();
  // The leader opens another slot once as many commands are queued as are in flight.
  for (let underWay = 1; underWay < 2 ** (slots - 2); underWay *= 2) {
    for (let i = 0; i < underWay; i += 1) cluster.mutate(leader, put('a'));
    cluster.settle();
  }
  for (let i = 0; i < 2 ** (slots - 2); i += 1) write = cluster.mutate(leader, put('a'), 5_000);
  const count = cluster.mutate(leader, COUNT);
  cluster.settle();
  return { write, count };
}

/**
 * Waits until one of the other two replicas is leader after `first` was partitioned. Returns the new leader, then the
 * third replica.
 */
function successors(cluster: ManualCluster, first: ReplicaId): [second: ReplicaId, third: ReplicaId] {
  const others = cluster.others(first);
  cluster.until(() => cluster.leaders(others).length > 0, others);
  const [second] = cluster.leaders(others);
  return [second as ReplicaId, others.find((id) => id !== second) as ReplicaId];
}

/**
 * Partitions `second` and reconnects `first` to `third`. `third` then becomes leader and learns what `first` has
 * accepted.
 */
function letThirdLead(
  cluster: ManualCluster,
  first: ReplicaId,
  second: ReplicaId,
  third: ReplicaId,
): ReplicaId {
  cluster.isolate(second);
  cluster.reconnect(first, third);
  cluster.at(third).replica.campaign();
  cluster.until(() => cluster.leaders([third]).length > 0, [third, first]);
  cluster.advance(1_000, [third, first]);
  return third;
}

test("proposals that a partitioned leader made after an idle hour do not expire its successor's leases or sessions early", async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  const [first] = cluster.leaders() as [ReplicaId];
  cluster.resultOf(cluster.mutate(first, put('x')));
  cluster.advance(1.1 * HOUR_MS);
  t.strictSame(cluster.leaders(), [first]);
  cluster.isolate(first);
  proposeAlone(cluster, first, 7);
  const [second, third] = successors(cluster, first);
  const rest = [second, third];
  t.match(
    cluster.resultOf(cluster.mutate(second, COUNT), rest),
    { type: 'txn' },
    'the client retries at the new leader',
  );
  const granted = cluster.resultOf(
    cluster.mutate(second, keyed('L', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 60_000 })),
    rest,
  );
  const opened = cluster.resultOf(cluster.mutate(second, { type: 'open-session' }), rest);
  cluster.advance(500, rest);
  const leader = letThirdLead(cluster, first, second, third);
  const left = [leader, first];
  t.equal(counterAt(cluster, leader), '1', 'the counter was incremented once');
  const lease = granted.type === 'lease' ? granted.lease : 0;
  t.match(cluster.resultOf(cluster.mutate(leader, { type: 'lease-keep-alive', lease }), left), {
    type: 'lease',
    lease,
  });
  const session = opened.type === 'session' ? opened.session : 0;
  t.match(cluster.resultOf(cluster.mutate(leader, { type: 'keep-alive', session }), left), { type: 'done' });
});

test("a partitioned leader's proposal is not applied again after its idempotency key has expired", async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  const [first] = cluster.leaders() as [ReplicaId];
  cluster.isolate(first);
  proposeAlone(cluster, first, 7);
  const [second, third] = successors(cluster, first);
  const rest = [second, third];
  t.match(cluster.resultOf(cluster.mutate(second, COUNT), rest), { type: 'txn' });
  cluster.advance(1.1 * HOUR_MS, rest);
  cluster.resultOf(cluster.mutate(second, put('y')), rest);
  cluster.advance(1_000, rest);
  const leader = letThirdLead(cluster, first, second, third);
  t.equal(counterAt(cluster, leader), '1');
  t.equal(counterAt(cluster, first), '1');
});

test('a follower rejects a held request if it was suspended for longer than idempotency keys are retained', async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  const [leader] = cluster.leaders() as [ReplicaId];
  const [follower] = cluster.others(leader) as [ReplicaId];
  const rest = cluster.others(follower);
  cluster.isolate(follower);
  cluster.until(() => cluster.at(follower).replica.status().leader === 0);
  const held = cluster.mutate(follower, COUNT, 30_000);
  cluster.resultOf(cluster.mutate(leader, COUNT), rest);
  cluster.advance(1.1 * HOUR_MS, rest);
  cluster.resultOf(cluster.mutate(leader, put('y')), rest);
  for (const id of rest) cluster.reconnect(follower, id);
  cluster.until(() => held.response !== null);
  t.match(held.response, { type: 'error', code: 'KVD_UNAVAILABLE', outcome: 'not-done' });
  t.equal(counterAt(cluster, leader), '1');
});

test('a follower resends requests pending at an unresponsive leader as soon as there is a new leader', async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  const [first] = cluster.leaders() as [ReplicaId];
  const others = cluster.others(first);
  const [follower] = others as [ReplicaId];
  cluster.isolate(first);
  const write = cluster.mutate(follower, keyed('W', put('w')));
  const read = cluster.request(follower, {
    type: 'get',
    timeoutMs: 60_000,
    consistency: 'linearizable',
    key: bytes('w'),
    revision: 0,
  });
  cluster.until(() => cluster.leaders(others).length > 0, others);
  cluster.advance(150, others);
  t.match(write.response, { type: 'result', result: { type: 'put' } });
  t.match(read.response, { type: 'entry' });
});

test('a deposed leader resends only requests with an idempotency key to its successor', async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  const [first] = cluster.leaders() as [ReplicaId];
  cluster.isolate(first);
  // Both writes are in the last of the old leader's slots. The new leader has no requests of its own, so it
  // fills only the first of these slots.
  const { write, count } = proposeAlone(cluster, first, 4);
  const others = cluster.others(first);
  cluster.until(() => cluster.leaders(others).length > 0, others);
  for (const id of others) cluster.reconnect(first, id);
  cluster.advance(500);
  t.match(count.response, { type: 'result', result: { type: 'txn' } });
  t.equal(counterAt(cluster, first), '1');
  t.equal(write.response, null, 'a put without an idempotency key waits until its slot is decided');
  cluster.advance(5_000);
  t.match(write.response, { type: 'error', code: 'KVD_OUTCOME_UNKNOWN' });
});

test('a leader whose disk hangs transfers leadership, even soon after it was elected', async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  cluster.advance(2_000);
  const [first] = cluster.leaders() as [ReplicaId];
  const member = cluster.at(first);
  member.hangs = true;
  const hungMs = cluster.nowMs;
  t.match(cluster.resultOf(cluster.mutate(first, put('x'))), { type: 'put' }, 'two disks are enough');
  // The next write waits for the one that hangs.
  const waiting = cluster.mutate(first, put('y'));
  cluster.until(() => {
    member.replica.slowMs = cluster.nowMs - hungMs;
    for (const id of cluster.others(first)) cluster.at(id).replica.slowMs = 1;
    return waiting.response !== null;
  });
  t.match(waiting.response, { type: 'result', result: { type: 'put' } });
  t.ok(cluster.nowMs - hungMs < 10_000, `after ${cluster.nowMs - hungMs} ms`);
  t.not(cluster.leaders(cluster.others(first)).length, 0);
});

test('a new leader continues the cluster time of the state, even if a request arrives with the last promise', async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  const [first] = cluster.leaders() as [ReplicaId];
  const [second] = cluster.others(first) as [ReplicaId];
  cluster.resultOf(cluster.mutate(first, put('x')));
  cluster.advance(120_000);
  cluster.at(second).replica.campaign();
  cluster.until(() => cluster.leaders([second]).length > 0);
  const granted = cluster.resultOf(
    cluster.mutate(second, keyed('L', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 60_000 })),
  );
  cluster.advance(400);
  // The promise that makes it leader arrives in one frame with a forwarded request.
  let joined = false;
  cluster.onFrame = (to, frame) => {
    if (to !== first || joined) return frame;
    let forward: Uint8Array | null = null;
    decodePeerFrame(frame, ({ writeNumber, message }) => {
      const request = { type: 'mutate', timeoutMs: 5_000, command: encodeCommand(put('y')) } as const;
      if (message.type === 'promise')
        forward = encodePeerMessage(writeNumber, { type: 'forward', forwardId: 424_242, request });
    });
    if (forward === null) return frame;
    joined = true;
    return Buffer.concat([frame, forward]);
  };
  cluster.at(first).replica.campaign();
  cluster.until(() => cluster.leaders([first]).length > 0);
  cluster.advance(500);
  t.ok(joined);
  t.ok(cluster.at(first).state.get(bytes('y')), 'it was written');
  const lease = granted.type === 'lease' ? granted.lease : 0;
  t.match(cluster.resultOf(cluster.mutate(first, { type: 'lease-keep-alive', lease })), {
    type: 'lease',
    lease,
  });
});

test('a leader whose ballot is below the one in the state takes a higher one before it proposes', async (t) => {
  const cluster = await ManualCluster.start(await defaultOptions());
  // As if all members had been replaced by ones that never saw the old ballots.
  for (const id of cluster.others()) {
    const { state } = cluster.at(id);
    if (!(state instanceof KvState)) throw new Error(`replica ${id} is a witness`);
    state.model.leader = { counter: 50, replicaId: 9 };
  }
  const [leader] = cluster.leaders() as [ReplicaId];
  t.match(cluster.resultOf(cluster.mutate(leader, COUNT)), { type: 'txn' });
  t.equal(counterAt(cluster, leader), '1');
  t.match(cluster.at(leader).state.leader, { counter: 51 });
});
