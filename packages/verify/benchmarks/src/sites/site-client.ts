/** Starts the process of the client at one site (client-process.ts), and runs tasks in it, one at a time. */
import type { ChildProcess } from 'node:child_process';
import { killAndWait } from '@kvd/processes';
import type { Sandbox } from '../harness/sandbox.js';
import type { ClientTasks } from './client-tasks.js';
import type { Site } from './layouts.js';

export interface ClientSettings {
  readonly site: Site;
  readonly endpoints: readonly string[];
  /** For the port of each replica, the port of the proxy that leads there from this site. */
  readonly proxyPorts: Readonly<Record<number, number>>;
}

export interface TaskRequest {
  readonly task: keyof ClientTasks;
  readonly args: readonly unknown[];
}

export type TaskResponse = { readonly result: unknown } | { readonly error: string };

export class SiteClient {
  private constructor(
    readonly site: Site,
    private readonly child: ChildProcess,
  ) {}

  /** Resolves when the client has connected. */
  static async start(sandbox: Sandbox, settings: ClientSettings): Promise<SiteClient> {
    const child = sandbox.fork(new URL('client-process.js', import.meta.url), [JSON.stringify(settings)]);
    const client = new SiteClient(settings.site, child);
    await client.nextResult();
    return client;
  }

  async run<Task extends keyof ClientTasks>(
    task: Task,
    ...args: Parameters<ClientTasks[Task]>
  ): Promise<Awaited<ReturnType<ClientTasks[Task]>>> {
    this.child.send({ task, args } satisfies TaskRequest);
    return (await this.nextResult()) as Awaited<ReturnType<ClientTasks[Task]>>;
  }

  stop(): Promise<void> {
    return killAndWait(this.child);
  }

  private nextResult(): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const onExit = (): void => reject(new Error(`the client in ${this.site} exited`));
      this.child.once('exit', onExit);
      this.child.once('message', (response: TaskResponse) => {
        this.child.off('exit', onExit);
        if ('error' in response) reject(new Error(`the client in ${this.site} failed: ${response.error}`));
        else resolve(response.result);
      });
    });
  }
}
