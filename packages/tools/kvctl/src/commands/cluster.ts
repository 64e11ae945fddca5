/**
 * `kvctl cluster`: runs a cluster on this machine, and injects faults into it. Each replica is a background kvd process
 * that keeps running after kvctl exits. The cluster's files are in one directory (--dir), through which later commands
 * find the processes.
 */
import { flag, number, oneOf, parsedOr, parseInteger, read } from '../cli/option-kinds.js';
import { REPLICA_ID_MAX } from '../cli/peers.js';
import { type AnyCommandRow, command, type OptionKind, type CommandRows } from '../cli/command-table.js';
import { findReplica, applyFaultAction, type ReplicaSelector } from '../cluster/faults.js';
import { etcdPortOf } from '../cluster/layout.js';
import type { LocalCluster, ReplicaProcess } from '../cluster/local-cluster.js';
import { openExisting, openForStart } from '../cluster/open.js';
import { parseTopology, RTT_HELP, SITES_HELP } from '../cluster/topology.js';
import { type Context, defined } from '../context.js';
import { EXIT, refused, unavailable, usage } from '../errors.js';
import { MembersClient } from '../members/members-client.js';
import { clusterCommand, dataDir, dataDirShown } from '../paths.js';
import { textOf } from '../replicas.js';
import { pollUntil } from '../stop.js';
import { ROLES } from './chaos.js';

/** Time allowed for the cluster to become ready: the processes start, verify their directories, and elect a leader. */
const READY_MS = 60_000;

const SLOW_MS_MAX = 60_000;

const dir: OptionKind<string> = {
  yargs: () => ({
    type: 'string',
    default: dataDir,
    describe: `keep the cluster in this directory [${dataDirShown}]`,
    requiresArg: true,
  }),
};
const replica = parsedOr('the id of the replica, or leader', undefined, (input): ReplicaSelector => {
  if (input === 'leader') return input;
  if (/^\d+$/.test(input)) return parseInteger('replica', input, 1, REPLICA_ID_MAX);
  throw usage(`invalid replica '${input}': expected its id, or leader`);
});
const role = oneOf(ROLES, `one of ${ROLES.join(', ')}`);

/**
 * For each action that undoes a fault, the state that the fault left the replica in. It resolves the argument `leader`:
 * `kvctl cluster resume leader` means the paused former leader, not the replica that leads now.
 */
const STATE_BEFORE: Readonly<Record<string, ReplicaProcess['state']>> = {
  resume: 'paused',
  reconnect: 'cut-off',
};
/** The state that a replica will have after `pause` (SIGSTOP) or `resume` (SIGCONT). */
const STATE_AFTER: typeof STATE_BEFORE = { pause: 'paused', resume: 'running' };

/** Defines a subcommand that applies a fault action, such as `kill`, to one replica and prints the replica's state. */
const replicaCommand = (
  action: string,
  summary: string,
  extraOptions?: Readonly<Record<string, OptionKind<unknown>>>,
): AnyCommandRow =>
  command({
    summary,
    globalOptions: [],
    options: { dir, replica, ...extraOptions },
    run: async (context, args) => {
      const cluster = openExisting(args.dir);
      const id = await findReplica(cluster, args.replica, STATE_BEFORE[action]);
      await applyFaultAction(cluster, id, action, args);
      if (action === 'wipe')
        context.out.log(
          `replica ${id} has lost its disk; start it with: ${clusterCommand(`restart ${id}`, args.dir)}`,
        );
      // The process may not have received SIGSTOP or SIGCONT yet, so print the state that it is about to have.
      await printProcess(context, { ...cluster.processOf(id), ...defined({ state: STATE_AFTER[action] }) });
    },
  });

