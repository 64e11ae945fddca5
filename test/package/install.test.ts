/**
 * The ways to install kvd in docs/guide/INSTALL.md, with the real npm and a registry on loopback. In that registry, kvd's names
 * belong to decoys, as `kvd` belongs to an unrelated package in the public one.
 */
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import tap, { type Test, test } from 'tap';
import { codeContaining } from '../docs/support/manual.js';
import { root, runProgram, startCluster } from '../support/cluster.js';
import { type Manifest, manifestInArchive, Registry } from './support/registry.js';

const DECOYS = ['kvd', 'kvctl', '@kvd/client'];
const PROGRAM = `
import { KvdError, type KvdClient } from 'kvd';
import { KvdLevel } from 'kvd/level';
import { startReplica } from 'kvd/replica';
import { startCluster } from 'kvd/test';
const cluster = await startCluster({ replicas: 1 });
const db = new KvdLevel<string, string>({ endpoints: cluster.endpoints });
await db.put('a', 'level');
const replica = await startReplica({ data: 'data' });
const kv: KvdClient = await replica.connect({ timeoutMs: 60_000 });
await kv.put('a', 'embedded');
console.log(await db.get('a'), (await kv.get('a'))?.text(), KvdError.name);
// @ts-expect-error The types are not \`any\`.
void kv.noSuchMethod;
await db.close();
await Promise.all([replica.stop(), cluster.stop()]);
`;

const rootManifest = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as Manifest;
const { version } = rootManifest;
const PRINTS_VERSION = new RegExp(`^${version}\\b`);
const home = realpathSync(mkdtempSync(path.join(tmpdir(), 'kvd-install-')));
const registry = await Registry.start();
tap.teardown(() => {
  registry.close();
  rmSync(home, { recursive: true, force: true });
});

/** Runs a shell script whose npm knows only the test's registry, and has its global packages in `home`/usr/local. */
async function sh(script: string, cwd = home): Promise<string> {
  const env = {
    PATH: process.env.PATH,
    HOME: home,
    npm_config_registry: registry.url,
    npm_config_prefix: path.join(home, 'usr/local'),
    npm_config_audit: 'false',
    npm_config_update_notifier: 'false',
  };
  return (await promisify(execFile)('sh', ['-ec', script], { cwd, env })).stdout;
}

function project(name: string, manifest: object = { private: true }): string {
  const directory = path.join(home, name);
  mkdirSync(directory, { recursive: true });
  writeFileSync(path.join(directory, 'package.json'), JSON.stringify(manifest));
  return directory;
}

/** The block of INSTALL.md that contains `text`, with its system directories moved into `home`. */
function documented(text: string): string {
  return codeContaining('docs/guide/INSTALL.md', text)
    .replaceAll('VERSION', version)
    .replace(/ \/(?=opt|usr)/g, ` ${home}/`);
}

async function startupLogOf(program: string): Promise<string> {
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  await cluster.stop(1);
  const log = cluster.log(1);
  await cluster.close();
  return log;
}

function assertNoDecoyDownloaded(t: Test): void {
  t.same(
    registry.downloads.filter((name) => DECOYS.includes(name)),
    [],
    'no decoy was downloaded',
  );
}

const packed = await runProgram(path.join(root, 'scripts/pack.mjs'), ['--scope', '@acme', '--out', home]);
if (packed.code !== 0) throw new Error(packed.stderr);
const archiveOf = (name: string): string => path.join(home, `${name}-${version}.tgz`);
registry.addArchive(archiveOf('acme-kvd'));
registry.addArchive(archiveOf('acme-kvd-client'));
registry.addDependencies(manifestInArchive(archiveOf('kvd')), root);
for (const name of DECOYS) {
  const directory = project(`decoys/${name}`, { name, version: '99.0.0', bin: 'decoy' });
  writeFileSync(path.join(directory, 'decoy'), '#!/bin/sh\necho decoy\n');
  registry.addDirectory(directory);
}
mkdirSync(path.join(home, 'usr/local/bin'), { recursive: true });
mkdirSync(path.join(home, 'usr/local/lib'));

