/**
 * Failover time: how long writes are unavailable when the leader fails. The limits assume an otherwise idle machine.
 */
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';
import { assertNothingLost, Writers } from '../support/writers.js';

const LEADER_KILLS = 10;
const FAILOVER_MS_MAX = 2_000;

test('writes resume within 2 s each time the leader is killed', async (t) => {
  const cluster = await startCluster({ replicas: 5 });
  t.teardown(() => cluster.close());
  const writers = new Writers(cluster, 8);
  const gaps: number[] = [];
  for (let kill = 0; kill < LEADER_KILLS; kill++) {
    const leader = await cluster.leader();
    await cluster.waitFor('writes before the kill', () => writers.firstAfter(0));
    await cluster.kill(leader);
    const killedMs = performance.now();
    // An acknowledgment sent before the kill may still arrive shortly after it.
    await cluster.leader();
    const nextMs = await cluster.waitFor('a write after the kill', () => writers.firstAfter(killedMs));
    gaps.push(longestGap(writers.acknowledgedAt, killedMs, nextMs));
    await cluster.restart(leader);
  }
  await assertNothingLost(t, cluster, writers);
  gaps.sort((a, b) => a - b);
  const [median, worst] = [gaps[LEADER_KILLS / 2] as number, gaps.at(-1) as number];
  t.comment(`without an acknowledged write: median ${median.toFixed(0)} ms, worst ${worst.toFixed(0)} ms`);
  t.ok(worst < FAILOVER_MS_MAX, 'writes went on within 2 s of every kill');
  t.same(writers.errors, [], 'no writer saw an error: the client retried by itself');
});

test('a follower serves every HTTP write while the leader is killed, paused or stopped', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const put = async (id: number, value: number): Promise<Response> =>
    fetch(`http://${cluster.address(id)}/v1/kv/k`, { method: 'PUT', body: String(value) });
  for (const end of ['kill', 'pause', 'stop'] as const) {
    const leader = await cluster.leader();
    const [follower = 0] = cluster.ids.filter((id) => id !== leader);
    let written = 0;
    let ended = false;
    const slowest = { ms: 0 };
    const writing = (async () => {
      while (!ended) {
        const beganMs = performance.now();
        const response = await put(follower, ++written);
        t.equal(response.status, 200, `${end}: ${await response.text()}`);
        slowest.ms = Math.max(slowest.ms, performance.now() - beganMs);
      }
    })();
    await cluster.waitFor('writes before', () => written > 20 || undefined);
    await cluster[end](leader);
    const before = written;
    await cluster.waitFor('writes after', () => written > before + 20 || undefined);
    ended = true;
    await writing;
    t.ok(slowest.ms < FAILOVER_MS_MAX, `${end}: the longest answer took ${slowest.ms.toFixed(0)} ms`);
    const read = await fetch(`http://${cluster.address(follower)}/v1/kv/k`);
    t.equal(await read.text(), String(written), 'the last write is read back');
    if (end === 'pause') cluster.resume(leader);
    else await cluster.restart(leader);
    await cluster.waitReady(cluster.ids);
  }
  t.equal((await fetch(`http://${cluster.address(1)}/v1/status`)).status, 200);
});

test('a leader that is stopped gracefully reports a definite outcome for every write', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const leader = await cluster.leader();
  const statuses = new Map<number, number>();
  const write = async (key: number): Promise<void> => {
    for (;;) {
      const url = `http://${cluster.address(leader)}/v1/kv/${key}`;
      // The connection fails once the leader no longer listens.
      const response = await fetch(url, { method: 'PUT', body: 'x' }).catch(() => null);
      if (response === null) return;
      statuses.set(response.status, (statuses.get(response.status) ?? 0) + 1);
      await response.arrayBuffer();
    }
  };
  const writers = Array.from({ length: 16 }, (_, key) => write(key));
  await cluster.waitFor('writes', () => (statuses.get(200) ?? 0) > 100 || undefined);
  t.same(await cluster.stop(leader), { code: 0, signal: null });
  await Promise.all(writers);
  t.comment(`answers by status: ${JSON.stringify([...statuses])}`);
  t.same(
    [...statuses.keys()].filter((status) => status !== 200 && status !== 503),
    [],
    'every answer says done (200) or not done (503)',
  );
});

/** The longest interval without an acknowledgment around the time of the kill. */
function longestGap(acknowledgedAt: readonly number[], killedMs: number, nextMs: number): number {
  const around = acknowledgedAt.filter((at) => at > killedMs - 1_000 && at <= nextMs + 500);
  let longest = nextMs - killedMs;
  for (let i = 1; i < around.length; i++) {
    const [from, to] = [around[i - 1] as number, around[i] as number];
    if (to > killedMs) longest = Math.max(longest, to - from);
  }
  return longest;
}
