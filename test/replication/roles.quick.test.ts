/**
 * Roles that are killed and restored while the log is out of space or a snapshot is being installed. The tests step the
 * replicas manually, because each case needs two faults within one write.
 */
import type { ReplicaId } from '@kvd/paxos';
import { type Command, NO_ORIGIN, type WatchMessage } from '@kvd/store-protocol';
import { decodePeerFrame } from '@kvd/store-service';
import { StoreError } from '@kvd/storage';
import { type Test, test } from 'tap';
import { type ClusterRoles, commit, startWithRoles } from './support/cluster-roles.js';
import type { ManualCluster } from './support/manual-cluster.js';

const bytes = (text: string): Uint8Array => Buffer.from(text);
const put = (key: string, value = '1'): Command => ({
  type: 'put',
  origin: NO_ORIGIN,
  key: bytes(key),
  value: bytes(value),
});

/**
 * Starts three replicas. The log of the follower has failed for lack of space while its acceptor was down.
 */
async function withFailedLog(t: Test): Promise<ClusterRoles> {
  const cast = await startWithRoles();
  const { cluster, leader, follower } = cast;
  const { disk, replica } = cluster.at(follower);
  replica.killRole('acceptor');
  disk.wal?.failWrites(new StoreError('no-space', 'the disk is full'), 'once');
  cluster.resultOf(cluster.mutate(leader, put('a')));
  cluster.advance(100);
  t.equal(replica.log.internals.logDriver.hasFailed, true, 'its log has failed');
  t.match(replica.status(), { role: 'stopped', ready: false });
  return cast;
}

test('a replica whose log has failed counts as healthy again only after a test write, which it attempts automatically, succeeds', async (t) => {
  const { cluster, leader, follower, third } = await withFailedLog(t);
  const { disk, replica } = cluster.at(follower);
  const { progress } = cluster.at(leader).replica.log.internals.membership;
  const member = { replicaId: follower, incarnation: cluster.at(follower).identity.incarnation };
  t.match(progress.whyCannotVote(member), /its log is not writable/);
  t.equal(progress.isReachable(member), true);
  t.equal(progress.successor, third);
  // No client writes. The log can be read again, but the disk is still full.
  replica.recoverLog((error) => {
    t.equal(error, null);
    disk.log?.failWrites(new StoreError('no-space', 'the disk is full'), 'once');
  });
  await settleAll(cluster);
  cluster.advance(1_000);
  t.equal(replica.log.internals.logDriver.hasFailed, true, 'it has tried');
  t.match(progress.whyCannotVote(member), /its log is not writable/);
  replica.recoverLog((error) => t.equal(error, null));
  await settleAll(cluster);
  t.match(replica.status(), { role: 'stopped', ready: false }, 'not before it has tried');
  cluster.advance(1_000);
  t.match(replica.status(), { role: 'follower', ready: true });
  t.equal(progress.whyCannotVote(member), '');
});

/** Lets the replicas settle, and also lets JavaScript promises resolve, because log verification is asynchronous. */
async function settleAll(cluster: ManualCluster): Promise<void> {
  for (let i = 0; i < 50; i += 1) {
    await new Promise((resolve) => setImmediate(resolve));
    cluster.settle();
  }
}

/**
 * Asserts that the write of `k`, which the leader and the follower acknowledged, survives the loss of the leader. The
 * third replica, which lacks the write, is reconnected.
 */
function assertKept(t: Test, { cluster, leader, follower, third }: ClusterRoles): void {
  cluster.isolate(leader);
  cluster.reconnect(follower, third);
  const left = [follower, third];
  cluster.until(() => cluster.leaders(left).length > 0, left);
  const [next] = cluster.leaders(left) as [ReplicaId];
  cluster.resultOf(cluster.mutate(next, put('after')), left);
  cluster.advance(1_000, left);
  const entry = cluster.at(next).state.get(bytes('k'));
  t.equal(Buffer.from(entry?.value ?? bytes('')).toString(), 'precious', 'the acknowledged write is there');
}

