/** Groups and workflows in kvctl. The replicas and kvctl run in this process, and only the jobs' programs do not. */
/* oxlint-disable unicorn/no-thenable -- the `then` of a transaction in JSON is a list, which nobody awaits */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { op } from '@kvd/client';
import { TXN_OPERATIONS_MAX } from '@kvd/store-protocol';
import t from 'tap';
import { runCli } from '../../../packages/tools/kvctl/src/cli/run-cli.js';
import { Context } from '../../../packages/tools/kvctl/src/context.js';
import { exitCodeOf } from '../../../packages/tools/kvctl/src/errors.js';
import { Output } from '../../../packages/tools/kvctl/src/io/output.js';
import { parseJobRequests } from '../../../packages/tools/kvctl/src/program/job-requests.js';
import { startDaemonCluster } from '../../support/daemon-cluster.js';
import { until } from '../../support/kvd-process.js';

t.setTimeout(200_000);

const cluster = await startDaemonCluster(t, { replicas: 2 });
const follower = cluster.address((await cluster.leader()) === 1 ? 2 : 1);
const kv = await cluster.connect();
t.teardown(() => kv.close());

/** Returns the exit code and the output, as in `0 done`. `command` is split at spaces, and `words` follow it. */
async function kvctlAt(address: string, command: string, ...words: readonly string[]): Promise<string> {
  let text = '';
  const stream = { write: (chunk: string | Uint8Array) => (text += Buffer.from(chunk).toString()) };
  const sink = stream as unknown as NodeJS.WriteStream;
  const argv = ['--endpoints', address, '--timeout', '60000', ...command.split(' '), ...words];
  try {
    const exitCode = await runCli(
      argv,
      (args) => new Context(args, undefined, new Output(args.output, sink, sink)),
    );
    return `${exitCode} ${text.trimEnd()}`;
  } catch (error) {
    return `${exitCodeOf(error)} ${(error as { code?: string }).code} ${String(error)}`;
  }
}
const kvctl = (command: string, ...words: readonly string[]) => kvctlAt(follower, command, ...words);

t.test('a program sees its group, and can fail permanently', async (t) => {
  const seen = path.join(t.testdir(), 'seen');
  await kvctl('queue add events 65 --id a --group g --attempts 5');
  await kvctl('queue add events 1 --id b --group g --attempts 2 --backoff 86400 --max-backoff 0');
  const program = `read code; echo "$KVD_JOB_ID $KVD_JOB_GROUP" >> '${seen}'; exit $code`;
  await kvctl('queue work events --limit 3 --concurrency 2 --permanent-exit-code 65 -- sh -c', program);
  t.equal(readFileSync(seen, 'utf8'), 'a g\nb g\nb g\n');
  t.match(await kvctl('queue list events'), /^0 a\tfailed\t1\/5.*\nb\tfailed\t2\/2/);

  await kvctl('queue schedule events daily 86400s null --group g --max-backoff 2');
  const schedule = await kv.get('kvd/queue/events/schedule/daily');
  t.match(JSON.parse(schedule?.text() ?? ''), { group: 'g', maxBackoffMs: 2_000 });
});

t.test('setting one concurrency limit keeps the other', async (t) => {
  t.equal(await kvctl('queue concurrency limited'), '0 total\tnone\nper-group\t1');
  await kvctl('queue concurrency limited --per-group 3');
  await kvctl('queue concurrency limited --total 50');
  t.equal(await kvctl('queue concurrency limited -o json'), '0 {"total":50,"perGroup":3}');
  t.match(await kvctl('queue status limited'), 'concurrency\t50, 3 per group');
  t.equal(await kvctl('queue concurrency limited --total none'), '0 total\tnone\nper-group\t3');
  t.match(await kvctl('queue concurrency limited --total 0'), /^2 /);
});

