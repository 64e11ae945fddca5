/**
 * Writes malformed, deeply nested, huge and wrongly typed values under every reserved key, then runs every user-facing
 * reader against a follower. Each reader responds or reports the problem, invalid records do not hide valid ones, and
 * no replica exits or stalls. KVD_TEST_SEED=… reproduces the values.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { KvdError, op } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { CLUSTER_VERSION, VALUE_BYTES_MAX } from '@kvd/store-protocol';
import * as fc from 'fast-check';
import t from 'tap';
import { switchEndpoint } from '../../packages/tools/console/src/api/call.js';
import { readCoordination } from '../../packages/tools/console/src/coordination/coordination.js';
import { toEditable } from '../../packages/tools/console/src/data/editable-text.js';
import { listJobs } from '../../packages/tools/console/src/jobs/jobs.js';
import { listQueues, readQueue } from '../../packages/tools/console/src/jobs/queues.js';
import { reservedEntry } from '../../packages/store/state/test/totality/odd-values.js';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { testSeed } from '../support/random.js';

t.setTimeout(200_000);
const seed = testSeed();
t.comment(`KVD_TEST_SEED=${seed}`);

const etcdPorts = await freePorts(3);
const cluster = await startCluster({
  replicas: 3,
  flagsOf: (id) => ['--etcd', `127.0.0.1:${etcdPorts[id - 1]}`],
});
t.teardown(() => cluster.close());
const followerId = ((await cluster.leader()) % 3) + 1;
const follower = cluster.address(followerId);
const kv = await cluster.connect(follower);
t.teardown(() => kv.close());
const until = (what: string, holds: () => unknown) =>
  cluster.waitFor(what, async () => ((await holds()) ? true : undefined));
await until('the cluster version', async () =>
  (await cluster.statuses()).every(({ level }) => level === CLUSTER_VERSION),
);

const DEEP = '['.repeat(20_000) + ']'.repeat(20_000);
const folder = t.testdir();
const kvctl = (...args: readonly string[]) =>
  runProgram(kvctlBin, ['-e', follower, '--timeout', '30000', ...args]);

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = [];
  for await (const item of items) found.push(item);
  return found;
}

/** The JSON lines of the response to a request that must succeed. */
async function lines(url: string, init?: RequestInit): Promise<Record<string, unknown>[]> {
  const response = await fetch(`http://${follower}${url}`, init);
  const stdout = await response.text();
  const found = response.ok ? jsonLines({ stdout }) : [];
  if (!response.ok || found.some((line) => 'code' in line)) throw new Error(`${url}: ${stdout.slice(-300)}`);
  return found;
}

/** Schedules that run every millisecond would only make the test slow. */
function calmed({ key, value }: { readonly key: Buffer; readonly value: Buffer }) {
  const text = value.toString('latin1').replaceAll(/"everyMs":1(000)?\b/g, '"everyMs":9e6');
  return { key, value: Buffer.from(text, 'latin1').subarray(0, VALUE_BYTES_MAX) };
}

// The valid records of a failed job are written first. The other valid records are written last, so that no malformed
// entry overwrites them.
const queue = kv.queue('q');
await queue.add('fails', { id: 'good-failed', attempts: 1 });
const failing = queue.work(() => Promise.reject(new Error('as planned')), { onFailed: () => undefined });
await until('the failure', async () => (await queue.get('good-failed'))?.state === 'failed');
await failing.close();
const before = (await kv.put('before', '')).revision;

const lease = await kv.lease.grant({ ttlMs: 600_000 });
const odd = [
  ...(await fc.sample(fc.noBias(reservedEntry), { seed, numRuns: 150 })).map(calmed),
  { key: `kvd/queue/${'n'.repeat(4_084)}/x`, value: '' },
  { key: 'kvd/queue/q/schedule/deep', value: `{"everyMs":9e6,"x":${DEEP}}` },
  {
    key: 'kvd/queue/q/schedule/typed',
    value: '{"cron":{"toString":1},"everyMs":{"toString":1},"nextMs":1e300}',
  },
  { key: 'kvd/queue/q/schedule/far', value: '{"everyMs":9e6,"nextMs":9007199254740991}' },
  { key: 'kvd/queue/q/scheduled/far', value: DEEP },
  { key: 'kvd/queue/q/job/typed', value: `{"data":${DEEP},"attempts":{"toString":1},"addedMs":"x"}` },
  { key: 'kvd/queue/q/failed/typed', value: '{"error":{"toString":1},"failedMs":9007199254740991}' },
  { key: 'kvd/queue/q/failed/without-job', value: '\xff' },
  { key: 'kvd/journal/q/9007199254740991', value: 'far ahead' },
];
for (const [i, { key, value }] of odd.entries())
  await kv.put(key, value, i % 2 === 0 ? { lease: lease.id } : {});

