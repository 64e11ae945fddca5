/**
 * Runs etcdctl, built from its Go modules, against a cluster started by `kvctl cluster up --etcd`: every command that
 * docs/reference/ETCD.md lists, and the manual's examples.
 */
import { spawn, spawnSync } from 'node:child_process';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import {
  kvctlBin,
  localClusterDirectory,
  type RunResult,
  runProgram,
  startCluster,
} from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { codeBlocksOf } from '../docs/support/manual.js';
import { runPageWithReplica } from '../docs/support/manual-with-replica.js';
import { goProgram, NO_GO } from './support/go.js';

const VERSION = 'v3.7.5';
const MAIN = `package main

import "go.etcd.io/etcd/etcdctl/v3/ctlv3"

func main() { ctlv3.MustStart() }
`;

/** Without a Go version, it would download hundreds of modules that only the tests of dependencies need. */
const GO_MOD = `module etcdctl\n\ngo 1.27.0\n\nrequire go.etcd.io/etcd/etcdctl/v3 ${VERSION}\n`;

function buildEtcdctl(): string {
  return goProgram('etcdctl', ['-mod=mod', '.'], { 'main.go': MAIN, 'go.mod': GO_MOD });
}

test('etcdctl works against a kvd cluster', { skip: NO_GO }, async (t) => {
  const program = buildEtcdctl();
  const [port = 0, , , etcdPort = 0] = await freePorts(6);
  const dir = localClusterDirectory(t);
  const kvctl = (...words: string[]): Promise<RunResult> => runProgram(kvctlBin, words);
  const up = [
    'cluster',
    'up',
    '--dir',
    dir,
    '--replicas',
    '3',
    '--port',
    String(port),
    '--etcd',
    String(etcdPort),
  ];
  t.equal((await kvctl(...up)).code, 0);
  const version = await fetch(`http://127.0.0.1:${etcdPort + 2}/version`);
  t.match(
    await version.json(),
    { etcdserver: /^3\./ },
    'each replica serves the etcd API on a port of its own',
  );

  const metrics = await fetch(`http://127.0.0.1:${etcdPort}/metrics`);
  t.match(await metrics.text(), /^process_resident_memory_bytes \d+$/m, '`check datascale` needs it');

  const endpoints = [0, 1, 2].map((i) => `127.0.0.1:${etcdPort + i}`).join(',');
  const run = async (words: string, input = ''): Promise<string> => {
    const { status, stdout, stderr } = spawnSync(
      program,
      [
        `--endpoints=${words.startsWith('snapshot') ? endpoints.split(',')[0] : endpoints}`,
        // The default of 2 s includes the login, whose password hash is slow on a busy machine.
        '--dial-timeout=15s',
        ...words.split(' '),
      ],
      { cwd: dir, input, encoding: 'utf8', timeout: 20_000 },
    );
    return status === 0 ? stdout : `failed: ${stderr}`;
  };
  const is = async (words: string, expected: string | RegExp, input = ''): Promise<void> => {
    const found = await run(words, input);
    if (typeof expected === 'string') t.equal(found, expected, `etcdctl ${words}`);
    else t.match(found, expected, `etcdctl ${words}`);
  };

  await is('put a 1', 'OK\n');
  await is('put a 2 --prev-kv', 'OK\na\n1\n');
  await is('put b 5', 'OK\n');
  await is('get a', 'a\n2\n');
  await is('get a --rev=2', 'a\n1\n');
  await is('get a z --order=DESCEND --sort-by=CREATE --limit=1', 'b\n5\n');
  const endpoint = ['--endpoints', `127.0.0.1:${port}`];
  t.match((await kvctl(...endpoint, 'get', 'a')).stdout, /^2/, 'the data is there for kvctl');
  await is('txn', 'SUCCESS\n\n1\n\nb\n5\n', 'mod("a") > "0"\nver("zz") = "0"\n\ndel a\nget b\n\nget a\n\n');
  const watch = spawn(program, [`--endpoints=${endpoints}`, 'watch', 'b', '--rev=2']);
  let told = '';
  watch.stdout.on('data', (text: Buffer) => (told += text.toString()));
  await until(() => told.includes('PUT\nb\n5\n'), 'the watch to tell of the past');
  watch.kill();
  await is('del b --prev-kv', '1\nb\n5\n');
  const [, lease = ''] = /lease (\w+) granted/.exec(await run('lease grant 100')) ?? [];
  await is(`put l v --lease=${lease}`, 'OK\n');
  await is('lease list', new RegExp(lease));
  await is(`lease timetolive ${lease} --keys`, /attached keys\(\[l\]\)/);
  await is(`lease keep-alive --once ${lease}`, /TTL\(100\)/);
  await is(`lease revoke ${lease}`, /revoked/);
  await is('get l', '');
  await is('lock one echo held', 'held\n');
  await is('compaction 3', 'compacted revision 3\n');
  await is('compaction 3', /required revision has been compacted/);
  await is('member list -w fields', /"ClientURL" : "http:/);
  await is('endpoint status -w table', /3\.\d+\.\d+/);
  await is('endpoint health', /is healthy/);
  await is('alarm list', '');
  await is('auth status', /Status: false/);
  const [, leader = ''] = /"Leader" : (\d+)/.exec(await run('endpoint status -w fields')) ?? [];
  await is(`move-leader ${leader === '1' ? 2 : 1}`, /Leadership transferred/);
  await is('defrag', /Finished defragmenting/);
  await is('endpoint hashkv', /127\.0\.0\.1/);
  await is('snapshot save nowhere', /not supported by kvd: /);

  await is('role add app', /Role app created/);
  await is('role grant-permission app readwrite a aa', /updated/);
  await is('role grant-permission app write w --prefix', /updated/);
  await is('role get app', /KV Read:\s+\[a, aa\)\s+KV Write:\s+\[a, aa\)\s+\[w, x\) \(prefix w\)/);
  await is('user add app:secret', /User app created/);
  await is('user grant-role app app', /granted/);
  await is('auth enable', /root user does not exist/);
  await is('user add root:known', /User root created/);
  await is('auth enable', /Authentication Enabled/);
  await is('auth status --user=root:known', /Status: true/);
  await is('user list --user=root:known', 'app\nroot\n');
  await is('role list --user=root:known', 'app\nroot\n');
  await is('user get app --user=app:secret', /Roles: app/);
  await is('user list --user=app:secret', /etcdserver: permission denied/);
  await is('put a 3', /etcdserver: user name is empty/);
  await is('put a 3 --user=app:guessed', /authentication failed, invalid user ID or password/);
  await is('put a 3 --user=app:secret', 'OK\n');
  await is('put w 3 --user=app:secret', 'OK\n');
  await is('get w --user=app:secret', /etcdserver: permission denied/);
  await is('put c 3 --user=app:secret', /etcdserver: permission denied/);
  await is('user delete root --user=root:known', /invalid auth management/);
  await is('role revoke-permission app a aa --user=root:known', /revoked/);
  await is('get a --user=app:secret', /etcdserver: permission denied/);
  await is('role delete app --user=root:known', /deleted/);
  await is('user delete app --user=root:known', /deleted/);
  await is('auth disable --user=root:known', /Authentication Disabled/);
});

test('the commands for etcd in the manual work as written', { skip: NO_GO }, async (t) => {
  const [port = 0, etcdPort = 0] = await freePorts(2);
  const address = `127.0.0.1:${port}`;
  const etcdAddress = `127.0.0.1:${etcdPort}`;
  // On a busy machine, hashing a password can take longer than etcdctl waits by default.
  const timeouts = 'ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=60s';
  // In the migration example, the page's replica plays etcd, and this cluster receives its keys.
  const target = await startCluster({ replicas: 1 });
  t.teardown(() => target.close());
  const page = 'docs/guide/OTHER-LANGUAGES.md';
  await runPageWithReplica(t, {
    page,
    blocks: [page, 'docs/reference/ETCD.md', 'docs/guide/MIGRATING.md']
      .flatMap(codeBlocksOf)
      .filter((block) => block.test === 'test/etcd/etcdctl.test.ts'),
    replacements: {
      '127.0.0.1:15000': address,
      '127.0.0.1:2379': etcdAddress,
      'etcd-1:2379': etcdAddress,
      'export ETCDCTL_ENDPOINTS': `export KVCTL_ENDPOINTS=${address} ${timeouts} ETCDCTL_ENDPOINTS`,
      'kvctl load': `kvctl -e ${target.address(1)} load`,
    },
    isReady: `etcdctl --endpoints ${etcdAddress} endpoint health`,
    programs: path.dirname(buildEtcdctl()),
  });
});
