/** Runs headless Chromium, and scripts in its pages, using the DevTools protocol over two pipes. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable, Writable } from 'node:stream';
import type { Test } from 'tap';
import { until } from '../../support/kvd-process.js';

export const PROGRAM = ['chromium', 'chromium-browser', 'google-chrome'].find(
  (name) => spawnSync(name, ['--version']).status === 0,
);
/** Value for a test's `skip` option. */
export const NO_BROWSER = PROGRAM === undefined ? 'there is no Chromium' : false;

/** Chromium can reach only 127.0.0.1 and the given host names, which resolve to it. */
function flags(directory: string, names: readonly string[]): string[] {
  const rules = [...names.map((name) => `MAP ${name} 127.0.0.1`), 'MAP * ~NOTFOUND', 'EXCLUDE 127.0.0.1'];
  return [
    '--headless=new',
    '--remote-debugging-pipe',
    // The sandbox does not start as root, and tests run as root in containers.
    '--no-sandbox',
    '--disable-gpu',
    '--disable-dev-shm-usage',
    '--disable-background-networking',
    '--disable-component-update',
    '--no-first-run',
    `--user-data-dir=${directory}`,
    `--host-resolver-rules=${rules.join(',')}`,
    'about:blank',
  ];
}

interface Reply {
  readonly id?: number;
  readonly result?: Readonly<Record<string, unknown>>;
  readonly error?: { readonly message: string };
}

export class Browser {
  readonly #child: ChildProcess;
  readonly #waiting = new Map<number, (reply: Reply) => void>();
  #lastId = 0;
  #received = '';

  constructor(t: Test, names: readonly string[]) {
    const directory = mkdtempSync(join(tmpdir(), 'kvd-browser-'));
    this.#child = spawn(PROGRAM ?? '', flags(directory, names), {
      stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'],
      // Its processes form a process group that is killed as a whole, so none writes to the directory afterwards.
      detached: true,
    });
    const ended = once(this.#child, 'exit');
    (this.#child.stdio[4] as Readable).on('data', (bytes: Buffer) => this.#receive(bytes.toString()));
    t.teardown(async () => {
      if (this.#child.pid !== undefined) process.kill(-this.#child.pid, 'SIGKILL');
      await ended;
      rmSync(directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 100 });
    });
  }

  /** Opens a page as if a user had typed the URL. */
  async open(url: string): Promise<Page> {
    const { targetId } = await this.send('Target.createTarget', { url });
    const { sessionId } = await this.send('Target.attachToTarget', { targetId, flatten: true });
    const page = new Page(this, String(sessionId));
    const isLoaded = `location.href === ${JSON.stringify(url)} && document.readyState === 'complete'`;
    await until(async () => (await page.run(isLoaded)) === true, `the page ${url}`);
    return page;
  }

  async send(method: string, params: object, sessionId?: string): Promise<Readonly<Record<string, unknown>>> {
    const id = ++this.#lastId;
    const replied = new Promise<Reply>((resolve) => this.#waiting.set(id, resolve));
    (this.#child.stdio[3] as Writable).write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    const { result, error } = await replied;
    if (result === undefined) throw new Error(`${method}: ${error?.message}`);
    return result;
  }

  #receive(text: string): void {
    const messages = `${this.#received}${text}`.split('\0');
    this.#received = messages.pop() ?? '';
    for (const message of messages) {
      const reply: Reply = JSON.parse(message);
      this.#waiting.get(reply.id ?? 0)?.(reply);
    }
  }
}

export class Page {
  constructor(
    readonly browser: Browser,
    readonly sessionId: string,
  ) {}

  /** Evaluates a script in the page and returns its value, awaiting it if it is a promise. */
  async run(script: string): Promise<unknown> {
    const params = { expression: script, awaitPromise: true, returnByValue: true };
    const { result, exceptionDetails } = await this.browser.send('Runtime.evaluate', params, this.sessionId);
    if (exceptionDetails !== undefined) throw new Error(JSON.stringify(exceptionDetails));
    return typeof result === 'object' && result !== null ? Reflect.get(result, 'value') : undefined;
  }
}