await queue.add('waits', { id: 'good-delayed', delayMs: 3_600_000 });
await queue.schedule('good-schedule', { everyMs: 3_600_000 }, 'data');
await kv.txn().then(op.append('q', 'good entry')).commit();
const member = await kv.group('q').join({ value: 'good member' });
const idsOf = (records: readonly { readonly id?: unknown }[]) => records.map(({ id }) => id);

t.test('the client lists the valid records among the malformed ones', async (t) => {
  const jobs = idsOf(await all(queue.jobs()));
  t.ok(jobs.includes('good-delayed') && jobs.includes('good-failed'), 'jobs()');
  t.ok(idsOf(await all(queue.failed())).includes('good-failed'), 'failed()');
  t.ok(idsOf(await queue.schedules()).includes('good-schedule'), 'schedules()');
  for (const id of ['a', 'b', 'typed', 'without-job']) await t.resolves(queue.get(id), `get('${id}')`);
  await t.resolves(Promise.all([queue.status(), queue.settings()]));
  t.ok(idsOf(await kv.group('q').members()).includes(member.id), 'members()');
  await t.resolves(kv.election('q').leader());
  const history = await all(kv.history({ prefix: 'kvd/', fromRevision: before }));
  t.ok(history.length > odd.length / 2, 'history()');
  for await (const { key } of kv.watch({ prefix: 'kvd/', fromRevision: before }))
    if (Buffer.from(key).toString().endsWith(member.id)) break;
});

t.test(
  'a key with a huge sequence number does not make a following journal reader skip past the end',
  async (t) => {
    const journal = kv.journal('q');
    let last = '';
    for await (const entry of journal.read({ follow: true, signal: AbortSignal.timeout(30_000) })) {
      if (entry.text() === 'good entry') await journal.append('later entry');
      last = entry.text();
      if (last === 'later entry') break;
    }
    t.equal(last, 'later entry');
  },
);

t.test(
  'joining a replicated object whose keys were edited manually fails with an error that says so',
  async (t) => {
    const head = '{"id":"s","through":0,"parts":1,"bytes":1,"hash":""}';
    const edits = [['null'], ['{'], [DEEP], ['{"through":"x"}'], [head], [head, '{'], [head, '1']];
    for (const [i, [value = '', snapshot]] of edits.entries()) {
      await kv.put(`kvd/object/edited-${i}/log/head`, value);
      if (snapshot !== undefined) await kv.put(`kvd/object/edited-${i}/snapshot/s/000000`, snapshot);
      const joined = kv.replicate(`edited-${i}`, { version: 1, initial: () => ({}), apply: () => undefined });
      const error: unknown = await joined.catch((thrown: unknown) => thrown);
      t.ok(
        error instanceof KvdError && /edited by hand/.test(error.message),
        `${value.slice(0, 20)}: ${String(error)}`,
      );
    }
  },
);

t.test('the HTTP API lists the valid records among the malformed ones', async (t) => {
  const jobs = idsOf(await lines('/v1/queues/q'));
  t.ok(jobs.includes('good-delayed') && jobs.includes('good-failed'), 'jobs');
  t.ok(idsOf((await lines('/v1/schedules/q')).flat()).includes('good-schedule'), 'schedules');
  t.ok(
    (await lines('/v1/journals/q?details')).some(({ value }) => value === 'good entry'),
    'journal',
  );
  for (const url of [
    '/v1/queues/q/typed',
    '/v1/kv?prefix=kvd/',
    '/v1/folders?prefix=kvd/queue/',
    '/v1/search?text=%5B%5B&ignore_case',
    '/v1/history?prefix=kvd/',
    '/v1/journals',
    `/v1/leases/${lease.id}`,
    '/v1/status',
  ])
    await t.resolves(lines(url), url);
});

t.test('the etcd API reads a range that holds malformed values', async (t) => {
  const base64 = (text: string): string => Buffer.from(text).toString('base64');
  const body = JSON.stringify({ key: base64('kvd/'), range_end: base64('kvd0'), sort_target: 'VALUE' });
  const response = await fetch(`http://127.0.0.1:${etcdPorts[followerId - 1]}/v3/kv/range`, {
    method: 'POST',
    body,
  });
  const { kvs = [] } = (await response.json()) as { readonly kvs?: readonly { readonly value?: string }[] };
  t.ok(kvs.some(({ value }) => value === base64('good member')));
});

