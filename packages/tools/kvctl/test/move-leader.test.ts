/** Tests how kvctl handles a leadership transfer that the replicas did not complete. */
import { KvdError } from '@kvd/client';
import type { MembersReport } from '@kvd/store-protocol';
import { test } from 'tap';
import { moveLeader } from '../src/members/move-leader.js';

/**
 * Replica 1 is the initial leader. After each request, the next entry of `leaders` is. `failure` is the response to
 * every request.
 */
class ScriptedCluster {
  requests = 0;

  constructor(
    private readonly leaders: readonly number[],
    private readonly failure: KvdError | null = null,
  ) {}

  async list(): Promise<MembersReport> {
    const leader = [1, ...this.leaders][this.requests];
    if (leader === undefined) throw new KvdError('KVD_TIMEOUT', 'no quorum answered');
    return { leader, message: '' } as MembersReport;
  }

  async request(): Promise<MembersReport> {
    const before = await this.list();
    this.requests += 1;
    if (this.failure !== null) throw this.failure;
    return before;
  }
}

async function move(cluster: ScriptedCluster, replicaId: number, mayRepeat = true): Promise<unknown[]> {
  const { hasMoved, report } = await moveLeader(cluster, { type: 'move-leader', replicaId }, () => mayRepeat);
  return [hasMoved, report.leader, cluster.requests];
}

test('a leadership transfer that ends at the wrong replica is retried, for at most three attempts', async (t) => {
  t.same(await move(new ScriptedCluster([3, 1, 2]), 2), [true, 2, 3]);
  t.same(await move(new ScriptedCluster([3, 1, 3, 2]), 2), [false, 3, 3]);
  t.same(await move(new ScriptedCluster([3, 2]), 2, false), [false, 3, 1], 'and not after --wait');
  t.same(await move(new ScriptedCluster([1, 3]), 0), [true, 3, 2]);
});

test('after an unknown outcome, kvctl checks which replica leads and does not transfer leadership twice', async (t) => {
  const unknown = new KvdError('KVD_OUTCOME_UNKNOWN', 'not answered in time');
  t.same(await move(new ScriptedCluster([3, 1], unknown), 0), [true, 3, 1]);
  await t.rejects(move(new ScriptedCluster([]), 2), { code: 'KVD_OUTCOME_UNKNOWN' }, 'nobody can say');
  const refusal = new KvdError('KVD_MEMBERS_REFUSED', 'replica 2 is no voter');
  await t.rejects(move(new ScriptedCluster([1], refusal), 2), refusal);
});
