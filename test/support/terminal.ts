/** Runs programs on their own pseudo-terminal, created by script(1). */
import { spawn, spawnSync } from 'node:child_process';
import type { Test } from 'tap';

/** True for the script(1) of util-linux; others take different arguments. */
export const HAS_TERMINAL = /util-linux/.test(
  spawnSync('script', ['--version'], { encoding: 'utf8' }).stdout ?? '',
);

export interface Terminal {
  /**
   * Waits until the output matches, then clears the output seen so far. False if the program ended without a
   * match.
   */
  waitForOutput(what: RegExp): Promise<boolean>;
  type(text: string): void;
  /** Resolves with the exit code. */
  readonly ended: Promise<number | null>;
}

/** @param argv program and arguments, without spaces */
export function onTerminal(
  t: Test,
  argv: readonly string[],
  env: Readonly<Record<string, string>> = {},
): Terminal {
  // exec replaces the shell that script starts. The shell would also get the Ctrl-C, and exit as interrupted.
  const child = spawn('script', ['-qec', `exec ${argv.join(' ')}`, '/dev/null'], {
    env: { ...process.env, ...env },
  });
  t.teardown(() => child.kill('SIGKILL'));
  let said = '';
  let changed = (): void => undefined;
  const ended = new Promise<number | null>((resolve) => {
    child.on('error', () => resolve(null));
    child.on('close', resolve);
  });
  child.stdout.on('data', (chunk) => {
    said += chunk;
    changed();
  });
  child.stdin.on('error', () => undefined);
  const waitForOutput = async (what: RegExp): Promise<boolean> => {
    while (!what.test(said)) {
      const more = new Promise<boolean>((resolve) => {
        changed = () => resolve(true);
      });
      if (!(await Promise.race([more, ended.then(() => false)]))) break;
    }
    const isSaid = what.test(said);
    said = '';
    return isSaid;
  };
  return { waitForOutput, ended, type: (text) => void child.stdin.write(text) };
}