export const CLUSTER_COMMANDS: CommandRows = {
  'cluster up': command({
    summary: 'start the replicas that are down',
    globalOptions: ['timeout'],
    options: {
      dir,
      replicas: number('create this many replicas, 1 to 9, at the first start [5]', 1, 9),
      sites: read(SITES_HELP, String),
      rtt: read(RTT_HELP, String),
      port: number('port of replica 1; the others use the following ports [15000]', 1, 65_535),
      secure: {
        yargs: () => ({
          type: 'boolean',
          describe: 'enable TLS and authentication; the secrets are stored next to the data',
        }),
      } as OptionKind<boolean | undefined>,
      etcd: {
        yargs: () => ({
          describe:
            'serve the etcd API, on this port for replica 1 and the following ports for the others [2379]',
        }),
      },
    },
    epilogue:
      'Options after -- are passed to every kvd, now and at later starts.' +
      " Replica N logs to replica-N.log in the cluster's directory.\n\n" +
      'A cluster that was once started with --secure stays secure. To secure a running cluster, stop it ' +
      'first. A secure cluster prints the TLS and token options that other commands need; the cluster ' +
      'commands do not need them.\n\n' +
      'A cluster keeps its sites and round trips. To change them, use another directory. --rtt must list ' +
      'every pair of sites, with at most 2,000 ms.',
    run: async (context, { dir, replicas, sites, rtt, port, secure, etcd }, { kvdFlags: flags }) => {
      const topology = parseTopology(sites, rtt);
      const cluster = openForStart(dir, { replicas, topology, port, secure, etcd: etcdPortOf(etcd), flags });
      const stopped = cluster.idsOf('stopped');
      if (stopped.length === 0) {
        const [paused] = cluster.idsOf('paused');
        if (paused !== undefined)
          throw refused(
            `replica ${paused} is paused: resume it with: ${clusterCommand(`resume ${paused}`, dir)}`,
          );
        context.out.log(`the cluster in ${cluster.dir} is already up`);
        for (const each of cluster.processes()) await printProcess(context, each);
        return;
      }
      await start(context, cluster, stopped);
      await cluster.enableAuth();
      for (const id of stopped) await printProcess(context, cluster.processOf(id));
      if (cluster.secrets !== null)
        context.out.hint(`TLS and authentication are enabled; run kvctl with ${cluster.secrets.kvctlFlags}`);
    },
  }),

  'cluster down': command({
    summary: 'stop the cluster',
    globalOptions: [],
    options: { dir },
    run: async (context, { dir }) => {
      const cluster = openExisting(dir);
      for (const id of await cluster.stopAll())
        context.out.log(`kvctl: replica ${id} did not exit after SIGTERM and was killed`);
      for (const each of cluster.processes()) await printProcess(context, each);
    },
  }),

  'cluster status': command({
    summary: 'show the processes of the cluster',
    globalOptions: ['timeout'],
    options: { dir },
    epilogue: 'Exits with 1 when a replica is not running.',
    run: async (context, { dir }) => {
      const cluster = openExisting(dir);
      const processes = cluster.processes();
      const reports = await cluster.reports(context.args.timeout);
      for (const each of processes) {
        const report = reports.find(({ id }) => id === each.id);
        await printProcess(
          context,
          each,
          (report && textOf(report, 'role')) || null,
          report?.status.ready === true,
        );
      }
      return processes.every(({ state }) => state === 'running') ? EXIT.done : EXIT.negative;
    },
  }),
  'cluster kill <replica>': replicaCommand('kill', 'kill a replica (kill -9)'),
  'cluster pause <replica>': replicaCommand('pause', 'suspend a replica (SIGSTOP)'),
  'cluster resume <replica>': replicaCommand('resume', 'resume a suspended replica (SIGCONT)'),
  'cluster restart <replica>': command({
    summary: 'restart a replica',
    globalOptions: ['timeout'],
    options: { dir, replica },
    epilogue: 'This also undoes its partition, its stopped roles and its slow disk.',
    run: async (context, args) => {
      const cluster = openExisting(args.dir);
      const id = await findReplica(cluster, args.replica);
      await cluster.stop(id);
      await start(context, cluster, [id]);
      await printProcess(context, cluster.processOf(id));
    },
  }),

  'cluster add': command({
    summary: 'start one more replica',
    globalOptions: ['timeout'],
    options: {
      dir,
      witness: flag('start a witness, which votes and stores no data'),
      site: read('start it at this site, in a cluster with sites', String),
    },
    epilogue:
      'kvctl member add makes it a member. In a cluster of one, this also restarts the first replica.',
    run: async (context, { dir, witness, site }) => {
      const cluster = openExisting(dir);
      if (cluster.isDown)
        throw refused(`the cluster in ${cluster.dir} is down: start it with: ${clusterCommand('up', dir)}`);
      const id = cluster.add(witness, site);
      // A sole founder adds no member while it runs with its --peers.
      if (cluster.layout.replicas === 1 && cluster.layout.joined.length === 1) {
        await cluster.stop(1);
        await start(context, cluster, [1]);
      }
      const { addresses } = cluster;
      // The leader lists a replica as `waiting` once that replica has contacted it but is not yet a member.
      const leader = new MembersClient(addresses, context.timeoutMs, cluster.tls);
      await start(context, cluster, [id]);
      if (
        !(await pollUntil(READY_MS, async () => (await leader.list()).waiting.some((each) => each.id === id)))
      )
        throw unavailable(`replica ${id} is running, but has not contacted the leader`);
      // If kvctl's current --endpoints do not point at this local cluster, the suggested command needs its own -e.
      const endpoints = context.endpoints.some((known) => addresses.includes(known))
        ? ''
        : ` -e ${addresses[0]}`;
      context.out.log(`replica ${id} is running; make it a member with: kvctl member add ${id}${endpoints}`);
      await printProcess(context, cluster.processOf(id));
    },
  }),
  'cluster wipe <replica>': replicaCommand('wipe', 'kill a replica and remove its data'),
  'cluster cut-off <replica>': replicaCommand('cut-off', 'partition a replica from the others'),
  'cluster reconnect <replica>': replicaCommand('reconnect', 'reconnect a partitioned replica'),
  'cluster kill-role <replica> <role>': replicaCommand('kill-role', 'stop one Paxos role of a replica', {
    role,
  }),
  'cluster restore-role <replica> <role>': replicaCommand('restore-role', 'restart a stopped role', { role }),
  'cluster slow-disk <replica> <ms>': replicaCommand('slow-disk', 'delay every disk write of a replica', {
    ms: parsedOr('the delay in ms; 0 removes it', undefined, (ms) => parseInteger('ms', ms, 0, SLOW_MS_MAX)),
  }),

  'cluster control': command({
    summary: 'execute JSON requests from stdin (used by the console)',
    globalOptions: [],
    options: { dir },
    run: async (context, { dir }) => (await import('./control.js')).clusterControl(context, dir),
  }),
};

/**
 * Starts replicas and waits until they are ready to serve. With --timeout, that one limit covers the whole wait.
 * Without it, a replica may take any time to verify its data directory, and must then become ready within READY_MS.
 */
async function start({ args }: Context, cluster: LocalCluster, ids: readonly number[]): Promise<void> {
  await cluster.start(ids);
  const wait = { timeoutMs: args.timeout ?? READY_MS, includesStartup: args.timeout !== undefined };
  await Promise.all(ids.map((id) => cluster.waitReady(id, wait)));
}

/** Prints one line about a replica's process. Only `cluster status` passes `role` (such as leader) and `ready`. */
function printProcess(
  { out }: Context,
  { id, address, site, pid, state }: ReplicaProcess,
  role?: string | null,
  ready?: boolean,
): Promise<void> {
  const words = [`replica ${id}`, address, site, state, pid && `pid ${pid}`, role];
  return out.result({ id, address, site, state, pid, role, ready }, words.filter(Boolean).join('  '));
}
