/** Listing queues and their metrics as users reach them: through the client, HTTP and kvctl, at a follower. */
import { spawnSync } from 'node:child_process';
import { connect } from '@kvd/client';
import t from 'tap';
import { runCli } from '../../packages/tools/kvctl/src/cli/run-cli.js';
import { Context } from '../../packages/tools/kvctl/src/context.js';
import { Output } from '../../packages/tools/kvctl/src/io/output.js';
import { startDaemonCluster } from '../support/daemon-cluster.js';
import { until } from '../support/kvd-process.js';

const cluster = await startDaemonCluster(t, { replicas: 3 });
const leader = await cluster.leader();
const follower = cluster.ids.find((id) => id !== leader) ?? 0;
const address = cluster.address(follower);
const kv = await connect({ endpoints: address, timeoutMs: 60_000 });
t.teardown(() => kv.close());

/** Runs kvctl in this process, and returns its stdout. */
async function kvctl(...words: string[]): Promise<string> {
  let text = '';
  const sink = (write: (chunk: string) => unknown) => ({ write }) as unknown as NodeJS.WriteStream;
  const stdout = sink((chunk) => (text += chunk));
  await runCli(
    [...words, '--endpoints', address, '--timeout', '60000'],
    (args) => new Context(args, undefined, new Output(args.output, stdout, sink(Boolean))),
  );
  return text;
}

async function get(path: string, token = ''): Promise<string> {
  const headers = { 'Kvd-Timeout-Ms': '60000', ...(token !== '' && { Authorization: `Bearer ${token}` }) };
  return (await fetch(`http://${address}${path}`, { headers })).text();
}

/** The value of the series whose name and first labels are given. */
async function metric(series: string): Promise<number> {
  const line = (await get('/metrics')).split('\n').find((each) => each.startsWith(series));
  return Number(line?.split(' ').at(-1));
}

const ODD_NAME = 'say "a\\b"';
const NONE = { waiting: 0, delayed: 0, running: 0, suspended: 0, failed: 0 };
const MAIL = { name: 'mail', ...NONE, waiting: 1, delayed: 1 };
const ODD = { name: ODD_NAME, ...NONE };
const lines = (...queues: object[]): string => queues.map((queue) => `${JSON.stringify(queue)}\n`).join('');

await kv.queue('mail').add(1);
const addedByMs = Date.now();
await kv.queue('mail').add(2, { delayMs: 86_400_000 });
await kv.queue(ODD_NAME).pause();

t.test('every interface lists the same queues', async (t) => {
  t.strictSame(await kv.queues(), [MAIL, ODD]);
  t.strictSame(await kv.queue('mail').status(), { ...NONE, waiting: 1, delayed: 1 });
  t.strictSame(await kv.queue('absent').status(), NONE);
  t.equal(await get('/v1/queues'), lines(MAIL, ODD));
  t.equal(await get('/v1/queues?name=mail'), lines(MAIL));
  t.match(await get('/v1/queues?name=a/b'), 'KVD_BAD_REQUEST');
  t.equal(await kvctl('queue', 'list'), `mail\t1\t1\t0\t0\t0\n${ODD_NAME}\t0\t0\t0\t0\t0\n`);
  t.equal(await kvctl('queue', 'list', '-o', 'json'), lines(MAIL, ODD));
  await t.rejects(kvctl('queue', 'list', '--state', 'failed'), /requires the name of a queue/);
});

t.test('a replica that has restarted knows how long a job has waited', async (t) => {
  await cluster.stop(follower);
  await cluster.restart(follower);
  t.equal(await get('/v1/queues'), lines(MAIL, ODD));
  const waitedSeconds = (Date.now() - addedByMs) / 1e3;
  // The log's clock is agreed among the replicas, and need not equal this one to the millisecond.
  t.ok((await metric('kvd_queue_oldest_waiting_seconds{queue="mail"')) > waitedSeconds / 2);
});

t.test('the metrics count jobs and outcomes, and Prometheus can parse them', async (t) => {
  const queue = kv.queue<boolean>('work');
  await queue.add(true);
  await queue.add(false, { attempts: 3, backoffMs: 0 });
  const handle = ({ data }: { data: boolean }): void => {
    if (!data) throw new Error('no');
  };
  const worker = queue.work(handle, { onFailed: () => undefined });
  await until(async () => (await metric('kvd_queue_jobs{queue="work",state="failed"')) === 1, 'the failure');
  await worker.close();
  t.equal(await metric('kvd_queue_completed_total{queue="work"'), 1);
  t.equal(await metric('kvd_queue_failed_total{queue="work"'), 1);
  t.equal(await metric('kvd_queue_failed_attempts_total{queue="work"'), 3);
  t.equal(await metric('kvd_queue_oldest_waiting_seconds{queue="work"'), 0);
  t.equal(await metric(String.raw`kvd_queue_paused{queue="say \"a\\b\"",replica="${follower}"}`), 1);
  const page = await get('/metrics');
  const input = page.slice(page.indexOf('# HELP kvd_queue_jobs'));
  const check = spawnSync('promtool', ['check', 'metrics'], { input, encoding: 'utf8' });
  t.equal(check.status, 0, check.stderr, { skip: check.error !== undefined && 'promtool is not installed' });
});

t.test('a token sees only the queues that it may read', async (t) => {
  const secretOf = async (...words: string[]): Promise<string> =>
    (JSON.parse(await kvctl(...words, '-o', 'json')) as { token: string }).token;
  const mailer = await secretOf('token', 'create', 'mailer', '--read', 'kvd/queue/mail/');
  const prometheus = await secretOf('token', 'create', 'prometheus', '--read', 'kvd/metrics/');
  await kvctl('auth', 'enable');

  const client = await connect({ endpoints: address, timeoutMs: 60_000, token: mailer });
  t.teardown(() => client.close());
  t.strictSame(await client.queues(), [MAIL]);
  await t.rejects(client.queue('work').status(), { code: 'KVD_FORBIDDEN' });
  t.equal(await get('/v1/queues', prometheus), '');
  t.match(await get('/v1/queues'), 'KVD_UNAUTHENTICATED');

  const namesIn = (page: string) =>
    [...page.matchAll(/^kvd_queue_paused\{queue="(\w+)/gm)].map(([, name]) => name);
  t.same(namesIn(await get('/metrics', prometheus)), ['mail', 'say', 'work']);
  const restricted = await get('/metrics', mailer);
  t.same(namesIn(restricted), ['mail']);
  t.match(restricted, /^kvd_queues_omitted\{reason="permission".*\} 2$/m);
  t.notMatch(await get('/metrics'), 'queue');
});
