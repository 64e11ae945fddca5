/** TLS and tokens together: as the manual's recipe sets them up, and in a local cluster with --secure. */
import { inOwnNetwork } from './support/own-network.js';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { connect } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { jsonLines, kvctlBin, localClusterDirectory, root, runProgram } from '../support/cluster.js';
import { codeBlocksOf } from '../docs/support/manual.js';

/** Runs a shell script as a user would type it. Returns its stdout. */
async function run(t: Test, script: string, cwd: string): Promise<string> {
  const child = spawn('sh', ['-exc', script], { cwd, stdio: ['ignore', 'pipe', 'pipe'] });
  let [output, errors] = ['', ''];
  child.stdout.on('data', (bytes: Buffer) => (output += bytes.toString()));
  child.stderr.on('data', (bytes: Buffer) => (errors += bytes.toString()));
  const [code] = (await once(child, 'close')) as [number | null];
  t.equal(code, 0, errors);
  return output;
}

/** Starts a replica, and resolves when it accepts requests. */
async function startReplica(t: Test, command: string, cwd: string): Promise<void> {
  const child: ChildProcess = spawn('sh', ['-c', `exec ${command}`], {
    cwd,
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  t.teardown(async () => {
    child.kill('SIGTERM');
    if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
  });
  if (child.stdout === null) throw new Error('no stdout');
  const [line] = (await once(child.stdout, 'data')) as [Buffer];
  t.match(line.toString(), /^kvd ready/);
}

test('the recipe for three machines works as written', inOwnNetwork(), async (t) => {
  const directory = t.testdir({});
  symlinkSync(path.join(root, 'bin'), path.join(directory, 'bin'));
  const [port = 0] = await freePorts(1);
  const runnable = codeBlocksOf('docs/guide/DEPLOY.md').filter(
    (block) => block.language === 'json' || block.test === 'test/security/secure.test.ts',
  );
  const blocks = runnable.map(({ code }) =>
    code.replaceAll(':15000', `:${port}`).replace(/^kvctl/gm, 'bin/kvctl'),
  );
  const [certificates = '', configuration = '', ...use] = blocks;
  await run(t, certificates, directory);
  await Promise.all(
    [1, 2, 3].map((id) => {
      const own = configuration
        .replace('"id": 1', `"id": ${id}`)
        .replaceAll('/etc/kvd/10.0.0.1.', `/etc/kvd/10.0.0.${id}.`)
        .replaceAll('/etc/kvd', path.join(directory, 'tls'));
      writeFileSync(path.join(directory, `kvd-${id}.json`), own);
      return startReplica(t, `bin/kvd --config kvd-${id}.json --data data-${id}`, directory);
    }),
  );
  t.match(await run(t, use.join(''), directory), /revision 1[^]*app/);

  t.comment('a certificate stands for the token of its name');
  const kvctl = `bin/kvctl -e 10.0.0.1:${port} --tls-ca tls/ca.pem`;
  const shown = await run(
    t,
    `bin/kvctl cert create --dir tls --client app
${kvctl} --tls-cert tls/app.pem --tls-key tls/app.key put orders/2 open
${kvctl} --tls-cert tls/app.pem --tls-key tls/app.key auth status
! ${kvctl} --tls-cert tls/app.pem --tls-key tls/app.key put prices/1 0
! ${kvctl} --tls-cert tls/setup.pem --tls-key tls/setup.key get orders/1
! ${kvctl} get orders/1`,
    directory,
  );
  t.match(shown, /this token is app/);
});

/** Connects and closes at once, so that a wrongly admitted unauthenticated client does not keep this process alive. */
async function connectOnce(endpoints: string, ca: string): Promise<void> {
  await (await connect({ endpoints, tls: { ca } })).close();
}

test('a local cluster with --secure has TLS and tokens, and kvctl finds its secrets', async (t) => {
  const directory = localClusterDirectory(t);
  const [port = 0] = await freePorts(4);
  const cluster = (...words: string[]) =>
    runProgram(kvctlBin, ['cluster', ...words, '--dir', directory, '-o', 'json']);
  const up = await cluster('up', '--secure', '--replicas', '3', '--port', String(port));
  t.equal(up.code, 0, up.stderr);
  const endpoints = `127.0.0.1:${port}`;
  const ca = path.join(directory, 'secrets', 'ca.pem');
  for (const replica of [port, port + 1, port + 2])
    await t.rejects(connectOnce(`127.0.0.1:${replica}`, ca), { code: 'KVD_UNAUTHENTICATED' });
  const token = readFileSync(path.join(directory, 'secrets', 'admin.token'), 'utf8').trim();
  const kv = await connect({ endpoints, token, tls: { ca } });
  t.teardown(() => kv.close());
  await kv.put('a', '1');

  t.comment("the manual's example connects with TLS and a token");
  const example = codeBlocksOf('docs/guide/KEYS.md').find((block) => block.test?.endsWith('secure.test.ts'));
  const program = `${example?.code}console.log((await kv.get('a')).text());\nawait kv.close();\n`
    .replace("'kvd'", "'@kvd/client'")
    .replace('127.0.0.1:15000', endpoints)
    .replace("'ca.pem'", JSON.stringify(ca));
  const programFile = path.join(t.testdirName, 'example.mjs');
  writeFileSync(programFile, program);
  t.same(await runProgram(programFile, [], { env: { APP_TOKEN: token } }), {
    code: 0,
    stdout: '1\n',
    stderr: '',
  });

  const restarted = await cluster('restart', '2');
  t.equal(restarted.code, 0, restarted.stderr);
  const status = await cluster('status');
  t.match(jsonLines(status), [{ ready: true }, { ready: true }, { ready: true }]);
  t.equal((await kv.get('a'))?.text(), '1');
  const added = await cluster('add');
  t.equal(added.code, 0, `a replica that is no member yet tells its status in time: ${added.stderr}`);
});