t.test(
  'the console reads queues and groups among malformed values, and bounds the size of formatted values',
  async (t) => {
    switchEndpoint(`http://${follower}`);
    const signal = AbortSignal.timeout(60_000);
    const { groups } = await readCoordination({ namePrefix: '', keysMax: 5_000 }, signal);
    t.ok((await listQueues(100, signal)).some(({ name }) => name === 'q'));
    t.ok((await readQueue('q', signal)).schedules.some(({ id }) => id === 'good-schedule'));
    t.ok((await listJobs('q', 'failed', 1_000, signal)).some(({ id }) => id === 'good-failed'));
    t.ok(groups.items.some(({ members }) => members.includes('good member')));
    for (const text of [DEEP, ...odd.map(({ value }) => value.toString())])
      if (toEditable(text).text.length > 200 * text.length)
        t.fail(`${text.slice(0, 20)} is laid out too long`);
  },
);

t.test('kvctl lists the valid records among the malformed ones', async (t) => {
  const commands = [
    ['good-delayed', 'queue', 'list', 'q'],
    ['good-failed', 'queue', 'failed', 'q'],
    ['good-schedule', 'queue', 'schedules', 'q'],
    ['typed', 'queue', 'show', 'q', 'typed'],
    ['waiting', 'queue', 'status', 'q'],
    ['good entry', 'journal', 'read', 'q'],
    ['good member', 'scan', 'kvd/'],
    ['good member', 'log', '--prefix', 'kvd/'],
    ['good-delayed', 'restore-keys', 'kvd/', '--revision', String(before), '--dry-run'],
  ];
  for (const [wanted = '', ...args] of commands) {
    const { code, stdout, stderr } = await kvctl(...args);
    t.same({ code, found: stdout.includes(wanted) }, { code: 0, found: true }, `${args.join(' ')} ${stderr}`);
  }
});

t.test('a backup and a dump hold the malformed values, and can be read back', async (t) => {
  const [backup, dump] = [path.join(folder, 'backup'), path.join(folder, 'dump.jsonl')];
  const dumped = await kvctl('dump', 'kvd/');
  writeFileSync(dump, dumped.stdout);
  t.match(dumped, { code: 0, stdout: /far ahead/ });
  for (const args of [
    ['load', dump],
    ['snapshot', 'save', backup],
    ['snapshot', 'restore', backup, '--peers', '1=127.0.0.1:1', '--data', path.join(folder, 'restored')],
  ]) {
    const { code, stderr } = await kvctl(...args);
    t.equal(code, 0, `${args[0]} ${args[1]} ${stderr}`);
  }
});

t.test(
  'failed jobs can be retried and valid jobs taken, despite malformed records in the queue',
  async (t) => {
    await queue.retryAll();
    t.not((await queue.get('good-failed'))?.state, 'failed');
    await kv.put('kvd/queue/taken/job/bad', '{"data":1,"attempts":{"toString":1,"valueOf":1}}');
    await kv.put('kvd/queue/taken/ready/0000000000000001', 'bad');
    await kv.queue('taken').add(2, { id: 'good' });
    t.match(await lines('/v1/queues/taken/take?wait_ms=10000', { method: 'POST' }), [{ id: 'good' }]);
  },
);

t.test('a token that expires after the largest representable date is listed', async (t) => {
  const create = { name: 'far', id: 'ab'.repeat(16), ends: Number.MAX_SAFE_INTEGER };
  await lines('/v1/auth', { method: 'POST', body: JSON.stringify({ create }) });
  t.match(await lines('/v1/auth?tokens=true'), [{ tokens: [{ name: 'far', ends: /^\+275760/ }] }]);
});

t.test('another queue still works, and all replicas have the same state after a restart', async (t) => {
  const other = kv.queue('other');
  const worker = other.work(() => 'done');
  await other.add(1, { id: 'j', delayMs: 50, keepMs: 60_000 });
  t.equal(await other.result('j'), 'done');
  await worker.close();
  await member.leave();
  await lease.revoke();
  await cluster.stop(followerId);
  await cluster.restart(followerId);
  await cluster.waitReady();
  await t.resolves(cluster.waitSameState());
  t.same(cluster.running, cluster.ids);
});
