// npm run pack [-- --scope @SCOPE] [--out DIRECTORY]: builds the installable packages, by default in dist.
//
//   kvd-VERSION.tgz          the commands kvd and kvctl, the client, and the modules kvd/…
//   kvd-client-VERSION.tgz   @kvd/client alone, which has no dependencies
//   package/                 the contents of the first, unless --out is given
//
// These two are private, because their names are not ours in the public registry. --scope adds a copy of each that can
// be published, as @SCOPE/kvd and @SCOPE/kvd-client (docs/guide/INSTALL.md, "Publishing to a registry").
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { root } from './lib/run.mjs';
import { setupOrExit } from './setup.mjs';

const { scope, out } = parseOptions();
await setupOrExit();
const { stageAll, stageClient } = await import('./lib/package.mjs');
const destination = path.resolve(root, out ?? 'dist');
if (out === undefined) fs.rmSync(destination, { recursive: true, force: true });
fs.mkdirSync(destination, { recursive: true });
await stageAndPack(stageAll, 'kvd');
await stageAndPack(stageClient, 'kvd-client');

function parseOptions() {
  try {
    const { values } = parseArgs({ options: { scope: { type: 'string' }, out: { type: 'string' } } });
    if (values.scope !== undefined && !/^@[a-z0-9][a-z0-9._-]*$/.test(values.scope))
      throw new Error(`--scope must be an npm scope, such as @acme, but is '${values.scope}'`);
    return values;
  } catch (error) {
    console.error(`pack: ${error.message}`);
    process.exit(2);
  }
}

async function stageAndPack(stage, nameInScope) {
  const home = fs.mkdtempSync(path.join(destination, 'staging-'));
  await stage(home);
  const manifest = JSON.parse(fs.readFileSync(path.join(home, 'package.json'), 'utf8'));
  pack(home, { ...manifest, private: true });
  if (scope !== undefined) {
    const name = `${scope}/${nameInScope}`;
    addInstallationToReadme(home, manifest.name, name);
    pack(home, { ...manifest, name });
  }
  // The `exports` of the checkout's package.json point there.
  if (stage === stageAll && out === undefined) fs.renameSync(home, path.join(destination, 'package'));
  else fs.rmSync(home, { recursive: true });
}

/** A registry shows the README, whose examples import `alias`. */
function addInstallationToReadme(home, alias, name) {
  const file = path.join(home, 'README.md');
  const section = `## Installation

Install this package under the alias \`${alias}\`, which the examples import:

\`\`\`sh
npm install ${alias}@npm:${name}
\`\`\`

`;
  fs.writeFileSync(file, fs.readFileSync(file, 'utf8').replace(/^(?=## )/m, section));
}

function pack(home, manifest) {
  fs.writeFileSync(path.join(home, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
  const options = ['pack', '--silent', '--pack-destination', destination];
  const file = path.join(destination, execFileSync('npm', options, { cwd: home, encoding: 'utf8' }).trim());
  console.log(`${path.relative(root, file)}  ${Math.round(fs.statSync(file).size / 1_000)} KB`);
}