test('an acceptor that is restored after its log was recovered loses no acknowledged write', async (t) => {
  const cast = await withFailedLog(t);
  const { cluster, leader, follower, third } = cast;
  const { replica } = cluster.at(follower);
  replica.recoverLog((error) => t.equal(error, null));
  await settleAll(cluster);
  cluster.isolate(third);
  // If restoring read the log again, it could miss an accept that arrives meanwhile.
  cluster.at(follower).hangs = true;
  replica.restoreRole('acceptor');
  const write = cluster.mutate(leader, put('k', 'precious'));
  cluster.settle();
  t.equal(write.response, null);
  cluster.at(follower).hangs = false;
  cluster.settle();
  t.match(write.response, { type: 'result', result: { type: 'put' } }, 'acknowledged');
  assertKept(t, cast);
});

test('an acceptor that is restored before its log was recovered loses no acknowledged write', async (t) => {
  const cast = await withFailedLog(t);
  const { cluster, leader, follower, third } = cast;
  const { replica } = cluster.at(follower);
  replica.restoreRole('acceptor');
  await settleAll(cluster);
  cluster.isolate(third);
  const write = cluster.mutate(leader, put('k', 'precious'));
  cluster.settle();
  t.equal(write.response, null, 'it cannot write yet');
  replica.recoverLog((error) => t.equal(error, null));
  await settleAll(cluster);
  cluster.until(() => write.response !== null, [leader, follower]);
  t.match(write.response, { type: 'result', result: { type: 'put' } }, 'acknowledged');
  assertKept(t, cast);
});

test('after its log was recovered, a replica sends watchers no revision that its reloaded state lacks', async (t) => {
  const { cluster, leader, follower, third } = await startWithRoles();
  const { disk, replica, state } = cluster.at(follower);
  const watchFromStart = (): string[] => {
    const keys: string[] = [];
    const notify = (_: number, message: WatchMessage): void => {
      if (message.type !== 'events') return;
      for (const event of message.events)
        if (event.type === 'put') keys.push(Buffer.from(event.entry.key).toString());
    };
    const range = { from: bytes('a'), to: bytes('z') };
    replica.watch({ bufferedBytes: 0, notify }, 1, { ...range, fromRevision: 1, previous: false });
    cluster.settle();
    return keys;
  };
  const earlyKeys = watchFromStart();
  commit(cluster, leader, put('a'));
  cluster.until(() => earlyKeys.length > 0);
  // The follower fetches the next write as chosen, and applies it, but cannot store it.
  cluster.isolate(follower);
  commit(cluster, leader, put('b'), [leader, third]);
  cluster.advance(200);
  disk.wal?.failWrites(new StoreError('no-space', 'the disk is full'), 'once');
  cluster.reconnect(leader, follower);
  cluster.until(() => replica.log.internals.logDriver.hasFailed);
  cluster.isolate(follower);
  replica.recoverLog((error) => t.equal(error, null));
  await settleAll(cluster);
  t.strictSame([earlyKeys, state.revision], [['a', 'b'], 1], 'the state has gone back');
  const lateKeys = watchFromStart();
  t.strictSame(lateKeys, ['a']);
  cluster.reconnect(leader, follower);
  cluster.until(() => state.revision === 2);
  t.strictSame(
    [earlyKeys, lateKeys],
    [
      ['a', 'b'],
      ['a', 'b'],
    ],
    'both watchers get each event once',
  );
});

test('a replica finishes installing a snapshot that the sender no longer has', async (t) => {
  const { cluster, leader, follower, third } = await startWithRoles({
    alpha: 8,
    inFlightSlots: 4,
    snapshotSlots: 10,
  });
  const up = [leader, third];
  cluster.isolate(follower);
  for (let i = 0; i < 100; i += 1) commit(cluster, leader, put(`k${i}`), up);
  cluster.advance(3_000, up);
  t.ok(cluster.at(leader).replica.status().cutThrough > 50, 'the follower needs a snapshot');
  cluster.isolate(third);
  cluster.reconnect(leader, follower);
  const two = [leader, follower];
  let lastFetch: Uint8Array = bytes('');
  let isInstalling = false;
  cluster.onFrame = (to, frame) => {
    decodePeerFrame(frame, ({ message }) => {
      if (to === leader && message.type === 'snapshot-fetch') lastFetch = Uint8Array.from(frame);
      if (to !== follower || message.type !== 'snapshot-chunk' || !message.last || isInstalling) return;
      isInstalling = true;
      cluster.at(follower).hangs = true;
    });
    return frame;
  };
  cluster.until(() => isInstalling, two);
  // Killing the learner drops the snapshot that the leader was sending. Then a duplicate of the last fetch request
  // arrives.
  const { replica } = cluster.at(leader);
  replica.killRole('learner');
  replica.onPeerFrame(cluster.at(follower).identity, lastFetch);
  cluster.settle();
  replica.restoreRole('learner');
  cluster.at(follower).hangs = false;
  cluster.advance(10_000, two);
  const write = cluster.mutate(leader, put('after'), 10_000);
  cluster.advance(11_000, two);
  t.match(write.response, { type: 'result' }, 'the two connected replicas go on');
});