test('only the packages with a scope can be published', async (t) => {
  for (const name of ['kvd', 'kvd-client']) {
    t.equal(manifestInArchive(archiveOf(name)).private, true, name);
    t.match(manifestInArchive(archiveOf(`acme-${name}`)), { name: `@acme/${name}`, private: undefined });
  }
  t.match(await runProgram(path.join(root, 'scripts/pack.mjs'), ['--scope', 'acme']), {
    code: 2,
    stderr: /must be an npm scope/,
  });
});

test("routine npm commands leave a server's installation alone", async (t) => {
  await sh(documented('/opt/kvd'));
  await sh('npm update --global; npm update; npm install', path.join(home, 'opt/kvd'));
  t.match(await sh('usr/local/bin/kvctl --version'), PRINTS_VERSION);
  t.notMatch(await startupLogOf(path.join(home, 'usr/local/bin/kvd')), 'installed-globally');
  assertNoDecoyDownloaded(t);
});

test('a scoped package works under the alias kvd', async (t) => {
  const directory = project('alias');
  const install = documented('kvd@npm:');
  await sh(`${install}npm update`, directory);
  t.match(readFileSync(path.join(directory, 'node_modules/kvd/README.md'), 'utf8'), install);
  for (const command of ['kvd', 'kvctl'])
    t.match(await sh(`npx --no -- ${command} --version`, directory), PRINTS_VERSION, command);
  writeFileSync(path.join(directory, 'app.mts'), PROGRAM);
  const tsc = `node '${root}/node_modules/typescript-native/bin/tsc' --strict --module nodenext --target es2022`;
  await sh(`${tsc} --typeRoots '${root}/node_modules/@types' --types node app.mts`, directory);
  t.equal(await sh('node app.mjs', directory), 'level embedded KvdError\n');

  await sh('npm install @kvd/client@npm:@acme/kvd-client', directory);
  t.equal(await sh(`node -p "typeof require('@kvd/client').connect"`, directory), 'function\n');
  assertNoDecoyDownloaded(t);
});

test('npx --no fails outside a project', async (t) => {
  // npx also looks among the global commands, where the server's installation has put kvctl.
  const command = 'npm_config_prefix=$PWD npx --no -- kvctl --version';
  await t.rejects(sh(command, project('empty')), /canceled due to missing packages/);
  assertNoDecoyDownloaded(t);
});

test('the files that a Git install takes from a built clone include those that Bun and Deno are given', async (t) => {
  // Unpacking the package stands for scripts/prepare.mjs, which takes minutes. git-install.nightly.test.ts runs that too.
  const clone = project('clone', { ...rootManifest, scripts: {} });
  cpSync(path.join(root, 'bin'), path.join(clone, 'bin'), { recursive: true });
  await sh(`mkdir dist; tar -xzf '${archiveOf('kvd')}' -C dist; npm pack`, clone);
  const directory = project('from-git');
  await sh(`npm install ../clone/kvd-${version}.tgz`, directory);
  const page = readFileSync(path.join(root, 'docs/reference/PLATFORMS.md'), 'utf8');
  const files = new Set(page.match(/node_modules\/kvd\/bin\/\w+/g));
  t.equal(files.size, 2);
  for (const file of files) t.match(await sh(`node ${file} --version`, directory), PRINTS_VERSION, file);
});

test('a replica warns when it runs from a global package, which an update does replace', async (t) => {
  const prefix = path.join(home, 'global');
  await sh(`npm install --global --prefix '${prefix}' '${archiveOf('kvd')}'`);
  t.match(await startupLogOf(path.join(prefix, 'bin/kvd')), '"event":"installed-globally"');
  await sh(`npm update --global --prefix '${prefix}'`);
  t.equal(await sh('global/bin/kvd'), 'decoy\n');
});
