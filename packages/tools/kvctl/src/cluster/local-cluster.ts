/**
 * Manages the kvd processes of a local cluster: starts, signals, stops and wipes them. Processes are found by their pid
 * files, including those that another kvctl started.
 *
 *     DIR/cluster.json     the layout
 *     DIR/delays.json      the delays of the links between the replicas, with --rtt
 *     DIR/replica-N/       data directory of replica N
 *     DIR/replica-N.pid    its pid file, while it runs
 *     DIR/replica-N.cut    a second pid file, which exists while the replica is partitioned from the others
 *     DIR/replica-N.log    its stdout and stderr
 *
 * A local cluster runs on this machine, for `kvctl cluster` and `npm start`. Its layout says which replicas exist, with
 * their ports and flags. Initial members bootstrap the cluster with --peers; `joined` replicas were added later, with
 * --join. A witness is a member that votes but stores no keys.
 */
import type { TlsDialler } from '@kvd/client';
import { hasExited, listenError, readLogTail, replicaEnvironment, spawnWithLog } from '@kvd/processes';
import { type JsonFields, MEMORY_SETTINGS, messageOf } from '@kvd/store-protocol';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { CliError, refused, unavailable, usage } from '../errors.js';
import { type HttpCallResponse, httpCall, HttpError, parseObject } from '../http.js';
import { makeDirectory } from '../io/files.js';
import { kvdBin } from '../paths.js';
import { fetchReplicaReports, type ReplicaReport } from '../replicas.js';
import { pollUntil } from '../stop.js';
import { HOST, type JoinedReplica, type Layout, readLayout, siteOf, writeLayout } from './layout.js';
import { readProcessFile, removeProcessFile, writeProcessFile } from './process-file.js';
import { Secrets } from './secrets.js';
import { checkSiteOfNewReplica } from './topology.js';

export interface ReplicaProcess {
  readonly id: number;
  readonly address: string;
  /** Absent if the cluster has no sites. */
  readonly site?: string;
  readonly pid: number | null;
  /** `cut-off`: running, but partitioned from the other replicas. */
  readonly state: 'running' | 'paused' | 'cut-off' | 'stopped';
}

/** How long to wait for a replica to become ready. */
export interface ReadyWait {
  readonly timeoutMs: number;
  /**
   * If false, the timeout starts only once the replica listens. Before that it verifies its disk, which takes longer
   * with more data.
   */
  readonly includesStartup: boolean;
}

type Signal = 'SIGKILL' | 'SIGSTOP' | 'SIGCONT' | 'SIGTERM';

/**
 * How long to wait for a port to become free. A killed process holds its port until its last thread has exited, and
 * that thread may still be writing to disk.
 */
const PORT_FREE_MS = 3_000;
/** How long a responding replica is given to catch up and to regain its vote. */
const CATCH_UP_MS = 5_000;
const POLL_MS = 50;
/** For checks that send no request: whether a port is free, or a process has exited. */
const FAST_POLL_MS = 10;
/** The timeout of one status request. */
const STATUS_TIMEOUT_MS = 1_000;
/** How long to wait for a replica to learn that authentication is enabled. The next heartbeat usually tells it. */
const AUTH_ENABLED_TIMEOUT_MS = 15_000;
/** kvd exits within 5 s of SIGTERM. This leaves a margin for a busy machine. */
const STOP_TIMEOUT_MS = 10_000;
const LOG_TAIL_LINES = 3;

/**
 * The environment variable that marks a replica as managed by kvctl. Its console may then inject faults into this
 * cluster.
 */
const LOCAL_CLUSTER_VARIABLE = 'KVD_LOCAL_CLUSTER';

/** An exit code of kvd. */
const BAD_USAGE = 2;

const EXIT_MEANINGS: Readonly<Record<number, string>> = {
  [BAD_USAGE]: 'usage error, or the initial members differ from those in its data directory',
  3: 'its data directory belongs to another replica or is locked',
  4: 'its storage failed',
  5: 'its port is in use',
  6: 'it was removed from the cluster',
};

