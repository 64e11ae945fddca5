/**
 * Starts real kvd processes for tests, sends them HTTP requests and stops them. Waits are for events, never for a fixed
 * time.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';

export const KVD = fileURLToPath(new URL('../../bin/kvd', import.meta.url));

export function peersOf(ports: readonly number[]): string {
  return ports.map((port, i) => `${i + 1}=127.0.0.1:${port}`).join(',');
}

export class KvdProcess {
  readonly child: ChildProcess;
  /** Resolves with the exit code or the signal when the process exits. */
  readonly ended: Promise<number | string>;
  stdout = '';
  stderr = '';

  constructor(
    t: Test,
    argv: readonly string[],
    env: Readonly<Record<string, string>> = {},
    cwd = process.cwd(),
  ) {
    this.child = spawn(KVD, argv, {
      cwd,
      env: { ...process.env, ...env },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    this.child.stdout?.on('data', (chunk: Buffer) => {
      this.stdout += chunk.toString();
    });
    this.child.stderr?.on('data', (chunk: Buffer) => {
      this.stderr += chunk.toString();
    });
    this.ended = once(this.child, 'close').then(([code, signal]) => code ?? signal);
    t.teardown(() => this.kill('SIGKILL'));
  }

  /**
   * Waits for the ready line.
   * @throws Error with the output on stderr if kvd exits first
   */
  async ready(): Promise<this> {
    const ended = this.ended.then((status) => {
      throw new Error(`kvd ended with ${status}: ${this.stderr}`);
    });
    await Promise.race([
      until(
        () => this.stdout.includes('\n'),
        'the ready line',
        () => this.stderr,
      ),
      ended,
    ]);
    return this;
  }

  /** Waits until the log on stderr matches. It is written asynchronously. */
  waitLogged(pattern: RegExp): Promise<void> {
    return until(
      () => pattern.test(this.stderr),
      `${pattern} in the log`,
      () => this.stderr,
    );
  }

  async kill(signal: NodeJS.Signals): Promise<number | string> {
    this.child.kill(signal);
    return this.ended;
  }
}

/**
 * Polls `condition` until it is true.
 * @throws Error naming `what` after a minute
 */
export async function until(
  condition: () => boolean | Promise<boolean>,
  what: string,
  context: () => string = () => '',
): Promise<void> {
  const deadline = performance.now() + 60_000;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`waited a minute for ${what}; ${context()}`);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

export interface Reply {
  readonly status: number;
  readonly text: string;
  readonly headers: Headers;
}

/** Sends a request. The reply has status 0 if there was no response. */
export async function http(
  port: number,
  method: string,
  path: string,
  init: RequestInit = {},
): Promise<Reply> {
  try {
    const response = await fetch(`http://127.0.0.1:${port}${path}`, { method, ...init });
    return { status: response.status, text: await response.text(), headers: response.headers };
  } catch (error) {
    return { status: 0, text: String(error), headers: new Headers() };
  }
}

export async function status(port: number): Promise<Record<string, unknown>> {
  const { status: code, text } = await http(port, 'GET', '/v1/status');
  return code === 200 ? (JSON.parse(text) as Record<string, unknown>) : {};
}

export async function untilReady(port: number): Promise<void> {
  await until(async () => (await http(port, 'GET', '/readyz')).status === 200, `/readyz of port ${port}`);
}
