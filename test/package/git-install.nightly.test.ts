/** Installs the last commit of this repository from its Git URL, as docs/guide/INSTALL.md says. npm clones and builds it. */
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import t from 'tap';
import { codeContaining } from '../docs/support/manual.js';
import { root } from '../support/cluster.js';

const project = mkdtempSync(path.join(tmpdir(), 'kvd-git-install-'));
t.teardown(() => rmSync(project, { recursive: true, force: true }));

async function sh(script: string, cwd = project): Promise<string> {
  return (await promisify(execFile)('sh', ['-ec', script], { cwd })).stdout.trim();
}

const commit = await sh('git rev-parse HEAD', root);
writeFileSync(path.join(project, 'package.json'), '{ "private": true }');
const install = codeContaining('docs/guide/INSTALL.md', 'npm install git+')
  .replace('URL', pathToFileURL(root).href)
  .replace('COMMIT', commit);
await sh(`npm_config_allow_git=root ${install}`);

t.test('the programs run through npx, and from the files that Bun and Deno are given', async (t) => {
  const page = readFileSync(path.join(root, 'docs/reference/PLATFORMS.md'), 'utf8');
  for (const name of ['kvd', 'kvctl']) {
    const file = `node_modules/kvd/bin/${name}`;
    t.match(page, file);
    for (const command of [`npx --no -- ${name}`, `node ${file}`])
      t.match(await sh(`${command} --version`), `+${commit.slice(0, 7)}`, command);
  }
});

t.test("the README's program runs", async (t) => {
  writeFileSync(path.join(project, 'hello.mjs'), codeContaining('README.md', 'startReplica'));
  t.equal(await sh('node hello.mjs'), 'hello, world');
});

t.test('kvd/log opens a new directory, and verifies a used one', async (t) => {
  const program = `const machine = { apply: (_, { index }) => index, snapshot: () => [], restore() {} };
    require('kvd/log').openLog({ data: 'log', machine }).then((log) => log.submit(0).then(console.log).then(() => log.close()));`;
  writeFileSync(path.join(project, 'log.cjs'), program);
  t.equal(await sh('node log.cjs && node log.cjs'), '1\n2');
});
