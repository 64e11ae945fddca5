/**
 * `kvctl load` and `kvctl dump` on a real replica: what is stored from each kind of file, and the messages about
 * entries that are skipped or rejected.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import t, { type Test } from 'tap';
import { jsonLines, kvctlBin, type RunResult, runProgram, startCluster } from '../support/cluster.js';
import { HAS_TERMINAL, onTerminal } from '../support/terminal.js';

const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());

function kvctl(args: readonly string[], input: string | Buffer = ''): Promise<RunResult> {
  return runProgram(kvctlBin, args, { env: { KVCTL_ENDPOINTS: cluster.endpoints.join(',') }, input });
}

/** Runs kvctl, checks its exit code, and returns what it printed. */
async function run(t: Test, code: number, args: readonly string[], input?: string | Buffer): Promise<string> {
  const { stdout, stderr, code: found } = await kvctl(args, input);
  t.equal(found, code, `kvctl ${args.join(' ')}: ${stderr}`);
  return stdout + stderr;
}

function file(name: string, content: string | Buffer): string {
  const at = path.join(cluster.dir, name);
  writeFileSync(at, content);
  return at;
}

t.test('loading a dump that was taken while a lock was held leaves the lock free', async (t) => {
  const dump = ['sh', '-c', `"${process.execPath}" "${kvctlBin}" dump`];
  const { stdout } = await kvctl(['lock', 'nightly', '--', ...dump]);
  t.match(jsonLines({ stdout }), [{ key: /^kvd\/lock\/nightly\/[0-9a-f]{16}$/, lease: /^\d+$/ }]);
  const old = '{"key":"kvd/election/boss/00000000082c0000","value":"db1"}\n{"key":"after","value":"1"}\n';
  const said = await run(t, 0, ['load', '-'], stdout + old);
  t.match(said, /loaded 1 entries/);
  t.match(
    said,
    /skipped, because they belong to a lock holder, a worker or another running process: 2 keys \(kvd\/lock\/nightly\//,
  );
  t.equal(await run(t, 0, ['lock', 'nightly', '--try', '--', 'echo', 'free']), 'free\n');
  t.equal(await run(t, 0, ['elect', 'boss', 'db2', '--timeout', '5000', '--', 'echo', 'led']), 'led\n');
});

t.test('load skips keys that had a lease, unless --lease gives them a new one', async (t) => {
  const grant = async () =>
    String(jsonLines(await kvctl(['lease', 'grant', '60', '-o', 'json']))[0]?.['lease']);
  const lease = await grant();
  await kvctl(['put', 'service/a', 'up', '--lease', lease]);
  await kvctl(['put', 'service/b', 'always']);
  const dump = await kvctl(['dump', 'service/']);
  t.same(jsonLines(dump), [
    { key: 'service/a', value: 'up', lease },
    { key: 'service/b', value: 'always' },
  ]);
  t.match(dump.stderr, /with a lease: 1, .*kvctl load skips them/);
  const scan = (await kvctl(['scan', 'service/', '-o', 'json'])).stdout;
  await kvctl(['lease', 'revoke', lease]);
  for (const lines of [dump.stdout, scan]) {
    const said = await run(t, 0, ['load', '-', '-o', 'json'], lines);
    t.match(said, /^\{"loaded":1,"leftOut":1,"ms":\d+\}\n.*service\/a.*--lease "\$\(kvctl lease grant/);
    t.equal((await kvctl(['scan', 'service/'])).stdout, 'service/b\talways\n');
  }
  const other = await grant();
  await run(t, 0, ['load', '-', '--lease', other], dump.stdout);
  const found = jsonLines(await kvctl(['scan', 'service/', '-o', 'json']));
  t.match(found, [{ key: 'service/a', lease: other }, { key: 'service/b' }]);
  t.notOk('lease' in (found[1] ?? {}), 'a key that had no lease gets none');
});

t.test('a failed load reports what was stored, why it stopped, and how to resume', async (t) => {
  const line = (key: string, value: unknown) => `${JSON.stringify({ key, value })}\n`;
  const bad = file('bad.jsonl', line('v/a', '1') + line('v/b', '2') + line('v/c', 3) + line('v/d', '4'));
  const said = await run(t, 4, ['load', bad]);
  t.match(
    said,
    /bad\.jsonl: line 3: "value" is a number, not text: put it in quotes; .*\. 2 entries are stored/,
  );
  t.equal((await kvctl(['scan', 'v/'])).stdout, 'v/a\t1\nv/b\t2\n');
  const [, goOn = ''] = /resume with: kvctl (load .*)\n/.exec(said) ?? [];
  writeFileSync(bad, line('v/a', 'x') + line('v/b', 'x') + line('v/c', '3') + line('v/d', '4'));
  await run(t, 0, goOn.split(' '));
  t.equal((await kvctl(['scan', 'v/'])).stdout, 'v/a\t1\nv/b\t2\nv/c\t3\nv/d\t4\n');
  const large = line('w/a', '1') + line('k'.repeat(5000), '2') + line('w/c', '3');
  t.match(
    await run(t, 4, ['load', '-'], large),
    /KVD_TOO_LARGE: stdin: line 2: .*\. \d entr.* stored; .*--from-line 2/,
  );
  t.match(
    await run(t, 4, ['load', '-'], 'x\n'),
    /stdin: line 1: not JSON: .*use --format\. Nothing is stored\./,
  );
});

t.test('input files are read the same in UTF-8 and UTF-16, with any line endings', async (t) => {
  const saved = (text: string) => [
    Buffer.from(`\uFEFF${text}`),
    Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`, 'utf16le'),
    Buffer.from(`\uFEFF${text.replaceAll('\n', '\r')}`, 'utf16le').swap16(),
  ];
  const txn = '{\n"if": [{"key": "m/a", "value": "é"}],\n"then": [{"put": {"key": "m/a", "value": "à"}}]\n}';
  const history = '{"client":"c1","op":"put","key":"a","value":"é","start":1,"end":2,"outcome":"ok"}\n';
  for (const index of [0, 1, 2]) {
    await run(t, 0, ['load', file('m', saved('{"key":"m/a",\n"value":"é"}\n')[index] ?? '')]);
    await run(t, 0, ['txn', file('m', saved(txn)[index] ?? '')]);
    await run(t, 0, ['run', file('m', saved('GET m/a\nEXPECT à\n')[index] ?? '')]);
    t.match(await run(t, 0, ['check', file('m', saved(history)[index] ?? '')]), /1 operation/);
  }
});

t.test('get --raw prints exactly the bytes of the value', async (t) => {
  for (const value of ['{"a":1}', 'a\n', '']) {
    await run(t, 0, ['put', 'raw', '-'], value);
    t.equal(await run(t, 0, ['get', 'raw', '--raw']), value);
  }
  await run(t, 2, ['get', 'raw', '--raw', '-o', 'json']);
});

t.test('--under loads settings below a prefix, and the resume command includes it', async (t) => {
  const said = await run(t, 0, ['load', file('app.yml', 'db:\n  port: 05432\n'), '--under', 'team']);
  t.match(said, /line 2: nested names are joined with slashes: db > port became the key db\/port/);
  await run(t, 0, ['load', file('app.toml', '[db]\nv = 1.10\n'), '--under', 'team/']);
  t.equal(await run(t, 0, ['scan', 'team/']), 'team/db/port\t05432\nteam/db/v\t1.10\n');
  const stopped = await run(t, 4, ['load', '-', '--under', 'u'], '{"key":"a","value":"1"}\nno\n');
  t.match(stopped, /resume with: kvctl load - --under u --from-line 2/);
  await run(t, 2, ['load', '-', '--under', ''], 'a=1');
});

t.test('a file with an entry that the cluster would refuse stores nothing', async (t) => {
  const long = file('long.toml', `first = 1\n${'k'.repeat(4_095)} = 2\n`);
  t.match(await run(t, 4, ['load', long, '--under', 'none']), /KVD_TOO_LARGE: .*line 2: .*Nothing is stored/);
  const nameless = file('nameless.properties', 'none/first=1\n=2\n');
  t.match(
    await run(t, 4, ['load', nameless]),
    /KVD_BAD_REQUEST: .*line 2: the name is empty.*Nothing is stored/,
  );
  t.equal((await kvctl(['scan', 'none/'])).stdout, '');
});

t.test('terminal control characters are escaped, except by get when it writes to a pipe', async (t) => {
  const value = 'a\u001b[2J\u202eb\nc\rd';
  await run(t, 0, ['put', 'hidden', value]);
  t.equal(await run(t, 0, ['get', 'hidden']), `${value}\n`);
  for (const command of ['scan', 'log'])
    t.match(await run(t, 0, [command, 'hidden']), String.raw`a\x1b[2J\u202eb\nc\rd`);
  if (!HAS_TERMINAL) return;
  const terminal = onTerminal(t, [process.execPath, kvctlBin, '-e', cluster.address(1), 'get', 'hidden']);
  t.ok(await terminal.waitForOutput(/a\\x1b\[2J\\u202eb\r\nc\\x0dd/));
});