export class LocalCluster {
  /** The processes that this kvctl spawned. Only their exit codes can be known. */
  private readonly children = new Map<number, ChildProcess>();

  constructor(
    readonly dir: string,
    public layout: Layout,
  ) {}

  /** The certificates and the admin token of the cluster, or null if it uses neither TLS nor tokens. */
  get secrets(): Secrets | null {
    return this.layout.secure ? new Secrets(this.dir) : null;
  }

  get tls(): TlsDialler | null {
    return this.secrets?.tls ?? null;
  }

  /**
   * Enables authentication if the cluster is configured as secure. Resolves when no replica accepts unauthenticated
   * clients any more.
   */
  async enableAuth(): Promise<void> {
    const { secrets } = this;
    if (secrets === null) return;
    await secrets.enableAuth(this.addresses, this.pathOf(this.ids[0] ?? 1));
    await Promise.all(this.idsOf('running').map((id) => this.waitForAuth(id)));
  }

  /** A follower learns slightly later than the leader that authentication is enabled. */
  private async waitForAuth(id: number): Promise<void> {
    const isDone = await pollUntil(AUTH_ENABLED_TIMEOUT_MS, async () => {
      if (this.processOf(id).state !== 'running') return true;
      const { role, needsToken } = await this.status(id).catch((): JsonFields => ({}));
      // A witness, or a replica that is still bootstrapping, has no state in which this would be recorded.
      return needsToken === true || role === 'witness' || role === 'learner';
    });
    if (!isDone) throw unavailable(`replica ${id} does not require authentication yet`);
  }

  /** The ids of all replicas, running or not, except those removed from the membership, which would exit at once. */
  get ids(): number[] {
    const everyId = [...this.initialMembers, ...this.layout.joined.map(({ id }) => id)];
    return everyId.filter((id) => !this.isRemoved(id));
  }

  private get initialMembers(): number[] {
    return Array.from({ length: this.layout.replicas }, (_, index) => index + 1);
  }

  /** kvd leaves the file `removed` in its data directory when it is removed from the membership. */
  private isRemoved(id: number): boolean {
    return existsSync(path.join(this.pathOf(id), 'removed'));
  }

  get addresses(): string[] {
    return this.ids.map((id) => this.addressOf(id));
  }

  addressOf(id: number): string {
    return `${HOST}:${this.layout.port + id - 1}`;
  }

  save(layout: Layout): void {
    this.layout = layout;
    writeLayout(this.dir, layout);
  }

  /** Picks up replicas that another kvctl has added. A damaged cluster.json is ignored until the next start. */
  reload(): void {
    try {
      this.layout = readLayout(this.dir) ?? this.layout;
    } catch (error) {
      if (!(error instanceof CliError)) throw error;
    }
  }

  processOf(id: number): ReplicaProcess {
    const processRecord = readProcessFile(this.pathOf(id, '.pid'));
    const isPartitioned =
      processRecord?.state === 'running' && readProcessFile(this.pathOf(id, '.cut')) !== null;
    const state = isPartitioned ? 'cut-off' : (processRecord?.state ?? 'stopped');
    const site = siteOf(this.layout, id);
    const pid = processRecord?.pid ?? null;
    return { id, address: this.addressOf(id), pid, state, ...(site !== undefined && { site }) };
  }

  /** Records whether a replica is partitioned from the others. The record is valid only while its process runs. */
  recordPartition(id: number, isPartitioned: boolean): void {
    const { pid } = this.processOf(id);
    if (isPartitioned && pid !== null) writeProcessFile(this.pathOf(id, '.cut'), pid);
    else removeProcessFile(this.pathOf(id, '.cut'));
  }

  processes(): ReplicaProcess[] {
    return this.ids.map((id) => this.processOf(id));
  }

  /** The ids of the replicas whose process is in one of these states. */
  idsOf(...states: readonly ReplicaProcess['state'][]): number[] {
    return this.ids.filter((id) => states.includes(this.processOf(id).state));
  }

  get isDown(): boolean {
    return this.ids.every((id) => this.isStopped(id));
  }

