/** Runs replicas of a program that is built like docs/examples, from the packed file and outside the checkout. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { MachineStatus } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { jsonLines, kvctlBin, root, runProgram } from '../../support/cluster.js';
import { peersOf, until } from '../../support/kvd-process.js';
import { sharedBuild } from '../../support/shared-build.js';
import { call } from './admin.js';

/** Returns a project that has kvd installed, with the examples and the programs of this folder. */
export function installProject(t: Test): string {
  const project = mkdtempSync(path.join(tmpdir(), 'kvd-log-project-'));
  t.teardown(() => rmSync(project, { recursive: true, force: true }));
  cpSync(sharedBuild('project', packAndInstall), project, { recursive: true, verbatimSymlinks: true });
  cpSync(path.join(project, 'node_modules/kvd/docs/examples'), project, { recursive: true });
  for (const name of ['guest.mjs', 'large-machine.mjs', 'simulate-inventory.mjs', 'paying-client.mjs'])
    cpSync(path.join(import.meta.dirname, name), path.join(project, name));
  return project;
}

function packAndInstall(project: string): void {
  execFileSync('npm', ['run', '--silent', 'pack', '--', '--out', project], { cwd: root, stdio: 'pipe' });
  const archive = readdirSync(project).find((name) => /^kvd-\d/.test(name));
  writeFileSync(path.join(project, 'package.json'), '{ "private": true }');
  execFileSync('npm', ['install', '--no-audit', '--no-fund', `./${archive}`], {
    cwd: project,
    stdio: 'pipe',
  });
}

const INITIAL_MEMBERS = 3;
const REPLICAS_MAX = 4;

/** The files that the replicas and kvctl use for TLS. */
export interface TlsFiles {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

export function createCertificates(project: string): TlsFiles {
  const directory = path.join(project, 'tls');
  execFileSync(process.execPath, [kvctlBin, 'cert', 'create', '--dir', directory, '--hosts', '127.0.0.1'], {
    stdio: 'pipe',
  });
  const file = (name: string): string => path.join(directory, name);
  return { ca: file('ca.pem'), cert: file('127.0.0.1.pem'), key: file('127.0.0.1.key') };
}

type ReplicaStatus = Pick<MachineStatus, 'id' | 'role' | 'ready' | 'leader' | 'index' | 'snapshotIndex'>;

/** Replicas 1 to 3 bootstrap the cluster, and replica 4 joins it. */
export class ExampleCluster {
  /** Everything that the replicas have printed there. */
  stderr = '';
  isClosed = false;
  /** Further flags of single replicas, for their next start. */
  readonly flagsOf = new Map<number, readonly string[]>();
  /** A TLS handshake for each command would make a load slow. */
  readonly #agent: http.Agent;
  readonly #children = new Map<number, ChildProcess>();

  private constructor(
    private readonly program: string,
    private readonly flags: readonly string[],
    private readonly ports: readonly number[],
    private readonly tls: TlsFiles | undefined,
  ) {
    this.#agent = new (tls === undefined ? http : https).Agent({ keepAlive: true });
  }

  static async start(...args: Parameters<typeof ExampleCluster.create>): Promise<ExampleCluster> {
    const cluster = await ExampleCluster.create(...args);
    await cluster.start(1, 2, 3);
    await cluster.untilVoting();
    return cluster;
  }

