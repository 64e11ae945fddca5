/** Opens logs with a counter in the test's own process. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { type Log, type Machine, openLog, type OpenLogOptions } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { peersOf, until } from '../../support/kvd-process.js';

export const PATIENT = { timeoutMs: 60_000 };

export class Counter implements Machine<number, number> {
  total = 0;

  apply(amount: number): number {
    return (this.total += amount);
  }

  snapshot(): Uint8Array[] {
    return [Buffer.from(String(this.total))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.total = Number(await text(chunks));
  }
}

/** Logs in a temporary directory, which are closed and removed when the test ends. */
export class Counters {
  readonly #directory = mkdtempSync(path.join(tmpdir(), 'kvd-log-'));
  readonly #logs: Log<number, number>[] = [];
  readonly #events = new Map<string, string>();

  constructor(t: Test) {
    t.teardown(async () => {
      await Promise.all(this.#logs.map((log) => log.close()));
      rmSync(this.#directory, { recursive: true, force: true, maxRetries: 5 });
    });
  }

  path(name: string): string {
    return path.join(this.#directory, name);
  }

  async open(
    name: string,
    options: Partial<OpenLogOptions<number, number>> = {},
  ): Promise<Log<number, number>> {
    const log = await openLog({
      data: this.path(name),
      machine: new Counter(),
      log: (line) => this.#events.set(name, `${this.eventsOf(name)}${line}\n`),
      ...options,
    });
    this.#logs.push(log);
    return log;
  }

  /** Bootstraps a cluster in the directories 1 to 3. */
  async openThree(options: Partial<OpenLogOptions<number, number>> = {}) {
    const peers = peersOf(await freePorts(3));
    const open = (id: number) => this.open(`${id}`, { id, peers, ...options });
    return Promise.all([open(1), open(2), open(3)]);
  }

  untilLogged(name: string, pattern: RegExp): Promise<void> {
    return until(
      () => pattern.test(this.eventsOf(name)),
      String(pattern),
      () => this.eventsOf(name),
    );
  }

  eventsOf(name: string): string {
    return this.#events.get(name) ?? '';
  }
}

/** Closes the founder of a cluster of one, and returns the options with which it may add members. */
export async function closeToGrow(
  founder: Pick<Log, 'address' | 'close'>,
): Promise<{ readonly join: string; readonly listen: string }> {
  const listen = founder.address ?? '';
  await founder.close();
  return { join: listen, listen };
}

export async function freeAddress(): Promise<string> {
  const [port] = await freePorts(1);
  return `127.0.0.1:${port}`;
}
