// npm start: sets up, then runs a local cluster with the given arguments until it ends or is told to stop.
//
// One Ctrl-C arrives here twice, from the terminal and from npm; a `kill` of npm arrives once. The cluster
// therefore runs in its own process group, and each signal is passed on to it once.
import { spawn } from 'node:child_process';
import path from 'node:path';
import { exitCodeOf, root } from './lib/run.mjs';
import { setupOrExit } from './setup.mjs';

const sameKeystrokeMs = 500;

await setupOrExit();

const main = path.join(root, 'packages/tools/kvctl/dist/start.js');
// kvctl prints suggested commands with the name in `_`, so use the name that works in a checkout.
const env = { ...process.env, _: 'bin/kvctl' };
const child = spawn(process.execPath, [main, ...process.argv.slice(2)], {
  stdio: 'inherit',
  detached: true,
  env,
});

let forwardedAt = -Infinity;
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
  process.on(signal, () => {
    const now = performance.now();
    if (now - forwardedAt < sameKeystrokeMs) return;
    forwardedAt = now;
    child.kill(signal);
  });
}
process.on('SIGWINCH', () => child.kill('SIGWINCH'));

child.on('error', (error) => {
  console.error(`start: ${error.message}`);
  process.exit(1);
});
child.on('exit', (code, signal) => process.exit(exitCodeOf(code, signal)));
