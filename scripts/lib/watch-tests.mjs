// The watch mode of the test runner: runs the tests again whenever a source or a test changes.
import fs from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { root, run } from './run.mjs';
import { packageFolders } from './workspace.mjs';

/** Polling also sees editors that save by renaming. */
const POLL_MS = 500;

/** Runs scripts/test.mjs with `args` until this process is interrupted. Each run builds what is out of date. */
export async function watchTests(args) {
  for (;;) {
    // Taken before the run, so that a change during it causes another.
    const before = fingerprint();
    const { interrupted } = await run(process.execPath, [path.join(root, 'scripts/test.mjs'), ...args]);
    if (interrupted) return;
    console.log('Waiting for changes. Press Ctrl-C to stop.');
    while (fingerprint() === before) await sleep(POLL_MS);
  }
}

function fingerprint() {
  const folders = ['test', ...packageFolders().flatMap((folder) => [`${folder}/src`, `${folder}/test`])];
  return folders.flatMap((folder) => stampsIn(path.join(root, folder))).join('\n');
}

/** The name and the time of change of each file. Hidden ones, such as test results and swap files, are left out. */
function stampsIn(file) {
  const stat = fs.statSync(file, { throwIfNoEntry: false });
  if (stat?.isDirectory() !== true) return [`${file} ${stat?.mtimeMs}`];
  return fs
    .readdirSync(file)
    .filter((name) => !name.startsWith('.') && name !== 'node_modules')
    .flatMap((name) => stampsIn(path.join(file, name)));
}
