/**
 * Seeding a new cluster from a state: what its directories contain, what is rejected, and what an interruption leaves
 * behind.
 */
import type { Done, SnapshotReader } from '@kvd/log-core';
import { cpSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { BackupError } from '../../src/errors.js';
import { openDirectory, type OpenedDirectory } from '@kvd/data-directory';
import { createMemoryState, type KvState } from '@kvd/state';
import {
  type BootstrapRequest,
  bootstrapCluster,
  checkIsEmpty,
} from '../../src/bootstrap/bootstrap-cluster.js';
import {
  kvStateOf,
  apply,
  call,
  flush,
  kept,
  keyed,
  put,
  readSnapshot,
  run,
  scanAll,
  scratch,
  text,
} from '../../../state/test/helpers.js';
import { useEmptyReserve, useSmallCache, verifyInProcess } from '../../../data-directory/test/disk-stubs.js';
import t, { type Test, test } from 'tap';

const CLUSTER = 'cd'.repeat(16);
const STEP = 1_000_000;
const MEMBERS = [3, 1, 2].map((replicaId) => ({
  replicaId,
  address: `127.0.0.1:${replicaId}`,
  role: 'voter' as const,
}));

/** Some values are stored out of line. */
const OPTIONS = {
  cacheBytes: 1024 * 1024,
  outOfLineBytes: 8,
  spanRevisions: 8,
  versionLayout: 'spans',
} as const;

useEmptyReserve(t);
useSmallCache(t);

/** Keys with a history, a session, an idempotency key, and a lease with a key. */
async function lived(): Promise<KvState> {
  const state = createMemoryState(undefined, OPTIONS);
  await run(state, [{ type: 'open-session' }], 1000);
  for (let sequence = 1; sequence <= 60; sequence += 1) {
    const origin = { session: 65_536, sequence, lowestUnanswered: 1 };
    await run(state, [put(`key ${sequence % 20}`, `value ${sequence}`, origin)]);
  }
  await run(state, [keyed('order', put('ordered', 'yes'))], 2000);
  const origin = { session: 0, sequence: 0, lowestUnanswered: 0 };
  await run(state, [{ type: 'lease-grant', origin, ttlMs: 30_000 }]);
  await flush(state);
  return state;
}

async function requestOf(state: KvState, more: Partial<BootstrapRequest> = {}): Promise<BootstrapRequest> {
  const snapshot = await call<SnapshotReader>((done) => state.openFlushed('present', done));
  return {
    clusterId: CLUSTER,
    members: MEMBERS,
    slot: 10_000,
    snapshot,
    revisionStep: STEP,
    alpha: 16,
    acceptQuorum: 0,
    clusterVersion: 0,
    ...more,
  };
}

async function opened(t: Test, root: string, replicaId: number): Promise<OpenedDirectory> {
  const directory = await openDirectory(join(root, `replica-${replicaId}`), {
    replicaId,
    initialCluster: null,
  });
  t.teardown(() => directory.close());
  return directory;
}

test('every member gets a directory that lists all members and has the same state', async (t) => {
  const state = await lived();
  const root = join(scratch(t), 'a', 'b');
  const seeded = await bootstrapCluster(root, await requestOf(state));
  t.same(readdirSync(root).sort(), ['replica-1', 'replica-2', 'replica-3']);
  t.equal(seeded.contentHash, state.contentHash, 'the contents are those of the snapshot');
  t.match(seeded, { revision: 61 + STEP, compactRevision: 61 + STEP, keys: 21, slot: 10_000 });
  for (const { replicaId, incarnation } of seeded.directories) {
    const {
      log,
      state: copy,
      repairNotices,
      identity,
      clusterId,
      initialCluster,
      mayBootstrap,
    } = await opened(t, root, replicaId);
    // The first directory has passed the verification in a child process, as at a real start.
    if (replicaId === 1) verifyInProcess(t);
    t.same(repairNotices, []);
    t.same(identity, { replicaId, incarnation });
    t.equal(clusterId, CLUSTER);
    t.equal(initialCluster, '1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3');
    t.equal(mayBootstrap, false);
    t.match(log.recovered, { chosenThrough: 10_000, truncatedThrough: 10_000, accepted: [] });
    const [first] = log.recovered.configurations;
    t.match(first, { slot: 10_000, configuration: { clusterId: CLUSTER, alpha: 16, replaces: 0 } });
    t.same(
      first?.configuration.members.map((member) => member.incarnation),
      seeded.directories.map((each) => each.incarnation),
    );
    t.same(copy.configurations, log.recovered.configurations);
    t.match(copy, { appliedThrough: 10_000, durableThrough: 10_000 });
    t.equal(copy.stateHash, seeded.stateHash);
    await call<void>((done) => kept(copy).scrub(done));
    const entries = (await scanAll(kvStateOf(copy))).map(({ key, value }) => [text(key), text(value)]);
    t.same(
      entries,
      (await scanAll(state)).map(({ key, value }) => [text(key), text(value)]),
    );
  }
});

test('sessions, idempotency keys and leases carry over, but past revisions cannot be read', async (t) => {
  verifyInProcess(t);
  const state = await lived();
  const root = scratch(t);
  const seeded = await bootstrapCluster(root, await requestOf(state));
  const copy = kept((await opened(t, root, 2)).state);
  t.equal(state.leader.counter, 1);
  t.equal(copy.leader.counter, 0, 'the ballots of the old cluster do not count');
  const retry = put('key 0', 'again', { session: 65_536, sequence: 60, lowestUnanswered: 1 });
  t.same(await run(copy, [retry]), [{ type: 'put', revision: 60 }]);
  t.same(await run(copy, [keyed('order', put('ordered', 'yes'))]), [{ type: 'put', revision: 61 }]);
  const leases = copy.leases({ type: 'leases', timeoutMs: 1, consistency: 'stale', lease: 0, after: 0 });
  t.match(leases.leases, [{ ttlMs: 30_000, remainingMs: 30_000 }]);
  const next = await run(copy, [put('key 0', 'new')]);
  t.same(next, [{ type: 'put', revision: seeded.revision + 1 }]);
  for (const revision of [1, 61, 62, seeded.revision - 1]) {
    const key = Buffer.from('key 0');
    const read = call((done) =>
      copy.getAt({ type: 'get', timeoutMs: 1, consistency: 'stale', key, revision }, done),
    );
    await t.rejects(read, { code: 'KVD_COMPACTED' }, `at ${revision}`);
    const from = { from: Buffer.alloc(0), to: Buffer.alloc(0), start: { revision, index: 0 }, limit: 0 };
    const history = call((done: Done<unknown>) => copy.history({ ...from, previous: false }, done as never));
    await t.rejects(history, { code: 'KVD_COMPACTED' }, `since ${revision}`);
  }
  await flush(copy);
  await call<void>((done) => copy.scrub(done));
});

test('an invalid cluster request is rejected and leaves no files behind', async (t) => {
  const state = await lived();
  const refused = async (
    root: string,
    more: Partial<BootstrapRequest>,
    kind: BackupError['kind'],
  ): Promise<void> => {
    const seeding = bootstrapCluster(root, await requestOf(state, more));
    await t.rejects(seeding, { name: 'BackupError', kind }, JSON.stringify(more));
  };
  const root = join(scratch(t), 'new');
  const [voter = MEMBERS[0] as (typeof MEMBERS)[0]] = MEMBERS;
  await refused(root, { slot: 3 }, 'bad-request');
  await refused(root, { slot: 2 ** 40 }, 'bad-request');
  await refused(root, { revisionStep: 0 }, 'bad-request');
  await refused(root, { revisionStep: Number.MAX_SAFE_INTEGER }, 'bad-request');
  await refused(root, { members: [voter, voter] }, 'bad-request');
  await refused(root, { members: [{ ...voter, role: 'learner' }] }, 'bad-request');
  await refused(root, { acceptQuorum: 4 }, 'bad-request');
  const witnesses = [2, 3].map((replicaId) => ({ ...voter, replicaId, role: 'witness' as const }));
  await refused(root, { members: [voter, ...witnesses] }, 'bad-request');
  t.same(existsSync(root) ? readdirSync(root) : [], []);
  mkdirSync(root, { recursive: true });
  writeFileSync(join(root, 'mine'), '');
  await refused(root, {}, 'not-empty');
  t.same(readdirSync(root), ['mine']);
  rmSync(join(root, 'mine'));
  mkdirSync(join(root, 'lost+found'));
  t.doesNotThrow(() => checkIsEmpty(root), 'the root of a new volume is empty');
});

test('a truncated or corrupted snapshot leaves no files behind', async (t) => {
  const state = await lived();
  const { snapshot } = await requestOf(state);
  const chunks = await readSnapshot(snapshot as SnapshotReader);
  const flipped = chunks.map((chunk) => Buffer.from(chunk));
  const middle = flipped[1];
  if (middle !== undefined) middle[middle.length - 1] = (middle.at(-1) ?? 0) ^ 4;
  for (const bad of [[], chunks.slice(0, -1), chunks.slice(1), flipped]) {
    const root = scratch(t);
    await t.rejects(bootstrapCluster(root, await requestOf(state, { snapshot: readerOf(bad) })));
    t.same(readdirSync(root), []);
  }
});

test('an incompletely seeded directory is quarantined at the next start, and does not bootstrap a cluster', async (t) => {
  verifyInProcess(t);
  const state = await lived();
  const chunks = await readSnapshot((await requestOf(state)).snapshot as SnapshotReader);
  const root = join(scratch(t), 'new');
  const killed = join(scratch(t), 'killed');
  // At each chunk, copies what a crash would leave: just started, half written, or complete except for the identity
  // files.
  let copies = 0;
  const reader = readerOf(chunks, () => {
    cpSync(root, `${killed}-${copies}`, { recursive: true });
    copies += 1;
  });
  await bootstrapCluster(root, await requestOf(state, { snapshot: reader }));
  t.ok(copies > 2, `${copies} copies`);
  for (let i = 0; i < copies; i += 1) {
    const request = {
      replicaId: 1,
      initialCluster: '1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3',
      reserve: false,
    };
    const again = await openDirectory(join(`${killed}-${i}`, 'replica-1'), request);
    t.match(again, { isNew: true, mayBootstrap: false });
    t.equal(again.repairNotices.length, 1);
    t.equal(again.log.recovered.chosenThrough, 0);
    await again.close();
  }
  rmSync(root, { recursive: true });
});

function readerOf(
  chunks: readonly Uint8Array[],
  onNext: () => void = () => {},
): BootstrapRequest['snapshot'] {
  const left = [...chunks];
  return {
    next(_bytesMax, done) {
      queueMicrotask(() => {
        onNext();
        done(null, left.shift() ?? null);
      });
    },
    close() {},
  };
}

test('the new cluster keeps the leader preference, but not the sites of the old members', async (t) => {
  verifyInProcess(t);
  const state = await lived();
  const members = MEMBERS.slice(0, 1).map((member) => ({ ...member, incarnation: CLUSTER }));
  const preferredSites = ['berlin', 'paris'];
  const placement = { sites: [{ replicaId: 3, site: 'paris' }], preferredSites };
  const configuration = {
    clusterId: CLUSTER,
    alpha: 16,
    replaces: 0,
    members,
    acceptQuorum: 0,
    level: 7,
    placement,
  };
  await apply(state, { type: 'configuration', configuration });
  await flush(state);
  const root = join(scratch(t), 'new');
  await bootstrapCluster(root, await requestOf(state, { clusterVersion: 7 }));
  const { log, state: restored } = await opened(t, root, 1);
  t.same(log.recovered.configurations[0]?.configuration.placement, { sites: [], preferredSites });
  t.same(restored.configurations, log.recovered.configurations);
});