  private isStopped(id: number): boolean {
    return this.processOf(id).state === 'stopped';
  }

  /** The status of the replicas, as reported by those that are running. */
  reports(timeoutMs = STATUS_TIMEOUT_MS): Promise<ReplicaReport[]> {
    return fetchReplicaReports(
      this.idsOf('running').map((id) => this.addressOf(id)),
      timeoutMs,
      undefined,
      this.tls,
    );
  }

  /** @throws CliError usage when there is no such replica */
  checkReplicaId(id: number): number {
    if (this.ids.includes(id)) return id;
    const removed = this.isRemoved(id) ? ': it was removed from the cluster' : '';
    throw usage(`there is no replica ${id}${removed}; this cluster has replicas ${this.ids.join(', ')}`);
  }

  /**
   * Adds a replica to the layout without starting it. Ids are not reused.
   * @throws CliError if no port is left, or if the site does not suit the cluster
   */
  add(witness: boolean, site?: string): number {
    const { replicas, port, joined, topology } = this.layout;
    checkSiteOfNewReplica(topology, site);
    const id = 1 + Math.max(replicas, ...joined.map((each) => each.id));
    if (port + id - 1 > 65_535) throw refused(`no port is available for replica ${id}`);
    this.save({ ...this.layout, joined: [...joined, { id, witness, ...(site !== undefined && { site }) }] });
    return id;
  }

  /** Starts replicas. @throws CliError when a port is taken */
  async start(ids: readonly number[]): Promise<void> {
    for (const id of ids) await this.checkPort(id);
    await this.secrets?.prepare();
    for (const id of ids) this.spawn(id);
  }

  /**
   * Resolves when the replica serves requests. Also resolves if a joining replica has found the cluster, if a
   * responding replica has had CATCH_UP_MS to catch up, or if `signal` aborts.
   * @throws CliError if the replica exits or the wait times out
   */
  async waitReady(
    id: number,
    { timeoutMs, includesStartup }: ReadyWait,
    signal?: AbortSignal,
  ): Promise<void> {
    let deadlineMs = performance.now() + timeoutMs;
    let reason = 'no response yet';
    let catchUpDeadlineMs = Number.POSITIVE_INFINITY;
    const onStillStarting = (): void => {
      if (!includesStartup) deadlineMs = performance.now() + timeoutMs;
    };
    while (!signal?.aborted) {
      if (this.isStopped(id)) throw await this.exitError(id);
      try {
        const response = await this.httpGet(id, '/readyz');
        const { role, clusterId, starting, ready } = await this.status(id);
        // The role `founding` means that the replica is still bootstrapping. Until it has the initial membership, the
        // cluster cannot tolerate the loss of any member, so keep waiting.
        const isBootstrapped = role !== 'founding';
        if (response.status === 200 && isBootstrapped) return;
        // The status says `ready`, but /readyz fails: the replica is lagging or has no vote. Wait only for a limited
        // time, because with --readmit manual, a replica that lost its disk regains its vote only through an operator.
        if (ready === true && isBootstrapped)
          catchUpDeadlineMs = Math.min(catchUpDeadlineMs, performance.now() + CATCH_UP_MS);
        if (performance.now() > catchUpDeadlineMs) return;
        // A joining replica serves no requests until it is a member, and a witness has no state to query.
        const knowsCluster = (role === 'learner' || role === 'witness') && clusterId !== '';
        if (knowsCluster && this.findJoinedReplica(id) !== undefined) return;
        if (starting === true) onStillStarting();
        reason = response.status === 200 ? 'the cluster is being bootstrapped' : response.body.trim();
      } catch (error) {
        reason = messageOf(error);
        // A refused connection means that the replica does not listen yet.
        if (error instanceof HttpError && error.isRefused) onStillStarting();
      }
      if (performance.now() > deadlineMs)
        throw unavailable(`replica ${id} is running, but is not ready: ${reason}`);
      await sleep(POLL_MS);
    }
  }

