/**
 * The current release replays the logs and archives of 0.4.0, and has to reach the same state. Here both state machines
 * get the same random queue commands, malformed records included, and must agree after each slot.
 */
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import {
  type Command,
  encodeCommand,
  NO_ORIGIN,
  op,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import { createMemoryState, type KvState } from '@kvd/state';
import { test } from 'tap';
import { startCluster, kvdBin } from '../support/cluster.js';
import { seededRandom, testRuns, testSeed } from '../support/random.js';
import { releasedClient, releasedProgram } from '../support/released.js';
import { moveJob } from '../../packages/store/state/test/queue/move-job.js';

const released = releasedProgram('0.4.0');
const RUNS = testRuns(30);
const START_MS = 1_700_000_000_000;
const nested = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels);

const IDS = ['a', 'b', 'c', 'ü/%', 'x'.repeat(1_100)];
const POSITIONS = [
  '0000000000000001',
  '0000000000000900',
  '+999994-0000000000000002',
  '9999999999999999',
  '7',
];
const VALUES = [
  ...IDS,
  '',
  '1',
  ' 0x10 ',
  '9007199254740991',
  'null',
  '[[1,1]]',
  '{',
  '{"room":2}',
  '{"room":1e9}',
  '{"jobs":2,"perMs":500}',
  '{"worker":"a","place":3}',
  '{"worker":"b","place":3,"order":":000005-0000000000000003","startMs":5}',
  `{"worker":"a","place":4,"pad":"${'p'.repeat(20_000)}"}`,
  '{"untilMs":1700000000900,"keepMs":0,"endMs":1}',
  '{"count":2,"excused":1,"isolatedAttempt":1}',
  '{"everyMs":300}',
  '{"everyMs":300,"attempts":-1,"priority":1e12,"skipped":"x","lastMs":9007199254740991}',
  `{ "9":1.0, "everyMs":300, "nextMs":5, "__proto__":{"2":"\\u0041\\ud800","1":1e999}, "n":${nested(900)}, "9":-0 }`,
  `{"everyMs":300,"grows":[${Array(20_000).fill('1e20').join()}]}`,
];
const KINDS = [
  'job',
  'running',
  'failed',
  'done',
  'tries',
  'error',
  'notes',
  'worker',
  'worker',
  'schedule',
  'schedule',
  'scheduled',
  'crashes',
  'started',
  'offline',
];

/**
 * Generates the random commands of one run. Each run uses `paused` or its alias, not both: 0.4.0 has no defined result
 * for that, because it depends on restarts. So no run uses the alias of `begun`, which the state machine writes itself.
 */
function commandsFor(random: () => number, leader: KvState, leases: readonly number[]) {
  const pick = <T>(items: readonly T[]): T => items[Math.floor(random() * items.length)] as T;
  const slash = pick(['', '', '/']);
  const anyKey = (): string =>
    'kvd/queue/q/' +
    pick([
      `${pick(KINDS)}/${pick(IDS)}`,
      `${pick(KINDS)}/${pick(IDS)}`,
      `ready/${pick(POSITIONS)}`,
      `later/0001700000000500-${pick(POSITIONS)}`,
      `step/${pick(IDS)}/00001`,
      pick([`paused${slash}`, `limit${slash}`, 'begun']),
    ]);
  const held = () => (leases.length === 0 ? {} : { lease: pick(leases) });
  const id = (): string => pick(IDS.slice(0, -1));
  const operation = (): TxnOperation =>
    pick<() => TxnOperation>([
      () => op.put(anyKey(), pick(VALUES), held()),
      () => op.put(anyKey(), pick(VALUES)),
      () => op.put(`kvd/queue/q/worker/${id()}`, '{"room":2}', held()),
      () => op.delete(anyKey()),
      () => op.delete(`kvd/queue/q/job/${id()}`),
      () => op.enqueue('q', 1, { id: id(), delayMs: pick([0, 0, 200]), priority: pick([0, 5]) }),
      () => op.enqueue('q', 2, { id: id() }),
      () =>
        moveJob('q', id(), pick(['done', 'failed', 'delayed', 'waiting']), {
          delayMs: pick([0, 200]),
          value: pick([undefined, 1]),
        }),
    ])();
  const txn = (...success: TxnOperation[]): Command => {
    return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
  };
  return (wallMs: number): Command =>
    pick<() => Command>([
      () => txn(operation()),
      () => txn(operation()),
      () => txn(operation(), operation()),
      () => txn(operation(), operation()),
      () =>
        random() < 0.1 ? txn(op.deleteRange({ prefix: `kvd/queue/q/${pick(KINDS)}/` })) : txn(operation()),
      () =>
        random() < 0.5
          ? { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1e6 }
          : { type: 'lease-revoke', origin: NO_ORIGIN, lease: pick(leases) ?? 1 },
      () => {
        const { queues, schedules } = leader.dueQueueWork({ clusterMs: wallMs - START_MS, wallMs });
        const times = schedules.map(({ queue, id, atMs }) => ({ queue, id, atMs, nextMs: wallMs + 300 }));
        return { type: 'tend-queues', queues, times };
      },
    ])();
}

