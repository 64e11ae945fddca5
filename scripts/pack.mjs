// npm run pack: builds the installable packages.
//
//   dist/kvd-VERSION.tgz          the commands kvd and kvctl, the client, kvd/level, kvd/replica and kvd/test
//   dist/kvd-client-VERSION.tgz   @kvd/client alone, which needs nothing but ws
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { root } from './lib/run.mjs';
import { setupOrExit } from './setup.mjs';

await setupOrExit();
const { stageAll, stageClient } = await import('./lib/package.mjs');
const dist = path.join(root, 'dist');
fs.rmSync(dist, { recursive: true, force: true });
await pack(stageAll);
await pack(stageClient);

async function pack(stage) {
  const home = path.join(dist, 'staging');
  await stage(home);
  const options = ['pack', '--silent', '--pack-destination', dist];
  const file = execFileSync('npm', options, { cwd: home, encoding: 'utf8' }).trim();
  fs.rmSync(home, { recursive: true });
  console.log(`dist/${file}  ${Math.round(fs.statSync(path.join(dist, file)).size / 1_000)} KB`);
}