t.test('a program sleeps, waits for a signal and calls children, and runs once per round', async (t) => {
  const log = path.join(t.testdir(), 'log');
  const program = `echo "round $KVD_JOB_ROUND" >> '${log}'
    case $KVD_JOB_ROUND in
      1) echo '{"sleep":"nap","ms":86400000}'; echo '{"waitFor":"go"}' ;;
      2) echo '{"call":"a","queue":"kids","data":0,"id":"a"}'; echo '{"call":"b","queue":"kids","data":1,"attempts":1}' ;;
      3) printf '{"result":%s}' "$(cat "$KVD_JOB_WAITS")" ;;
    esac > "$KVD_JOB_REQUESTS"`;
  const resume = () => kvctl('queue work parents --workflow --limit 1 -- sh -c', program);
  await kvctl('queue add parents null --id p --attempts 1 --keep 600');
  await resume();
  t.match(
    await kvctl('queue list parents --state suspended'),
    /^0 p\tsuspended\t(?=.*sleep nap until \d{4}-).*signal go/,
  );
  t.equal(await kvctl('queue run-now parents p'), '0 done');
  await resume();
  t.match(await kvctl('queue run-now parents p'), /^1 .*no delayed or sleeping job 'p'/);
  t.match(await kvctl('queue signal parents other go'), /^1 .*no unfinished job 'other'/);
  t.equal(await kvctl('queue signal parents p go 12345678901234567890'), '0 done');
  await resume();
  t.match(await kvctl('queue list parents'), 'child kids/a');
  const child = `read code; echo '{"result":"ok"}' > "$KVD_JOB_REQUESTS"; exit $code`;
  await kvctl('queue work kids --workflow --limit 2 -- sh -c', child);
  await resume();
  t.match(await kv.queue('parents').result('p'), {
    nap: { outcome: 'timeout' },
    a: { outcome: 'done', value: 'ok' },
    b: { outcome: 'failed', value: /exited with 1/ },
  });
  t.match(await kvctl('queue show parents p -o json'), '"value":12345678901234567890');
  t.equal(readFileSync(log, 'utf8'), 'round 1\nround 2\nround 3\n');
});

t.test('--limit counts a resumption in the same worker', async (t) => {
  await kvctl('queue add counted null --id a');
  const program = `echo '{"sleep":"nap","ms":200}' > "$KVD_JOB_REQUESTS"`;
  t.equal(await kvctl('queue work counted --workflow --limit 2 -- sh -c', program), '0 ');
  t.match(
    await kvctl('queue history counted a'),
    /^0 1\tkvctl round 1\tstep\tdone\t.*\n2\tnap\tsleep\ttimeout\n3\tkvctl round 2/,
  );
});

t.test("a program's workflow is repaired from a child, and reports unread signals", async (t) => {
  const program = `case $KVD_JOB_ROUND in
      1) echo '{"call":"c","queue":"repaired","data":0,"attempts":1}' > "$KVD_JOB_REQUESTS" ;;
      2) grep -q '"outcome":"done"' "$KVD_JOB_WAITS" ;;
    esac`;
  const resume = () => kvctl('queue work repair --workflow --limit 1 -- sh -c', program);
  await kvctl('queue add repair null --id a --attempts 1');
  await resume();
  await kvctl('queue work repaired --limit 1 -- false');
  await resume();
  t.match(
    await kvctl('queue history repair a'),
    /\n2\tc\tchild\tfailed\t.*false exited with 1\n3\tkvctl round 2\tstep\tfailed\t.*exited with 1$/,
  );
  t.match(await kvctl('queue retry repair --all --from c'), /^2 /);
  t.equal(await kvctl('queue retry repair a --from c --standing c --standing', 'kvctl round 2'), '0 done');
  await resume();
  await kvctl('queue work repaired --limit 1 -- true');
  await kvctl('queue signal repair a late');
  await resume();
  t.match(await kvctl('queue show repair a'), /state\tdone\n[^]*unreadSignals\t1/);
});

