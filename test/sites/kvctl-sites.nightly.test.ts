/** Tests what kvctl, the HTTP API and the metrics offer in a cluster with sites, including the bounds on stale reads. */
import t from 'tap';
import { jsonLines, kvctlBin, runProgram, type RunResult, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

const SITES = ['berlin', 'berlin', 'paris'];
const cluster = await startCluster({
  replicas: SITES.length,
  flagsOf: (id) => ['--site', SITES[id - 1] ?? '', '--leader-hold-down-ms', '100'],
});
t.teardown(() => cluster.close());

function kvctl(...args: readonly string[]): Promise<RunResult> {
  return runProgram(kvctlBin, args, { env: { KVCTL_ENDPOINTS: cluster.endpoints.join() } });
}

function get(id: number, path: string, timeoutMs = 30_000): Promise<Response> {
  return fetch(`http://${cluster.address(id)}${path}`, { headers: { 'Kvd-Timeout-Ms': String(timeoutMs) } });
}

async function metricsOf(id: number): Promise<string> {
  return (await get(id, '/metrics')).text();
}

function untilLeaderIsAtParis(): Promise<void> {
  return until(async () => (await cluster.members())?.leader === 3, 'the leader to be at paris');
}

await until(
  async () =>
    (await cluster.statuses()).every(
      ({ members }) => members.filter(({ roundTripMs }) => typeof roundTripMs === 'number').length === 2,
    ),
  'all round trips to be measured',
);

t.test('a leader preference is checked, stored and followed', async (t) => {
  t.match(await metricsOf(1), /^kvd_leader_at_preferred_site\S+ Nan$/im);
  const typo = await kvctl('member', 'prefer-leader', 'pariss');
  t.match(typo, { code: 4, stderr: /no member is at site pariss; the sites are berlin, paris/ });
  const set = await kvctl('member', 'prefer-leader', 'paris,berlin');
  t.match(set, { code: 0, stdout: /^the leader preference is paris,berlin\n/ });
  t.match(set.stdout, 'warning: the cluster does not survive the loss of site berlin');
  await untilLeaderIsAtParis();
  t.equal((await kvctl('member', 'prefer-leader')).stdout, 'paris,berlin\n');
  const metrics = await metricsOf(3);
  t.match(metrics, /^kvd_leader_at_preferred_site\S+ 1$/m);
  t.match(metrics, /^kvd_peer_round_trip_seconds\{peer="1"\S+ \d/m);
  t.match(metrics, /^kvd_site_survives_loss\{site="berlin"\S+ 0$/m);
});

t.test('a pinned leader is shown until the preference is set again', async (t) => {
  t.match((await kvctl('member', 'move-leader', '1')).stdout, 'replica 1 is pinned');
  await until(async () => (await cluster.members())?.leaderPinned === true, 'replica 1 to be pinned');
  const [plan, status] = await Promise.all([kvctl('member', 'plan'), kvctl('status')]);
  t.match(plan.stdout, /berlin +│ 1, 2 +│ 2 +│ NO +│ [\d.]+ ms/);
  t.match(plan.stdout, /replica 1 is pinned.*best leader site now: (berlin|paris)/s);
  t.match(status, { code: 0, stdout: /leader preference: paris,berlin.*because move-leader pinned it/s });
  await kvctl('member', 'prefer-leader', 'paris,berlin');
  await untilLeaderIsAtParis();
});

t.test('invalid bounds are rejected', async (t) => {
  for (const query of [
    'max_staleness_ms=-1',
    'max_staleness_ms=1s',
    'min_revision=',
    'max_staleness_ms=5&consistency=linearizable',
    'min_revision=5&consistency=linearizable',
  ])
    t.equal((await get(1, `/v1/kv/k?${query}`)).status, 400, query);
});

t.test('without a quorum, a replica serves only the reads whose bounds it can meet', async (t) => {
  const put = await fetch(`http://${cluster.address(3)}/v1/kv/k`, { method: 'PUT', body: 'v' });
  const { revision } = (await put.json()) as { revision: number };
  t.equal(await (await get(1, `/v1/kv/k?min_revision=${revision}`)).text(), 'v', 'it reads its own write');
  await Promise.all([cluster.kill(2), cluster.kill(3)]);

  const paths = [
    'kv/k?',
    'kv?',
    'folders?',
    'search?text=v&',
    'history?',
    'leases?',
    'journals?',
    'journals/j?',
    'queues/q?',
    'schedules/q?',
    'auth?',
  ];
  const statusesWith = (query: string, timeoutMs?: number): Promise<number[]> =>
    Promise.all(paths.map(async (path) => (await get(1, `/v1/${path}${query}`, timeoutMs)).status));
  t.same(
    await statusesWith(`max_staleness_ms=3600000&min_revision=${revision}`),
    paths.map(() => 200),
  );
  for (const query of ['max_staleness_ms=1', `min_revision=${revision + 1}`]) {
    const statuses = await statusesWith(query, 200);
    t.same(
      paths.filter((_, i) => ![503, 504].includes(statuses[i] ?? 0)),
      [],
      query,
    );
  }
  t.match((await get(1, '/v1/snapshot?max_staleness_ms=1', 200)).status, /50[34]/);

  const [loose, tight, search, conflict] = await Promise.all([
    kvctl('get', 'k', '--max-staleness', '3600000'),
    kvctl('get', 'k', '--max-staleness', '1', '--timeout', '1000'),
    kvctl('search', 'v', '--max-staleness', '1', '--timeout', '1000'),
    kvctl('get', 'k', '--max-staleness', '1', '--consistency', 'linearizable'),
  ]);
  t.match(loose, { code: 0, stdout: /^v/ });
  t.same([tight.code, search.code, conflict.code], [3, 3, 2]);
});

t.test('status names a site that is down, and knows the sites of its replicas', async (t) => {
  const [text, json] = await Promise.all([kvctl('status'), kvctl('status', '-o', 'json')]);
  t.match(text.stdout, 'Site paris is down or cut off: replica 3 is not responding');
  t.same(
    jsonLines(json).map(({ site }) => site),
    SITES,
  );
});
