// Identifies a build by the version in package.json and the commit that it was built from.
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { root } from './run.mjs';

/** Writes the file that `--version`, /v1/status and the metrics read. `home` is the package root. */
export function writeVersion(home = root) {
  fs.writeFileSync(path.join(home, 'bin/dist/version'), `${versionOfBuild()}\n`);
}

/** Such as 0.1.0+161eec6, or 0.1.0+161eec6.edited when files differ from the commit. */
function versionOfBuild() {
  const { version } = JSON.parse(fs.readFileSync(path.join(root, 'package.json'), 'utf8'));
  // An image is built without the repository.
  const commit = process.env.KVD_COMMIT || commitOfRepository();
  return commit === '' ? version : `${version}+${commit}`;
}

/** Returns an empty string outside a repository, or inside the repository of another project. */
function commitOfRepository() {
  if (!fs.existsSync(path.join(root, '.git'))) return '';
  try {
    const options = ['describe', '--always', '--abbrev=7', '--exclude=*', '--dirty=.edited'];
    return execFileSync('git', options, { cwd: root, encoding: 'utf8', stdio: 'pipe' }).trim();
  } catch {
    return '';
  }
}
