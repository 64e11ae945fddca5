/**
 * Read-write locks and semaphores never have more holders than they allow. The contenders are readers and writers of a
 * lock, including old clients, and holders of a semaphore that specify different limits. Their processes are paused for
 * longer than their lease TTL, and killed; the leader is killed too. The invariant check replays the history.
 * KVD_TEST_SEED=… reproduces the faults.
 */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '@kvd/client';
import t from 'tap';
import { type ClientProgram, startClientTestBed } from '../support/client-programs.js';
import { startCluster } from '../support/cluster.js';
import { scaled } from '../support/scale.js';

const TTL_MS = 800;
const FAULTS = scaled(5, 6);
const KINDS = [
  'writer',
  'old-writer',
  'reader',
  'reader',
  'semaphore:3',
  'semaphore:3',
  'semaphore:3',
  'semaphore:2',
];

t.setTimeout(280_000);

/** The maximum number of concurrent holders while a contender of this kind is one of them. */
function roomOf(kind: string): number {
  if (kind === 'reader') return Number.POSITIVE_INFINITY;
  return Number(kind.split(':')[1] ?? 1);
}

t.test(
  'a read-write lock and a semaphore never have more holders than they allow, under faults',
  async (t) => {
    const { random, cluster, kv, run } = await startClientTestBed(t);

    const start = async (kind: string): Promise<ClientProgram> => {
      const child = run('coordination/support/contender.mjs', kind, String(TTL_MS));
      await once(child.stdout, 'data');
      child.on('exit', (code) => t.notOk(code, `a ${kind} ended with code ${code}`));
      return child;
    };
    const children = await Promise.all(KINDS.map(start));

    /** Waits until a contender of each kind has entered its critical section since `revision`. */
    const untilAllWereIn = async (revision: number): Promise<void> => {
      const missing = new Set(KINDS);
      for await (const event of kv.watch({ prefix: 'in/', fromRevision: revision + 1 })) {
        if (event.type === 'put') missing.delete(event.keyText().split('/')[1] ?? '');
        if (missing.size === 0) return;
      }
    };
    for (let i = 0; i < FAULTS; i += 1) {
      const at = Math.floor(random() * children.length);
      const [child, kind] = [children[at] as ClientProgram, KINDS[at] as string];
      if (i === 2) {
        const leader = await cluster.leader();
        await cluster.kill(leader);
        await cluster.restart(leader);
      } else if (random() < 0.3) {
        child.kill('SIGKILL');
        children[at] = await start(kind);
      } else {
        child.kill('SIGSTOP');
        await sleep(TTL_MS * (0.5 + random()));
        child.kill('SIGCONT');
      }
      await untilAllWereIn(await kv.revision());
    }

    const end = async (child: ClientProgram): Promise<number> => {
      const said = once(child.stdout, 'data');
      const ended = once(child, 'exit');
      child.stdin.end();
      await ended;
      return Number(String((await said)[0]));
    };
    // The wait queue is fair, so a writer may be queued between the two readers in every round. Stop the writers first.
    const writers = children.filter((_, at) => KINDS[at]?.endsWith('writer'));
    const turns = await Promise.all(writers.map(end));
    for (const prefix of ['in/reader/', 'in/semaphore'])
      await cluster.waitFor(`two keys ${prefix}`, async () => (await kv.count({ prefix })) > 1 || undefined);
    turns.push(...(await Promise.all(children.filter((child) => !writers.includes(child)).map(end))));
    t.ok(Math.min(...turns) >= 0, 'all ended by themselves');

    const inside = new Map<string, string>();
    const most = { lock: 0, semaphore: 0 };
    for await (const { revision, events } of kv.history({ prefix: 'in/' })) {
      for (const event of events) {
        const key = event.keyText();
        if (event.type === 'put') inside.set(key, key.split('/')[1] ?? '');
        else inside.delete(key);
      }
      for (const what of ['lock', 'semaphore'] as const) {
        const kinds = [...inside.values()].filter(
          (kind) => kind.startsWith('semaphore') === (what === 'semaphore'),
        );
        most[what] = Math.max(most[what], kinds.length);
        if (kinds.some((kind) => roomOf(kind) < kinds.length))
          t.fail(`too many are in after revision ${revision}: ${kinds.join(', ')}`);
      }
    }
    t.ok(most.lock > 1, 'readers were in together');
    t.ok(most.semaphore > 1, 'holders of permits were in together');
  },
);

t.test(
  'closing a client releases its permits immediately, and cancels its pending acquisitions',
  async (t) => {
    const cluster = await startCluster({ replicas: 1 });
    t.teardown(() => cluster.close());
    const endpoints = cluster.address(1);
    const [first, second] = await Promise.all([connect({ endpoints }), connect({ endpoints })]);
    t.teardown(() => Promise.all([first.close(), second.close()]));

    t.throws(() => first.semaphore('x', 0), { code: 'KVD_BAD_REQUEST' });
    // One hour, so that the test would time out if it had to wait for a lease to expire.
    const ttlMs = 3_600_000;
    const held = await first.semaphore('x', 1).acquire({ ttlMs, value: 'first' });
    const waiting = t.rejects(first.semaphore('x', 1).acquire({ ttlMs }), { code: 'KVD_CLOSED' });
    await cluster.waitFor('two keys', async () =>
      (await second.count({ prefix: 'kvd/semaphore/x/' })) === 2 ? true : undefined,
    );
    await t.rejects(second.semaphore('x', 1).acquire({ ttlMs, tryOnce: true }), {
      code: 'KVD_CONDITION_FALSE',
    });
    await t.rejects(
      second.semaphore('x', 5).acquire({ ttlMs, timeoutMs: 200 }),
      { code: 'KVD_TIMEOUT' },
      'the smaller n counts',
    );
    await first.close();
    t.match(held.signal.reason, { code: 'KVD_LOCK_LOST' });
    await waiting;
    await (await second.semaphore('x', 1).acquire()).release();
    t.equal(await second.count({ prefix: 'kvd/semaphore/' }), 0);

    const permits = await Promise.all(
      Array.from({ length: 100 }, async (_, i) => {
        const permit = await second.semaphore('many', 7).acquire();
        await permit.put('last', String(i));
        await permit.release();
      }),
    );
    t.equal(permits.length, 100, 'a hundred waiters of one process each get a permit');
  },
);

t.test('permits that were restored without their leases do not block acquisition', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await connect({ endpoints: cluster.address(1) });
  t.teardown(() => kv.close());
  for (const lease of ['00000000000000a1', '00000000000000a2'])
    await kv.put(`kvd/semaphore/x/${lease}-2`, 'restored');
  const permit = await kv.semaphore('x', 2).acquire({ tryOnce: true });
  await kv.put(permit.key, 'overwritten');
  const refusal = { code: 'KVD_CONDITION_FALSE' };
  await t.rejects(kv.semaphore('x', 1).acquire({ tryOnce: true }), refusal, 'its holder is in');
});