  private async status(id: number): Promise<JsonFields> {
    return parseObject((await this.httpGet(id, '/v1/status')).body);
  }

  private httpGet(id: number, urlPath: string): Promise<HttpCallResponse> {
    // Send no token: a replica that is not yet a member cannot verify one, and reports its role to unauthenticated
    // clients.
    const requestOptions = { tls: this.tls, headers: { authorization: '' } };
    return httpCall('GET', this.addressOf(id), urlPath, STATUS_TIMEOUT_MS, undefined, requestOptions);
  }

  private findJoinedReplica(id: number): JoinedReplica | undefined {
    return this.layout.joined.find((joined) => joined.id === id);
  }

  /** Sends a signal. @throws CliError refused when the replica does not run */
  signal(id: number, name: Signal): void {
    if (!this.trySignal(id, name)) throw refused(`replica ${id} is not running`);
  }

  /** Returns false when the replica does not run. */
  trySignal(id: number, name: Signal): boolean {
    const processRecord = readProcessFile(this.pathOf(id, '.pid'));
    if (processRecord === null) return false;
    try {
      return process.kill(processRecord.pid, name);
    } catch {
      return false;
    }
  }

  /** Kills the replica (kill -9) and waits until it is gone. */
  async kill(id: number): Promise<void> {
    this.signal(id, 'SIGKILL');
    await this.waitForExit(id);
  }

  /** Stops the replica if it is running. Returns false if it did not exit and had to be killed. */
  async stop(id: number): Promise<boolean> {
    this.trySignal(id, 'SIGTERM');
    // A paused process gets SIGTERM only when it continues.
    this.trySignal(id, 'SIGCONT');
    if (await this.waitForExit(id)) return true;
    this.trySignal(id, 'SIGKILL');
    await this.waitForExit(id);
    return false;
  }

  /** Returns the replicas that had to be killed. */
  async stopAll(): Promise<number[]> {
    return (await Promise.all(this.ids.map(async (id) => ((await this.stop(id)) ? [] : [id])))).flat();
  }

  /** Kills a replica and removes its data, as if its disk were lost. It stays down until it is restarted. */
  async wipe(id: number): Promise<void> {
    if (!this.isStopped(id)) await this.kill(id);
    if (!this.isStopped(id)) throw refused(`replica ${id} is running: kill it before wiping its disk`);
    rmSync(this.pathOf(id), { recursive: true, force: true });
  }

  hasData(): boolean {
    return this.ids.some((id) => existsSync(this.pathOf(id)));
  }

  private spawn(id: number): void {
    makeDirectory(this.dir);
    const peerFlags = this.peerFlags(id);
    const extraFlags = peerFlags.includes('--peers')
      ? this.layout.flags
      : withoutBootstrapOptions(this.layout.flags);
    const identityFlags = ['--id', String(id), ...peerFlags, '--data', this.pathOf(id)];
    const site = siteOf(this.layout, id);
    if (site !== undefined) identityFlags.push('--site', site);
    // Port 0 means that the cluster has no etcd API.
    const { etcd: firstEtcdPort } = this.layout;
    const etcdFlags = firstEtcdPort === 0 ? [] : ['--etcd', `${HOST}:${firstEtcdPort + id - 1}`];
    const flags = [...identityFlags, ...(this.secrets?.kvdFlags ?? []), ...etcdFlags, ...extraFlags];
    const child = spawnWithLog(process.execPath, [kvdBin, ...flags], this.pathOf(id, '.log'), {
      detached: true,
      // MEMORY_SETTINGS tune malloc. The user's environment overrides them.
      env: {
        ...MEMORY_SETTINGS,
        ...replicaEnvironment(),
        ...daemonVariables(),
        [LOCAL_CLUSTER_VARIABLE]: this.dir,
      },
    });
    child.unref();
    this.children.set(id, child);
    if (child.pid === undefined) throw refused(`replica ${id}: cannot run ${kvdBin}`);
    writeProcessFile(this.pathOf(id, '.pid'), child.pid);
  }

