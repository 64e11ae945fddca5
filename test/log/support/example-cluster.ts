/** Runs replicas of a program that is built like docs/examples, from the packed file and outside the checkout. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  cpSync,
  createWriteStream,
  openSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { get } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';
import type { MachineStatus } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { root } from '../../support/cluster.js';
import { http, peersOf, until } from '../../support/kvd-process.js';

/** Returns a project that has kvd and `packages` installed, with the examples and the programs of this folder. */
export function installProject(t: Test, ...packages: string[]): string {
  const project = mkdtempSync(path.join(tmpdir(), 'kvd-log-project-'));
  t.teardown(() => rmSync(project, { recursive: true, force: true }));
  execFileSync('npm', ['run', '--silent', 'pack', '--', '--out', project], { cwd: root, stdio: 'pipe' });
  const archive = readdirSync(project).find((name) => /^kvd-\d/.test(name));
  writeFileSync(path.join(project, 'package.json'), '{ "private": true }');
  execFileSync('npm', ['install', '--no-audit', '--no-fund', `./${archive}`, ...packages], {
    cwd: project,
    stdio: 'pipe',
  });
  cpSync(path.join(project, 'node_modules/kvd/docs/examples'), project, { recursive: true });
  for (const name of ['guest.mjs', 'large-machine.mjs'])
    cpSync(path.join(import.meta.dirname, name), path.join(project, name));
  return project;
}

const INITIAL_MEMBERS = 3;
const REPLICAS_MAX = 4;

/** Replicas 1 to 3 bootstrap the cluster, and replica 4 joins it. */
export class ExampleCluster {
  /** Everything that the replicas have printed there. */
  stderr = '';
  isClosed = false;
  readonly #children = new Map<number, ChildProcess>();

  private constructor(
    private readonly program: string,
    private readonly flags: readonly string[],
    private readonly ports: readonly number[],
  ) {}

  static async start(t: Test, program: string, flags: readonly string[]): Promise<ExampleCluster> {
    const cluster = new ExampleCluster(program, flags, await freePorts(2 * REPLICAS_MAX));
    t.teardown(() => {
      cluster.isClosed = true;
      return cluster.kill(...cluster.running);
    });
    await cluster.start(1, 2, 3);
    await cluster.untilVoting();
    return cluster;
  }

  get running(): number[] {
    return [...this.#children.keys()];
  }

  async start(...ids: number[]): Promise<void> {
    const initial = this.ports.slice(0, INITIAL_MEMBERS);
    for (const id of ids) {
      const members =
        id <= INITIAL_MEMBERS
          ? [`--peers=${peersOf(initial)}`]
          : [`--join=${initial.map((port) => `127.0.0.1:${port}`).join()}`, `--listen=${this.addressOf(id)}`];
      this.#spawn(id, members);
    }
    for (const id of ids) await this.#untilOpen(id);
  }

  /** Starts a replica with these flags in place of `peers` and `join`. */
  async startWith(id: number, ...flags: string[]): Promise<void> {
    this.#spawn(id, flags);
    await this.#untilOpen(id);
  }

  /** The address for its peers. */
  addressOf(id: number): string {
    return `127.0.0.1:${this.ports[id - 1]}`;
  }

  /** Streams a backup of the replica into a file. */
  async backUp(id: number, file: string): Promise<void> {
    const [response] = await once(get(this.urlOf(id, '/backup')), 'response');
    await pipeline(response, createWriteStream(file));
  }

  /** Replaces the replica's log with a backup, and keeps the machine's own files. Returns the index. */
  restore(id: number, file: string): number {
    rmSync(path.join(this.#data(id), 'kvd-log'), { recursive: true });
    const program = path.join(path.dirname(this.program), 'restore.mjs');
    const input = openSync(file, 'r');
    const output = execFileSync(process.execPath, [program, this.#data(id)], {
      stdio: [input],
      encoding: 'utf8',
    });
    closeSync(input);
    return Number(output.split(' ').at(-1));
  }

  /** Makes the replica, which is down, a cluster of one. Returns the index. */
  recover(id: number): number {
    const program = `import { recoverLog } from 'kvd/log';
      console.log((await recoverLog({ data: process.argv[1] })).index);`;
    const args = ['--input-type=module', '--eval', program, this.#data(id)];
    return Number(
      execFileSync(process.execPath, args, { cwd: path.dirname(this.program), encoding: 'utf8' }),
    );
  }

  urlOf(id: number, route: string): string {
    return `http://127.0.0.1:${this.#httpPort(id)}${route}`;
  }

  async kill(...ids: number[]): Promise<void> {
    const children = ids.flatMap((id) => this.#children.get(id) ?? []);
    for (const child of children) child.kill('SIGKILL');
    await Promise.all(children.map((child) => once(child, 'close')));
  }

  /** Removes the replica's data and its events. */
  wipe(id: number): void {
    for (const suffix of ['', '.log']) rmSync(this.#data(id) + suffix, { recursive: true });
  }

  events(id: number): string {
    const file = `${this.#data(id)}.log`;
    return existsSync(file) ? readFileSync(file, 'utf8') : '';
  }

  /** A POST if there is a body. @throws Error with `status`, which is 0 without a response */
  async call<T>(id: number, route: string, body?: unknown, key?: string): Promise<T> {
    const { status, text } = await http(this.#httpPort(id), body === undefined ? 'GET' : 'POST', route, {
      body: JSON.stringify(body),
      headers: key === undefined ? {} : { 'idempotency-key': key },
      signal: AbortSignal.timeout(300_000),
    });
    if (status !== 200) throw Object.assign(new Error(text), { status });
    return JSON.parse(text) as T;
  }

  status(id: number): Promise<MachineStatus | null> {
    return this.call<MachineStatus>(id, '/status').catch(() => null);
  }

  /** Waits until every running replica is an up-to-date voter. Returns the leader. */
  async untilVoting(): Promise<number> {
    let leader = 0;
    await this.until(async () => {
      const all = await Promise.all(this.running.map((id) => this.status(id)));
      leader = all.find((each) => each?.role === 'leader')?.id ?? 0;
      return all.every(
        (each) => each?.ready && each.leader === leader && ['leader', 'follower'].includes(each.role),
      );
    }, 'all replicas to vote');
    return leader;
  }

  until(condition: () => boolean | Promise<boolean>, what: string): Promise<void> {
    return until(condition, what, () =>
      [this.stderr, ...this.running.map((id) => this.events(id).slice(-1_500))].join('\n'),
    );
  }

  #spawn(id: number, members: readonly string[]): void {
    const own = [
      `--id=${id}`,
      `--http=${this.#httpPort(id)}`,
      `--data=${this.#data(id)}`,
      `--log=${this.#data(id)}.log`,
    ];
    const child = spawn(process.execPath, [this.program, ...own, ...members, ...this.flags]);
    child.stderr.on('data', (chunk) => (this.stderr += chunk));
    child.once('close', () => this.#children.delete(id));
    this.#children.set(id, child);
  }

  #untilOpen(id: number): Promise<void> {
    return this.until(async () => (await this.status(id)) !== null, `replica ${id} to open`);
  }

  #data(id: number): string {
    return `${this.program}.${id}`;
  }

  #httpPort(id: number): number {
    return this.ports[REPLICAS_MAX + id - 1] ?? 0;
  }
}