  /** No replica runs yet. */
  static async create(
    t: Test,
    program: string,
    flags: readonly string[],
    tls?: TlsFiles,
  ): Promise<ExampleCluster> {
    const cluster = new ExampleCluster(program, flags, await freePorts(REPLICAS_MAX), tls);
    t.teardown(() => {
      cluster.isClosed = true;
      return cluster.kill(...cluster.running);
    });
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

  /** Runs the installed kvctl against a replica. Returns its JSON lines. @throws Error unless it succeeds */
  kvctl(id: number, ...args: string[]): Promise<Record<string, unknown>[]> {
    const tls = Object.entries(this.tls ?? {}).map(([name, file]) => `--tls-${name}=${file}`);
    return this.kvctlOffline(...args, `--endpoints=${this.addressOf(id)}`, '--timeout=60000', ...tls);
  }

  /** Runs a command of the installed kvctl that works on files. */
  async kvctlOffline(...args: string[]): Promise<Record<string, unknown>[]> {
    const program = path.join(path.dirname(this.program), 'node_modules/kvd/bin/kvctl');
    const result = await runProgram(program, [...args, '--output=json']);
    if (result.code !== 0) throw new Error(`kvctl ${args.join(' ')}: ${result.stdout}${result.stderr}`);
    return jsonLines(result);
  }

  /** Adds the replica `id` through the member `at`, once it has connected to the leader. */
  async addMember(at: number, id: number): Promise<void> {
    await this.until(
      async () => (await this.kvctl(at, 'member', 'list')).some((each) => each['id'] === id),
      `replica ${id} to connect`,
    );
    await this.kvctl(at, 'member', 'add', String(id));
  }

  /** Replaces the replica's log with a backup, and keeps the machine's own files. Returns the index. */
  async restore(id: number, file: string): Promise<number> {
    rmSync(path.join(this.dataOf(id), 'kvd-log'), { recursive: true });
    const [restored] = await this.kvctlOffline('snapshot', 'restore', file, `--data=${this.dataOf(id)}`);
    return Number(restored?.['index']);
  }

  /** Makes the replica, which is down, a cluster of one. Returns the index. */
  recover(id: number): number {
    const program = `import { recoverLog } from 'kvd/log';
      console.log((await recoverLog({ data: process.argv[1] })).index);`;
    const args = ['--input-type=module', '--eval', program, this.dataOf(id)];
    return Number(
      execFileSync(process.execPath, args, { cwd: path.dirname(this.program), encoding: 'utf8' }),
    );
  }

  dataOf(id: number): string {
    return `${this.program}.${id}`;
  }

  urlOf(id: number, route: string): string {
    return `http://${this.addressOf(id)}${route}`;
  }

  async kill(...ids: number[]): Promise<void> {
    const children = ids.flatMap((id) => this.#children.get(id) ?? []);
    for (const child of children) child.kill('SIGKILL');
    await Promise.all(children.map((child) => once(child, 'close')));
  }

  /** Removes the replica's data and its events. */
  wipe(id: number): void {
    for (const suffix of ['', '.log']) rmSync(this.dataOf(id) + suffix, { recursive: true });
  }

  events(id: number): string {
    const file = `${this.dataOf(id)}.log`;
    return existsSync(file) ? readFileSync(file, 'utf8') : '';
  }

  /** Returns the command's result. @throws Error with `status`, which is 0 without a response */
  submit<T>(id: number, command: unknown, key?: string): Promise<T> {
    return this.#post(id, 'commands', command, key === undefined ? {} : { 'idempotency-key': key });
  }

  query<T>(id: number, name: string, args?: unknown): Promise<T> {
    return this.#post(id, `queries/${name}`, args, { 'kvd-timeout-ms': '60000' });
  }

  /** Sends the replica a signal that does not end it. */
  signal(id: number, signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.#children.get(id)?.kill(signal);
  }

  async #post<T>(id: number, route: string, body: unknown, headers: Record<string, string>): Promise<T> {
    const options = {
      ...this.#pems,
      agent: this.#agent,
      method: 'POST',
      body: JSON.stringify(body),
      headers,
    };
    const { status, text } = await call(this.addressOf(id), `/v1/log/${route}`, options).catch(
      (error: unknown) => ({
        status: 0,
        text: String(error),
      }),
    );
    if (status !== 200) throw Object.assign(new Error(text), { status });
    return (JSON.parse(text) as { result: T }).result;
  }

  get #pems(): Record<string, Buffer> {
    return Object.fromEntries(
      Object.entries(this.tls ?? {}).map(([name, file]) => [name, readFileSync(file)]),
    );
  }

  async status(id: number): Promise<ReplicaStatus | null> {
    const response = await call(this.addressOf(id), '/v1/status', this.#pems).catch(() => null);
    return response?.status === 200 ? (JSON.parse(response.text) as ReplicaStatus) : null;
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
      `--data=${this.dataOf(id)}`,
      `--log=${this.dataOf(id)}.log`,
      '--admin=true',
      ...(this.tls
        ? [`--tlsCa=${this.tls.ca}`, `--tlsCert=${this.tls.cert}`, `--tlsKey=${this.tls.key}`]
        : []),
    ];
    const options = optionsIn([...own, ...members, ...this.flags, ...(this.flagsOf.get(id) ?? [])]);
    const child = spawn(process.execPath, [this.program, JSON.stringify(options)]);
    child.stderr.on('data', (chunk) => (this.stderr += chunk));
    child.once('close', () => this.#children.delete(id));
    this.#children.set(id, child);
  }

  #untilOpen(id: number): Promise<void> {
    return this.until(async () => (await this.status(id)) !== null, `replica ${id} to open`);
  }
}

/** Turns `--name=value` into the options of openLog(). */
function optionsIn(flags: readonly string[]): object {
  return Object.fromEntries(
    flags.map((flag) => {
      const [, name = '', value = ''] = /^--(\w+)=(.*)$/.exec(flag) ?? [];
      return [name, /^(\d+|true)$/.test(value) ? JSON.parse(value) : value];
    }),
  );
}
