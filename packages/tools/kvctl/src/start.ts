/**
 * The program behind `npm start`: runs a local cluster in the foreground. It starts the replicas, loads the sample data
 * on the first start, reports when the cluster is ready, prints changes in the state of the replicas, and stops all
 * replicas when it receives a signal. It exits when no replica is running.
 *
 * It never restarts a replica on its own. If it is killed (kill -9), its replicas keep running. The next start, and
 * `kvctl cluster down`, find them by their pid files.
 */
import { connect, type KvdClient } from '@kvd/client';
import { setTimeout as sleep } from 'node:timers/promises';
import yargs from 'yargs';
import { etcdPortOf } from './cluster/layout.js';
import { LiveView } from './cluster/live-view.js';
import type { LocalCluster } from './cluster/local-cluster.js';
import { openForStart } from './cluster/open.js';
import { lockClusterDirectory } from './cluster/process-file.js';
import { parseTopology, RTT_HELP, SITES_HELP } from './cluster/topology.js';
import { EXIT, type ExitCode, exitCodeOf, usage } from './errors.js';
import { plural } from './io/bytes.js';
import { exitOnBrokenPipe, Output } from './io/output.js';
import { FileLoad } from './load/file-load.js';
import { dataDir, sampleFile } from './paths.js';
import { leaderOf } from './replicas.js';
import { getToken } from './auth/current-token.js';
import { pollUntil } from './stop.js';

const NO_TIMEOUT = Number.POSITIVE_INFINITY;
const READY_MS = 60_000;
/** How long to wait for slow replicas once a majority is ready. */
const STRAGGLERS_MS = 15_000;
/** The interval at which the replicas' status is polled. */
const STATUS_POLL_MS = 500;

/**
 * `npm start` exits once no replica has been running for this long. `kvctl cluster restart` of a sole replica takes
 * less time.
 */
const RESTART_MS = 3_000;
/** A key that does not exist. Deleting it verifies that the cluster accepts writes. */
const PROBE_KEY = new Uint8Array([0]);

class ForegroundCluster {
  private readonly stopping = new AbortController();
  private readonly view: LiveView;
  private readonly out = new Output('text');

  constructor(private readonly cluster: LocalCluster) {
    this.view = new LiveView(process.stdout, cluster.dir);
  }

  async run(): Promise<ExitCode> {
    const { cluster } = this;
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
      process.on(signal, () => this.stopping.abort());
    // The last resort when this process ends unexpectedly.
    process.on('exit', () => cluster.ids.forEach((id) => cluster.trySignal(id, 'SIGTERM')));
    try {
      await this.start();
      if (!this.stopped) await this.announce();
      await this.showStatusWhileRunning();
    } catch (error) {
      if (!this.stopped) throw error;
    } finally {
      await this.stopAll();
    }
    return EXIT.done;
  }

  /** Prints changes in the replicas' status until a signal arrives or no replica is running. */
  private async showStatusWhileRunning(): Promise<void> {
    const { cluster } = this;
    let lastRunningMs = performance.now();
    while (!this.stopped && performance.now() - lastRunningMs < RESTART_MS) {
      // Reread the cluster's saved layout, which `kvctl cluster` in another terminal may have changed.
      cluster.reload();
      this.view.show({ processes: cluster.processes(), reports: await cluster.reports() });
      if (!cluster.isDown) lastRunningMs = performance.now();
      await sleep(STATUS_POLL_MS, undefined, { signal: this.stopping.signal });
    }
    if (!this.stopped) this.view.print('no replica is running any more');
  }

  private get stopped(): boolean {
    return this.stopping.signal.aborted;
  }

  private async start(): Promise<void> {
    const { cluster } = this;
    const running = cluster.processes().filter((replica) => replica.state !== 'stopped');
    for (const { id, pid, state } of running) {
      this.out.log(
        `replica ${id} is already running (pid ${pid}${state === 'paused' ? ', paused' : ''}); adopting it`,
      );
      if (state === 'paused') cluster.signal(id, 'SIGCONT');
    }
    await cluster.start(cluster.idsOf('stopped'));
    this.out.log(`starting ${plural(cluster.ids.length, 'replica')}, data in ${cluster.dir}`);
    await this.waitReady();
  }

  /** Waits until all replicas are ready, or until a majority is and the others are slow. */
  private async waitReady(): Promise<void> {
    const ready = new Set<number>();
    const failures: unknown[] = [];
    const { ids } = this.cluster;
    // The timeout does not include the time in which a replica verifies its disk at startup.
    for (const id of ids)
      this.cluster.waitReady(id, { timeoutMs: READY_MS, includesStartup: false }, this.stopping.signal).then(
        () => ready.add(id),
        (error: unknown) => {
          failures.push(error);
          this.out.error(error);
        },
      );
    const startMs = performance.now();
    await pollUntil(NO_TIMEOUT, () => {
      const isSettled = ready.size + failures.length === ids.length;
      const hasOnlyFailures = failures.length > 0 && ready.size === 0;
      // Give up if all replicas have failed. On the first start one failure is enough, because bootstrapping requires
      // all replicas.
      const isFirstStart = !this.cluster.layout.sampleLoaded;
      if (hasOnlyFailures && (isSettled || isFirstStart)) throw failures[0];
      const isMajorityReady = ready.size * 2 > ids.length;
      return isSettled || this.stopped || (isMajorityReady && performance.now() - startMs > STRAGGLERS_MS);
    });
  }