test('a learner that was killed while it re-read a failed state trusts that state again once it is restored', async (t) => {
  const { cluster, leader, follower } = await startWithRoles();
  const { disk, replica, state } = cluster.at(follower);
  disk.state?.failWrites(new StoreError('io', 'it could not be written'), 'once');
  cluster.resultOf(cluster.mutate(leader, put('a')));
  const isDistrusted = (): boolean => /could not be written/.test(replica.status().reason);
  cluster.until(isDistrusted);
  // The state is re-read after a second. The read completes only after the learner has been killed.
  cluster.at(follower).hangs = true;
  cluster.advance(1_100);
  t.ok(cluster.at(follower).completions.length > 0, 'it is being read');
  replica.killRole('learner');
  cluster.at(follower).hangs = false;
  await settleAll(cluster);
  t.ok(isDistrusted());
  replica.restoreRole('learner');
  await settleAll(cluster);
  cluster.advance(1_100);
  await settleAll(cluster);
  t.equal(replica.status().reason, '');
  cluster.resultOf(cluster.mutate(leader, put('b')));
  cluster.advance(500);
  t.equal(state.stateHash, cluster.at(leader).state.stateHash);
});

test('a state that failed twice is re-read from disk when no peer is left to supply a snapshot', async (t) => {
  const { cluster, leader, follower } = await startWithRoles();
  const { disk, replica } = cluster.at(follower);
  const failState = (): void => {
    disk.state?.failWrites(new StoreError('io', 'it could not be written'), 'once');
    cluster.resultOf(cluster.mutate(leader, put('a')));
    cluster.until(() => replica.status().reason !== '');
  };
  failState();
  while (replica.status().reason !== '') {
    cluster.advance(100);
    await settleAll(cluster);
  }
  // Now a peer's state is preferred to the one on disk, which has already been re-read once.
  failState();
  cluster.advance(1_100);
  await settleAll(cluster);
  t.not(replica.status().reason, '', 'it waits for the state of a peer');
  for (const id of cluster.others(follower)) replica.onPeerDisconnected(cluster.at(id).identity);
  cluster.isolate(follower);
  for (let s = 0; s < 10; s += 1) {
    cluster.advance(1_000);
    await settleAll(cluster);
  }
  t.equal(replica.status().reason, '');
});

test('a replica recovers when a snapshot write reports an error although it reached the disk', async (t) => {
  // `before` is the number of writes that succeed before the one that fails. The last write installs the snapshot as
  // the state.
  for (let before = 0; before < 6; before += 1) {
    const { cluster, leader, follower, third } = await startWithRoles({
      alpha: 4,
      inFlightSlots: 4,
      snapshotSlots: 8,
    });
    const up = [leader, follower];
    cluster.isolate(third);
    for (let i = 0; i < 60; i += 1) commit(cluster, leader, put(`k${i}`), up);
    cluster.advance(3_000, up);
    cluster.isolate(follower);
    cluster.reconnect(leader, third);
    const left = [leader, third];
    const member = cluster.at(third);
    cluster.onFrame = (to, frame) => {
      decodePeerFrame(frame, ({ message }) => {
        if (to === third && message.type === 'snapshot-chunk' && message.last) member.hangs = true;
      });
      return frame;
    };
    cluster.until(() => member.hangs, left);
    for (let i = 0; i < before; i += 1) {
      member.completions.shift()?.();
      cluster.settle();
    }
    member.disk.state?.failWrites(new StoreError('io', 'EIO: fsync'), 'once-written');
    member.hangs = false;
    const write = cluster.mutate(leader, put('after'), 30_000);
    for (let i = 0; i < 60 && write.response === null; i += 1) {
      cluster.advance(500, left);
      await settleAll(cluster);
    }
    t.match(
      write.response,
      { type: 'result' },
      `two of three replicas take a write; ${before} writes succeeded first`,
    );
  }
});
