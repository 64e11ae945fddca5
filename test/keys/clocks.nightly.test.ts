/** Clock skew: replicas whose wall clocks are wrong, permanently or temporarily. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { test } from 'tap';
import { Archiver } from '../backup/support/archiver.js';
import { jsonLines, kvctlBin, kvdBin, runProgram, type RunResult, startCluster } from '../support/cluster.js';
import { http, until } from '../support/kvd-process.js';

const HOUR_MS = 3_600_000;

test('a clock that is an hour ahead is detected, and the cluster keeps working', async (t) => {
  const ahead = path.join(t.testdir(), 'ahead.mjs');
  const shift = `const now = Date.now; Date.now = () => now() + ${HOUR_MS};`;
  writeFileSync(ahead, `${shift}\nawait import(${JSON.stringify(pathToFileURL(kvdBin).href)});\n`);
  const cluster = await startCluster({ replicas: 3, programOf: (id) => (id === 3 ? ahead : kvdBin) });
  t.teardown(() => cluster.close());
  const status = ['--endpoints', cluster.endpoints.join(), 'status'];
  const told = async (): Promise<string> => (await runProgram(kvctlBin, status)).stdout;
  await until(
    async () => (await told()).includes('The clock of replica 3 is 60 minutes ahead'),
    'the warning',
  );
  const offsets = jsonLines(await runProgram(kvctlBin, [...status, '-o', 'json'])).map(
    (line) => line.clockOffsetMs,
  );
  t.match(offsets, [undefined, undefined, Number]);
  t.ok(Math.abs(Number(offsets[2]) - HOUR_MS) < 1_000, `${String(offsets[2])} ms`);
  const metrics = await http(Number(cluster.address(3).split(':')[1]), 'GET', '/metrics');
  t.match(metrics.text, /^kvd_clock_offset_seconds\{replica="3"\} (3599|3600)/m);
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  t.equal((await kv.put('a', '1')).revision, 1);
});

test('a prefix is read and restored as of a time, even after the clock has jumped', async (t) => {
  const directory = t.testdir({ aheadMs: '0' });
  const aheadMs = path.join(directory, 'aheadMs');
  const jumping = path.join(directory, 'jumping.mjs');
  const shift = `import { readFileSync } from 'node:fs';
const now = Date.now;
Date.now = () => now() + Number(readFileSync(${JSON.stringify(aheadMs)}, 'utf8'));`;
  writeFileSync(jumping, `${shift}\nawait import(${JSON.stringify(pathToFileURL(kvdBin).href)});\n`);
  const cluster = await startCluster({ replicas: 1, programOf: () => jumping });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const archiver = new Archiver(t, cluster.endpoints, [], directory);
  archiver.start();
  /** The timestamp of a change is that of the preceding tick. */
  const later = async (): Promise<number> => {
    const sinceMs = Date.now();
    return cluster.waitFor('some ticks', () => (Date.now() > sinceMs + 500 ? Date.now() : undefined));
  };
  await archiver.until((await kv.put('shop/a', 'old')).revision);
  for (const jumpMs of [HOUR_MS, -HOUR_MS]) {
    writeFileSync(aheadMs, String(jumpMs));
    await later();
    await kv.put('other', String(jumpMs));
    writeFileSync(aheadMs, '0');
    await later();
    const { revision } = await kv.put('shop/a', `after ${jumpMs}`);
    const atMs = await later();
    await later();
    await archiver.until((await kv.delete('shop/a')).revision);
    const at = new Date(atMs).toISOString();
    const kvctl = (...words: readonly string[]): Promise<RunResult> =>
      runProgram(kvctlBin, ['-e', cluster.address(1), ...words, '--at', at]);
    const found = new RegExp(`as of revision ${revision}, created 20.*Z, the latest as of ${at}`);
    const value = `after ${jumpMs}`;
    t.match(await kvctl('get', 'shop/a'), { code: 0, stdout: value, stderr: found });
    t.match(await kvctl('scan', 'shop/'), { code: 0, stdout: `shop/a\t${value}\n`, stderr: found });
    const history = await kvctl('restore-keys', 'shop/', '--dry-run');
    t.match(history, { code: 0, stdout: /1 to restore/, stderr: found });
    const [, port] = cluster.address(1).split(':');
    const read = await http(Number(port), 'GET', `/v1/kv/shop/a?at=${at}`);
    t.equal(read.text, value);
    t.match(read.headers.get('kvd-time'), /^20.*Z$/);
    const body = JSON.stringify({ prefix: 'shop/', at, plan: true });
    t.match((await http(Number(port), 'POST', '/v1/restore', { body })).text, /"put":1,/);
    const since = await runProgram(kvctlBin, ['-e', cluster.address(1), 'log', 'shop/a', '--since', at]);
    t.match(since.stdout, /^\d+\t.*\n\s+delete shop\/a\n$/, 'only the deletion came later');
    const lines = await http(Number(port), 'GET', `/v1/history?key=shop/a&to_time=${at}&limit=1&reverse`);
    t.equal((JSON.parse(lines.text) as { revision: number }).revision, revision);

    const archived = await kvctl('restore-keys', 'shop/', '--archive', archiver.directory);
    t.match(archived, { code: 0, stderr: found });
    t.equal((await kv.get('shop/a'))?.text(), value);
  }
  const { code, stderr } = await runProgram(kvctlBin, [
    '-e',
    cluster.address(1),
    'get',
    'a',
    '--at',
    '2001-01-01',
  ]);
  t.match({ code, stderr }, { code: 4, stderr: /nothing had been stored yet at 2001/ });
});
