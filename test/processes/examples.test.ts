/**
 * The examples work on a real cluster: the programs of @kvd/client, and the commands and code on the pages of
 * the manual. Each program runs twice, because keys that the first run left must not disturb the second.
 * package.test.ts runs the code on the pages again, with an installed package.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { root, runProgram, startCluster } from '../support/cluster.js';
import { docExamples } from '../support/doc-examples.js';

/** Lines that each program writes to stdout. */
const expected: Readonly<Record<string, readonly string[]>> = {
  'live-config.mjs': ['colour: red', 'colour is now blue', 'colour: not set'],
  'config.mjs': ['version 8: 8 settings'],
  'lock.mjs': ['ann was in', 'bob was in', 'cleo was in', 'report: 3 entries'],
  'election.mjs': ['leader: ann', 'leader: bob'],
  'watch.mjs': ['the copy has caught up'],
  'jobs.mjs': [
    'welcome-bob failed 2 times: Error: bob has no address',
    'sent/welcome-ann: ann@example.com',
    'sent/welcome-bob: bob@example.com',
  ],
  'registry.mjs': ['services: mail, web', 'gone: web', 'services: mail', 'web is no longer registered'],
};

const examples = path.join(root, 'packages', 'client', 'examples');

t.test('every example of @kvd/client prints what it should, also the second time', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const elsewhere = ['shop.mjs', 'every-minute.mjs', 'order-steps.mjs', 'worker.py'];
  t.same(
    readdirSync(examples).sort(),
    [...Object.keys(expected), ...elsewhere].sort(),
    'every example is tested',
  );
  for (const [name, lines] of Object.entries(expected)) {
    for (const run of ['once', 'and again']) {
      const { code, stdout, stderr } = await runProgram(path.join(examples, name), [
        cluster.endpoints.join(','),
      ]);
      t.equal(stderr, '');
      t.equal(code, 0);
      // Sorted, because concurrent clients are served in any order.
      t.same(stdout.trimEnd().split('\n').sort(), [...lines].sort(), `${name} ${run}`);
    }
  }
});

/** The workspace package for each entry point of the package `kvd`. */
const WORKSPACE: Readonly<Record<string, string>> = {
  kvd: '@kvd/client',
  'kvd/level': '@kvd/level',
  'kvd/test': '@kvd/test',
};

/** Output of the `sh` examples of each page, in this order. */
const typed: Readonly<Record<string, RegExp>> = {
  KVCTL:
    /hello[^]*first try[^]*leader[^]*one machine at a time[^]*this machine leads[^]*greeting is now hello[^]*loaded 1 entries[^]*, 0 failed[^]*, 0 failed[^]*, 0 failed[^]*host a, localhost/,
  HTTP: /"revision":\d+[^]*Kvd-Version: \d+[^]*hello[^]*"key":"greeting"[^]*"deleted":1/i,
};

t.test('the commands on the pages of the manual work as written', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  for (const [page, shown] of Object.entries(typed)) {
    const directory = t.testdir();
    for (const name of ['bin', 'data']) symlinkSync(path.join(root, name), path.join(directory, name));
    const script = examplesOf(page, 'sh').join('');
    t.match(script, /127\.0\.0\.1:15000/, 'the page says where the cluster is');
    const there = script.replace(/127\.0\.0\.1:1500(\d)/g, (_, n: string) => cluster.address(Number(n) + 1));
    const child = spawn('sh', ['-exc', there], { cwd: directory, stdio: ['ignore', 'pipe', 'pipe'] });
    let [output, errors] = ['', ''];
    child.stdout.on('data', (bytes: Buffer) => (output += bytes.toString()));
    child.stderr.on('data', (bytes: Buffer) => (errors += bytes.toString()));
    const [code] = (await once(child, 'close')) as [number | null];
    t.equal(code, 0, `${page}: ${code === 0 ? 'every command succeeds' : errors}`);
    t.match(output, shown, `what ${page} shows`);
  }
});

t.test('the JavaScript in the README and on the pages of the manual runs', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  await runProgram(path.join(root, 'bin/kvctl'), [
    '-e',
    cluster.endpoints.join(','),
    'load',
    'data/sample.jsonl',
  ]);
  for (const { page, program, prints } of await docExamples((replica) => cluster.address(replica))) {
    const here = program.replace(/(?<=from ['"])kvd(\/\w+)?(?=['"])/g, (name) => WORKSPACE[name] ?? name);
    // Examples that need the installed package are left to package.test.ts.
    if (/from ['"]kvd/.test(here)) continue;
    const file = path.join(t.testdir(), 'page.mjs');
    writeFileSync(file, here);
    const { code, stdout, stderr } = await runProgram(file, []);
    t.equal(stderr, '', page);
    t.equal(code, 0, page);
    t.match(stdout, prints, page);
  }
});

function examplesOf(page: string, language: string): string[] {
  const text = readFileSync(path.join(root, 'docs', `${page}.md`), 'utf8');
  return [...text.matchAll(new RegExp(`^\`\`\`${language}\\n([^]*?)^\`\`\`$`, 'gm'))].map(
    ([, block = '']) => block,
  );
}