  /** Enables authentication (with --secure), loads the sample, tests a write and a read, and prints "ready". */
  private async announce(): Promise<void> {
    const { signal } = this.stopping;
    const { addresses: endpoints, secrets } = this.cluster;
    await this.cluster.enableAuth();
    const secured = { ...(secrets !== null && { tls: { ca: secrets.caFile }, token: getToken() }) };
    const client = await connect({ endpoints, timeoutMs: READY_MS, name: 'npm start', signal, ...secured });
    try {
      await this.loadSample(client);
      await client.delete(PROBE_KEY, { signal });
      await client.get(PROBE_KEY, { signal });
    } finally {
      await client.close();
    }
    let leader = 0;
    await pollUntil(NO_TIMEOUT, async () => {
      leader = leaderOf(await this.cluster.reports());
      return leader !== 0 || this.stopped;
    });
    const { ids } = this.cluster;
    const address = this.cluster.addressOf(ids[0] ?? 1);
    this.view.print(
      `kvd cluster ready: ${plural(ids.length, 'replica')}, leader ${leader}, ${secrets === null ? 'http' : 'https'}://${address}`,
    );
    if (secrets !== null) this.view.print(`run kvctl with ${secrets.kvctlFlags}`);
  }

  /**
   * The sample is marked as loaded only at the end. After an interruption the next start loads it again, which is
   * harmless.
   */
  private async loadSample(client: KvdClient): Promise<void> {
    if (this.cluster.layout.sampleLoaded) return;
    const sample = new FileLoad(sampleFile);
    await sample.run(client);
    this.cluster.reload();
    this.cluster.save({ ...this.cluster.layout, sampleLoaded: true });
    this.out.log(`loaded ${sample.loaded} entries of data/sample.jsonl`);
  }

  private async stopAll(): Promise<void> {
    this.cluster.reload();
    if (this.cluster.isDown) return;
    this.out.log('stopping the replicas');
    for (const id of await this.cluster.stopAll())
      this.out.log(`replica ${id} did not exit after SIGTERM and was killed`);
  }
}

async function main(argv: readonly string[]): Promise<ExitCode> {
  const separator = argv.indexOf('--');
  const startArgs = separator < 0 ? argv : argv.slice(0, separator);
  const kvdFlags = separator < 0 ? undefined : argv.slice(separator + 1);
  const args = await yargs()
    .locale('en')
    .scriptName('npm start --')
    .usage(
      '$0 [--replicas N] [--sites SITES [--rtt PAIRS]] [--port P] [--dir DIR] [--secure] [--etcd [PORT]] [-f [RATE]] [-- OPTIONS for every kvd]',
    )
    .options({
      replicas: {
        type: 'number',
        requiresArg: true,
        describe: 'create this many replicas, 1 to 9, at the first start [5]',
      },
      sites: { type: 'string', requiresArg: true, describe: SITES_HELP },
      rtt: { type: 'string', requiresArg: true, describe: RTT_HELP },
      port: {
        type: 'number',
        requiresArg: true,
        describe: 'port of replica 1; the others use the following ports [15000]',
      },
      secure: {
        type: 'boolean',
        describe: 'enable TLS and authentication; the secrets are stored next to the data',
      },
      etcd: {
        describe:
          'serve the etcd API, on this port for replica 1 and the following ports for the others [2379]',
      },
      f: {
        type: 'string',
        describe:
          'inject random acceptor failures, with this probability per second, until the cluster stops [0.25]',
      },
      dir: {
        type: 'string',
        requiresArg: true,
        default: dataDir,
        defaultDescription: 'data/ in the repository',
        describe: 'keep the cluster in this directory',
      },
    })
    .parserConfiguration({ 'duplicate-arguments-array': false })
    .strict()
    .version(false)
    .exitProcess(false)
    .fail((message, error) => {
      throw error === undefined || error.name === 'YError' ? usage(message ?? error?.message ?? '') : error;
    })
    .parseAsync([...startArgs]);
  if ('help' in args && args.help) return EXIT.done;
  const { dir, replicas, port, secure, f: failRate } = args;
  // The replicas get the rate through the environment. A kvd flag would be saved, and apply to later starts too.
  if (failRate !== undefined) process.env.KVD_CHAOS_FAIL_RATE = failRate || '0.25';
  const topology = parseTopology(args.sites, args.rtt);
  const cluster = openForStart(dir, {
    replicas,
    topology,
    port,
    secure,
    etcd: etcdPortOf(args.etcd),
    flags: kvdFlags,
  });
  const release = lockClusterDirectory(cluster.dir);
  try {
    return await new ForegroundCluster(cluster).run();
  } finally {
    release();
  }
}

exitOnBrokenPipe();
try {
  process.exitCode = await main(process.argv.slice(2));
} catch (error) {
  new Output('text').error(error);
  process.exitCode = exitCodeOf(error);
}