  /** The flags by which a replica finds its peers. */
  private peerFlags(id: number): string[] {
    const joined = this.findJoinedReplica(id);
    const others = this.ids.filter((other) => other !== id);
    const isUsed = (each: number): boolean => existsSync(path.join(this.pathOf(each), 'identity.json'));
    // Once the cluster has grown, a sole founder refuses its --peers. Only its directory knows if the others are members yet.
    const mayHaveGrown = joined === undefined && this.layout.replicas === 1 && this.layout.joined.length > 0;
    if (mayHaveGrown && isUsed(id)) return ['--advertise', this.addressOf(id)];
    if (joined === undefined && !(mayHaveGrown && others.some(isUsed)))
      return ['--peers', this.initialMembers.map((peer) => `${peer}=${this.addressOf(peer)}`).join(',')];
    const join = [
      '--join',
      others.map((other) => this.addressOf(other)).join(','),
      '--listen',
      this.addressOf(id),
    ];
    return joined?.witness === true ? [...join, '--witness'] : join;
  }

  private async checkPort(id: number): Promise<void> {
    if (!this.isStopped(id)) throw refused(`replica ${id} is already running`);
    const port = this.layout.port + id - 1;
    const isInUse = async (): Promise<boolean> => {
      const error = await listenError(port);
      if (error === null || error.code === 'EADDRINUSE') return error !== null;
      throw refused(
        `replica ${id}: port ${port} cannot be used: ${error.message}; choose another with --port`,
      );
    };
    if (!(await pollUntil(PORT_FREE_MS, async () => !(await isInUse()), FAST_POLL_MS)))
      throw refused(`replica ${id}: port ${port} is in use by another program; choose another with --port`);
  }

  private async waitForExit(id: number): Promise<boolean> {
    const hasExited = await pollUntil(STOP_TIMEOUT_MS, () => this.isStopped(id), FAST_POLL_MS);
    if (hasExited) removeProcessFile(this.pathOf(id, '.pid'));
    return hasExited;
  }

  /** A usage error of kvd is reported as a usage error of kvctl, because the flags came from the user. */
  private async exitError(id: number): Promise<CliError> {
    const child = this.children.get(id);
    // Node.js reports the exit code a moment after the process has ended.
    if (child !== undefined && !hasExited(child))
      await Promise.race([once(child, 'exit'), sleep(STATUS_TIMEOUT_MS)]);
    const code = child?.exitCode ?? null;
    const exitCause =
      child?.signalCode ??
      (code === null ? 'for an unknown reason' : `exit ${code} (${EXIT_MEANINGS[code] ?? 'failed'})`);
    const tail = readLogTail(this.pathOf(id, '.log'), LOG_TAIL_LINES);
    const message = `replica ${id} exited: ${exitCause}${tail && `; the end of ${this.pathOf(id, '.log')}:\n${tail}`}`;
    return code === BAD_USAGE ? usage(message) : unavailable(message);
  }

  /** The data directory of a replica, or one of the files beside it. */
  private pathOf(id: number, ending: '' | '.pid' | '.cut' | '.log' = ''): string {
    return path.join(this.dir, `replica-${id}${ending}`);
  }
}

/** kvd options that apply only when a cluster is bootstrapped. A joining replica rejects or ignores them. */
const BOOTSTRAP_OPTIONS = ['--accept-quorum', '--alpha'];

/** Removes those options with their values, whether written `--alpha=N` or `--alpha N`. */
function withoutBootstrapOptions(flags: readonly string[]): string[] {
  return flags.filter(
    (flag, index) =>
      !BOOTSTRAP_OPTIONS.includes(flag.split('=', 1)[0] ?? '') &&
      !BOOTSTRAP_OPTIONS.includes(flags[index - 1] ?? ''),
  );
}

/** The user of kvctl means the `KVD_*` variables for its replicas, except those for TLS, which kvctl sets up itself. */
function daemonVariables(): NodeJS.ProcessEnv {
  return Object.fromEntries(
    Object.entries(process.env).filter(([name]) => /^KVD_(?!TLS_|NODE_OPTIONS$)/.test(name)),
  );
}
