/**
 * Runs the shell commands of docs/guide/TUTORIAL.md, which start a local cluster of their own and kill its replicas. Three
 * things differ from the page: the ports, the cluster's directory, and the timeout of kvctl, which is longer to allow
 * for a busy machine. manual.nightly.test.ts and package.nightly.test.ts run the tutorial's program.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { kvctlBin, root, runProgram } from '../support/cluster.js';
import { shellScriptOf, withAddresses } from './support/manual.js';

test('the commands of the tutorial work as written', { timeout: 300_000 }, async (t) => {
  const { code = '', prints = /commands/ } =
    shellScriptOf('docs/guide/TUTORIAL.md', 'test/docs/tutorial.nightly.test.ts') ?? {};
  const [port = 0] = await freePorts(3);
  const directory = mkdtempSync(path.join(tmpdir(), 'kvd-tutorial-'));
  const data = path.join(directory, 'data');
  t.teardown(async () => {
    await runProgram(kvctlBin, ['cluster', 'down', '--dir', data]);
    rmSync(directory, { recursive: true, force: true });
  });

  const script = withAddresses(code, (replica) => `127.0.0.1:${port + replica - 1}`)
    .replace('--replicas 3', `$& --port ${port}`)
    .replace(/^kvctl cluster \w+( leader)?/gm, '$& --dir "$DATA"')
    // The command with `||` is meant to time out, so it keeps the default.
    .replace(/^kvctl (put|get|scan|log|cluster kill)(?!.*\|\|)/gm, '$& --timeout 60000');
  const { stdout } = await promisify(execFile)('bash', ['-exc', script], {
    cwd: directory,
    env: {
      ...process.env,
      DATA: data,
      PATH: `${path.join(root, 'bin')}${path.delimiter}${process.env.PATH}`,
    },
  });
  t.match(stdout, prints);
});
