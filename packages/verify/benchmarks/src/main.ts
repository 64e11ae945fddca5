/** `npm run bench -- NAME [options]` runs one benchmark. Without a name it lists them. See BENCHMARKS.md. */
import { messageOf } from '@kvd/store-protocol';
import { type Benchmark, parseOptions, UsageError, usageOf } from './benchmark.js';
import { Sandbox } from './harness/sandbox.js';

const EXIT = { ok: 0, failed: 1, usage: 2, interrupted: 130, terminated: 143 } as const;

interface Entry {
  readonly summary: string;
  readonly load: () => Promise<{ readonly benchmark: Benchmark }>;
}

const BENCHMARKS: Readonly<Record<string, Entry>> = {
  peers: {
    summary: 'kvd beside etcd, ZooKeeper, NATS and Redis: throughput, latency, CPU time, failover, memory',
    load: () => import('./peers/peers.js'),
  },
  'log-peers': {
    summary: 'a replicated counter on kvd/log, hashicorp/raft and Dragonboat',
    load: () => import('./log/log-peers.js'),
  },
  'log-loads': {
    summary: 'kvd/log with objects, with ids, at a follower, and on SQLite',
    load: () => import('./log/log-loads.js'),
  },
  'log-growth': {
    summary: 'the memory and disk space of kvd/log over ten million commands',
    load: () => import('./log/log-growth.js'),
  },
  'log-archive': {
    summary: 'what an archiver costs a kvd/log cluster, and the memory for writing and replaying an archive',
    load: () => import('./log/log-archive.js'),
  },
  cpu: {
    summary: 'CPU time per put, append and get, in the client and in each replica',
    load: () => import('./suites/cpu.js'),
  },
  'put-latency': {
    summary: 'the latency of a sequential put, stage by stage',
    load: () => import('./suites/put-latency.js'),
  },
  idle: {
    summary: 'CPU time per put before and after an idle period, and what an idle replica costs',
    load: () => import('./suites/idle.js'),
  },
  sites: {
    summary: 'a cluster that spans sites: latency, stale reads, leader crashes and the loss of a site',
    load: () => import('./sites/sites.js'),
  },
  storage: {
    summary: 'the cost of a put in one replica, without the network: log write, apply and flush',
    load: () => import('./suites/storage.js'),
  },
  restart: {
    summary: 'kvd beside etcd with four million keys: the time and memory of a restart',
    load: () => import('./suites/restart.js'),
  },
  'queue-start': {
    summary: 'the time and CPU time that a replica takes to start with a large job queue',
    load: () => import('./suites/queue-start.js'),
  },
  workflows: {
    summary: 'grouped and sleeping jobs beside plain jobs: job rate, and memory per job',
    load: () => import('./suites/workflows.js'),
  },
  'workflow-peers': {
    summary: 'workflows on kvd, Restate and DBOS: steps, children in a row, and fan-outs',
    load: () => import('./workflow-peers/workflow-peers.js'),
  },
  expiry: {
    summary:
      'keys with a TTL beside keys without: put rate, memory, start time, and the cost of expiring them',
    load: () => import('./suites/expiry.js'),
  },
  idempotency: {
    summary: 'memory and start time of a replica, by the number of idempotency keys',
    load: () => import('./suites/idempotency.js'),
  },
  erasure: {
    summary: 'what erasures cost other clients in latency, and the replicas in disk writes',
    load: () => import('./suites/erasure.js'),
  },
  soak: {
    summary: 'the memory use of the replicas under a long, steady load',
    load: () => import('./suites/soak.js'),
  },
};

function overview(): string {
  return [
    'npm run bench -- NAME [options]',
    '',
    ...Object.entries(BENCHMARKS).map(([name, { summary }]) => `  ${name.padEnd(16)}${summary}`),
    '',
    'npm run bench -- NAME --help lists the options of a benchmark.',
  ].join('\n');
}

/** Resolves with an exit code when a signal asks this process to stop. */
function interruption(): Promise<number> {
  return new Promise((resolve) => {
    process.on('SIGINT', () => resolve(EXIT.interrupted));
    for (const signal of ['SIGTERM', 'SIGHUP']) process.on(signal, () => resolve(EXIT.terminated));
  });
}

async function main([name, ...args]: readonly string[]): Promise<number> {
  if (name === undefined || name === '--help' || name === '-h') {
    console.log(overview());
    return EXIT.ok;
  }
  const entry = Object.hasOwn(BENCHMARKS, name) ? BENCHMARKS[name] : undefined;
  if (entry === undefined) {
    console.error(`unknown benchmark '${name}'\n\n${overview()}`);
    return EXIT.usage;
  }
  const { benchmark } = await entry.load();
  const usage = usageOf(name, entry.summary, benchmark);
  if (args.includes('--help') || args.includes('-h')) {
    console.log(usage);
    return EXIT.ok;
  }
  const interrupted = interruption();
  const sandbox = new Sandbox();
  try {
    const finished = benchmark.run(parseOptions(benchmark.options, args), sandbox).then(() => EXIT.ok);
    return await Promise.race([finished, interrupted]);
  } catch (error) {
    if (error instanceof UsageError) {
      console.error(`${error.message}\n\n${usage}`);
      return EXIT.usage;
    }
    console.error(messageOf(error));
    return EXIT.failed;
  } finally {
    await sandbox.close();
  }
}

const exitCode = await main(process.argv.slice(2));
// Flush the output, then exit explicitly: an interrupted benchmark still has timers and connections.
process.stdout.write('', () => process.exit(exitCode));
