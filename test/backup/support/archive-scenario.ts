/**
 * A test scenario in which the archiver is killed repeatedly while clients write and leaders change. Afterwards random
 * revisions are restored from the archive, and must match the cluster's contents at those revisions.
 */
import { type KvdClient, KvdError, op } from '@kvd/client';
import type { Test } from 'tap';
import { Archiver, contentOf, restored } from './archiver.js';
import { startCluster } from '../../support/cluster.js';
import { seededRandom } from '../../support/random.js';

/**
 * The maximum number of leases that can expire together: each has a TTL of one second, and each writer waits for a
 * response before its next request.
 */
const LEASES_MAX = 50;

export interface ArchiveScenario {
  readonly seed: number;
  /** How often the archiver is killed. The leader is killed after every other one of these kills. */
  readonly kills: number;
  readonly revisions: number;
  /** Writes between two kills. */
  readonly writes: number;
}

export async function runArchiveScenario(
  t: Test,
  { seed, kills, revisions, writes }: ArchiveScenario,
): Promise<void> {
  t.comment(`KVD_TEST_SEED=${seed}`);
  const random = seededRandom(seed);
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const archiver = new Archiver(t, cluster.endpoints);
  const { revision: first } = await kv.put('first', 'in the archive');
  archiver.start();
  await archiver.until(first);
  const load = new MixedLoad(kv, random);
  for (let i = 0; i < kills; i += 1) {
    const enough = load.done + Math.floor(writes * (0.5 + random()));
    await cluster.waitFor('writes', () => (load.done >= enough ? true : undefined));
    await archiver.end('SIGKILL');
    archiver.start();
    if (i % 2 === 0) {
      const leader = await cluster.leader();
      await cluster.kill(leader);
      await cluster.restart(leader);
    }
  }
  await load.stop();
  const last = await kv.revision();
  await archiver.until(last);
  t.match(await archiver.status(), { gaps: [], damages: [] }, 'nothing is missing');
  const wanted = Array.from({ length: revisions }, () => first + Math.floor(random() * (last - first + 1)));
  for (const revision of wanted) {
    const [had, reached, has] = await restored(
      t,
      cluster,
      archiver,
      ['--revision', String(revision)],
      async (copy, { archive }) => {
        const { revision: at } = archive as { readonly revision: number };
        return [await contentOf(kv, at), at, await contentOf(copy)] as const;
      },
    );
    // Leases that expire together create one revision each, in a single command.
    t.ok(reached >= revision && reached < revision + LEASES_MAX, `revision ${reached} for ${revision}`);
    t.same(has, had, `revision ${reached} of ${last}, ${had.length} keys`);
  }
  t.equal(await archiver.end('SIGTERM'), 0, 'it exits with 0 on SIGTERM');
}

/** A load of puts, deletions, transactions and leases, from a few concurrent writers. */
export class MixedLoad {
  done = 0;
  #stopping = false;
  readonly #lanes: readonly Promise<void>[];

  constructor(
    private readonly kv: KvdClient,
    private readonly random: () => number,
  ) {
    this.#lanes = Array.from({ length: 8 }, () => this.#run());
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#lanes);
  }

  async #run(): Promise<void> {
    while (!this.#stopping) {
      await this.#change().catch((error: unknown) => {
        // A lease may expire before its key is put.
        if (!(error instanceof KvdError) || !error.code.endsWith('NOT_FOUND')) throw error;
      });
      this.done += 1;
    }
  }

  async #change(): Promise<unknown> {
    const { kv, random } = this;
    const key = (): string => `key/${Math.floor(random() * 10)}/${Math.floor(random() * 50)}`;
    const kind = random();
    if (kind < 0.6) return kv.put(key(), 'x'.repeat(Math.floor(random() * 1_200)));
    if (kind < 0.75) return kv.delete(key());
    if (kind < 0.8) return kv.delete({ prefix: `key/${Math.floor(random() * 10)}/1` });
    if (kind < 0.95) return kv.txn().then(op.put(key(), 'both'), op.delete('both/too')).commit();
    const lease = await kv.lease.grant({ ttlMs: 1_000 });
    return kv.put(key(), 'for a second', { lease: lease.id });
  }
}
