// Finds the packages of the workspace, which are in packages/GROUP/NAME (packages/README.md).
import fs from 'node:fs';
import path from 'node:path';
import { root } from './run.mjs';

/** The folder of each package, from the root, with slashes. */
export function packageFolders() {
  return subfoldersOf('packages')
    .flatMap(subfoldersOf)
    .filter((folder) => fs.existsSync(path.join(root, folder, 'package.json')));
}

/** `folder` and the results are paths from the root. */
export function subfoldersOf(folder) {
  return fs
    .readdirSync(path.join(root, folder), { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map((entry) => `${folder}/${entry.name}`)
    .sort();
}