t.test("a program's workflow fails when it is asked to cancel", async (t) => {
  const resume = () =>
    kvctl('queue work asked --workflow --limit 1 -- sh -c', `echo '{"waitFor":"go"}' > "$KVD_JOB_REQUESTS"`);
  await kvctl('queue add asked null --id a');
  await resume();
  t.equal(await kvctl('queue request-cancel asked a'), '0 done');
  await resume();
  t.match(await kvctl('queue list asked'), /^0 a\tfailed\t1\/3.*asked to cancel/);
});

t.test('an invalid request fails the attempt, and names its line', async (t) => {
  await kvctl('queue add invalid null --id a --attempts 1');
  const output = await kvctl(
    'queue work invalid --workflow --limit 1 -- sh -c',
    'echo nap > "$KVD_JOB_REQUESTS"',
  );
  t.match(output, 'job a, attempt 1: line 1 of KVD_JOB_REQUESTS');
  t.match(await kv.queue('invalid').get('a'), { state: 'failed' });
  for (const [text, message] of [
    ['{}', /must have sleep, waitFor, call or result/],
    ['\n{"sleep":"nap"}', /line 2 .*ms/],
    ['{"sleep":"nap","ms":1e15}', /REQUESTS: ms: \d+ is not .* up to/],
    ['{"waitFor":7}', /name/],
    ['{"waitFor":"go","timeout":1}', /timeout/],
    ['{"call":"a","queue":"q","tries":1}', /tries/],
    ['{"result":1}\n{"waitFor":"go"}', /the only request/],
  ] as const)
    t.throws(() => parseJobRequests(text), message, text);
});

t.test('a transaction prints the results of the operations on jobs', async (t) => {
  const job = { queue: 'txn', id: 'a' };
  const then = [
    { enqueue: { ...job, data: null } },
    { signal: { ...job, name: 'go' } },
    { cancel: { ...job, id: 'absent' } },
    { wait: { ...job, claim: 0, name: 'w', timeoutMs: 1 } },
    { call: { ...job, claim: 0, name: 'c', child: { queue: 'txn', data: 1 } } },
  ];
  const file = path.join(t.testdir({ 'txn.json': JSON.stringify({ then }) }), 'txn.json');
  const results = '\n  signal\n  cancel: false\n  wait: false\n  wait: false';
  t.match(await kvctl('txn', file), results);
  t.match(await kvctl('txn --hex', file), results);
  t.match(await kvctl('txn -o json', file), '{"signal":true},{"cancel":false},{"wait":false},{"wait":false}');
});

t.test('grouped jobs that are copied while a worker is connected all run, in order', async (t) => {
  const prefix = 'kvd/queue/refilled/';
  const queue = kv.queue<number>('refilled', { group: 'g' });
  // The ids sort in the reverse order of the jobs. With the fillers, a restore has one part before the jobs' data.
  for (const [i, id] of ['c', 'b', 'a'].entries()) await queue.add(i, { id });
  const dump = (await kvctl(`dump ${prefix}`)).slice('0 '.length);
  const file = path.join(t.testdir({ 'dump.jsonl': dump }), 'dump.jsonl');
  const fillers = Array.from({ length: TXN_OPERATIONS_MAX }, (_, i) => op.put(`${prefix}h/${i}`, ''));
  const { revision } = await kv
    .txn()
    .then(...fillers)
    .commit();
  await kv.txn().then(op.deletePrefix(prefix)).commit();

  const seen: number[] = [];
  const worker = queue.work(async (job) => {
    await job.finish();
    seen.push(job.data);
  });
  t.teardown(() => worker.close());
  await until(async () => (await kv.count({ prefix: `${prefix}worker/` })) === 1, 'the worker');
  t.match(await kvctl('load', file), /^0 /);
  await until(() => seen.length === 3, 'the loaded jobs');
  await kv.restore({ prefix, revision, inParts: true });
  await until(() => seen.length === 6, 'the restored jobs');
  t.strictSame(seen, [0, 1, 2, 0, 1, 2]);
});