async function apply(state: KvState, slot: number, bytes: Uint8Array) {
  const value = { type: 'batch', bytes } as const;
  await new Promise<void>((resolve) => state.prepare(value, () => resolve()) && resolve());
  return { results: state.apply(slot, value), hash: state.stateHash };
}

async function reload(state: KvState): Promise<void> {
  // 0.4.0 has other names for these two methods.
  const old = state as {
    freeze?: KvState['captureSnapshot'];
    writeFrozen?: KvState['persistSnapshot'];
  };
  (old.freeze?.bind(state) ?? state.captureSnapshot.bind(state))();
  const persist = old.writeFrozen?.bind(state) ?? state.persistSnapshot.bind(state);
  for (const step of [persist, state.reload.bind(state)])
    await new Promise<void>((resolve, reject) =>
      step((error: Error | null) => (error ? reject(error) : resolve())),
    );
}

test('below cluster version 7, queue commands are applied exactly as 0.4.0 applies them', {
  timeout: 600_000,
}, async (t) => {
  const seed = testSeed();
  t.comment(`KVD_TEST_SEED=${seed}`);
  const store = path.join(released.kvd, '../../packages/store/dist/index.js');
  const before = (await import(pathToFileURL(store).href)) as { createMemoryState: () => KvState };
  const random = seededRandom(seed);
  const members = [
    { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' },
  ] as const;
  const configuration = {
    clusterId: 'cd'.repeat(16),
    alpha: 1,
    replaces: 0,
    members,
    acceptQuorum: 0,
    level: versionOf('jobs'),
  };
  let compared = 0;
  for (let run = 0; run < RUNS; run += 1) {
    const [old, current] = [before.createMemoryState(), createMemoryState()];
    for (const state of [old, current]) state.apply(1, { type: 'configuration', configuration });
    const leases: number[] = [];
    const next = commandsFor(random, current, leases);
    for (let slot = 2; slot < 150; slot += 1) {
      const clusterMs = 50 * slot;
      const wallMs = START_MS + clusterMs;
      const command = next(wallMs);
      let commands: Uint8Array[];
      try {
        commands = [encodeCommand(command)];
      } catch {
        // The command contains the same key twice.
        commands = [];
      }
      const bytes = encodeBatch({ ballot: { counter: 1, replicaId: 1 }, clusterMs, wallMs, commands });
      const found = await apply(current, slot, bytes);
      const expected = await apply(old, slot, bytes).catch(() => null);
      // 0.4.0 throws on this entry.
      if (expected === null) break;
      const [result] = expected.results;
      if (result?.type === 'lease') leases.push(result.lease);
      if (JSON.stringify(found) !== JSON.stringify(expected))
        return void t.same(
          found,
          expected,
          `KVD_TEST_SEED=${seed}, run ${run}, slot ${slot}, ${command.type}`,
        );
      if (random() < 0.03) await reload(current);
      compared += commands.length;
    }
  }
  t.ok(compared > 50 * RUNS, `${compared} commands had the same results and hashes`);
});

test('a cluster of 0.4.0 that is stuck on a nested schedule starts after the upgrade', {
  timeout: 200_000,
}, async (t) => {
  let program = released.kvd;
  // 0.4.0 gets stuck where JSON.stringify() is recursive, as it was in the Node.js of its time.
  const preload = path.join(
    t.testdir({ 'flag.cjs': "require('node:v8').setFlagsFromString('--no-json-stringify-fast-path');" }),
    'flag.cjs',
  );
  const cluster = await startCluster({
    replicas: 3,
    programOf: () => program,
    env: { NODE_OPTIONS: `--require "${preload}"` },
  });
  t.teardown(() => cluster.close());
  await cluster.waitFor(
    'version 6',
    async () => (await cluster.statuses()).every(({ level }) => level === 6) || undefined,
  );
  const old = await (await releasedClient('0.4.0')).connect({
    endpoints: cluster.endpoints,
    timeoutMs: 60_000,
  });
  await old.put('before', 'kept');
  await old.put('kvd/queue/team/schedule/nightly', `{"everyMs":60000,"n":${nested(20_000)}}`);
  await old.close();
  await cluster.waitFor(
    'the replicas to fail',
    () => cluster.ids.every((id) => cluster.log(id).includes('call stack')) || undefined,
  );
  for (const id of cluster.ids) await cluster.kill(id);
  program = kvdBin;
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('after', 'works');
  t.equal((await kv.get('before'))?.text(), 'kept');
  t.match(await cluster.waitSameState(), /^[0-9a-f]{16}$/);
});
