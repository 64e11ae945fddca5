/** Runs the shell commands of a manual page that starts its own replica, for example with TLS or the etcd API. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import type { Test } from 'tap';
import { root } from '../../support/cluster.js';
import { type CodeBlock, codeBlocksOf, expectedOutput } from './manual.js';

export interface PageWithReplica {
  /** The page's path from the root. */
  readonly page: string;
  /** The blocks to run, if they are not all those of the page. */
  readonly blocks?: readonly CodeBlock[];
  /** Texts of the page, such as addresses, and what replaces each. */
  readonly replacements: Readonly<Record<string, string>>;
  /** A shell command that succeeds once the page's replica is ready. */
  readonly isReady: string;
  /** A directory with further programs that the page runs. */
  readonly programs?: string;
}

const SCRIPT_TIMEOUT_MS = 240_000;

/** Runs the page's `sh` blocks as one script. The block that starts `kvd` runs in the background until the end. */
export async function runPageWithReplica(t: Test, options: PageWithReplica): Promise<void> {
  const blocks = (options.blocks ?? codeBlocksOf(options.page))
    .filter(({ language, test }) => language === 'sh' && !test?.startsWith('none'))
    .map(({ code }) => code);
  let script = blocks
    .map((code) => (code.startsWith('kvd ') ? inBackground(code, options.isReady) : code))
    .join('');
  for (const [shown, actual] of Object.entries(options.replacements))
    script = script.replaceAll(shown, actual);

  const searchPath = [path.join(root, 'bin'), options.programs, process.env['PATH']].filter(Boolean);
  const child = spawn('bash', ['-exc', script], {
    cwd: t.testdir({ data: {} }),
    env: { ...process.env, PATH: searchPath.join(path.delimiter) },
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: SCRIPT_TIMEOUT_MS,
  });
  const [stdout, stderr] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'exit')]);
  t.equal(child.exitCode, 0, 'it succeeds', { stderr: stderr.slice(-900) });
  t.match(stdout, expectedOutput(blocks), 'it prints what the page says');
}

function inBackground(command: string, isReady: string): string {
  return `${command.trimEnd()} > kvd.log 2>&1 &
replica=$!
trap 'kill $replica; wait $replica || true' EXIT
until ${isReady} > /dev/null 2>&1; do kill -0 $replica; sleep 0.2; done
`;
}
