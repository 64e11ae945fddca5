/**
 * Fault injection for a local cluster (kvd processes on this machine that kvctl manages): finds a replica and injects
 * or clears a fault. Used by `kvctl cluster` and the web console.
 */
import type { JsonFields } from '@kvd/store-protocol';
import { refused, unavailable, usage } from '../errors.js';
import { fieldsIn, httpCall } from '../http.js';
import { clusterCommand } from '../paths.js';
import { leaderOf } from '../replicas.js';
import { pollUntil } from '../stop.js';
import type { LocalCluster, ReplicaProcess } from './local-cluster.js';

const TIMEOUT_MS = 5_000;

/** How long to wait for a leader. An election usually takes less than a second. */
const ELECTION_MS = 10_000;

export type ReplicaSelector = number | 'leader';

/**
 * Resolves a replica id or `leader` to a replica id.
 *
 * @param formerState set for a command that undoes another, as `reconnect` undoes `cut-off`. `leader` then means the
 * former leader, which is the replica in this state, since another one leads by now.
 * @throws CliError if there is no such replica, or no leader
 */
export async function findReplica(
  cluster: LocalCluster,
  selector: ReplicaSelector,
  formerState?: ReplicaProcess['state'],
): Promise<number> {
  if (selector !== 'leader') return cluster.checkReplicaId(selector);
  if (formerState !== undefined) {
    const ids = cluster.idsOf(formerState);
    if (ids[0] === undefined) throw refused(`no replica is ${formerState}`);
    if (ids.length > 1) throw refused(`specify a replica id: replicas ${ids.join(', ')} are ${formerState}`);
    return ids[0];
  }
  let leader = 0;
  await pollUntil(ELECTION_MS, async () => {
    if (cluster.idsOf('running').length === 0)
      throw refused(`no replica is running in ${cluster.dir}: ${clusterCommand('up', cluster.dir)}`);
    leader = leaderOf(await cluster.reports());
    return leader !== 0;
  });
  if (leader === 0) throw unavailable('there is no leader');
  return leader;
}

/**
 * Applies `action` to a replica. `cut-off` partitions it from the others, and `wipe` deletes its data. `kill-role` and
 * `restore-role` stop and restart only the Paxos role named by `role`. `slow-disk` adds a disk delay of `ms`.
 */
export async function applyFaultAction(
  cluster: LocalCluster,
  id: number,
  action: unknown,
  { role, ms }: JsonFields,
  authorization = '',
): Promise<void> {
  const fault = (change: JsonFields): Promise<void> => setFaults(cluster, id, change, authorization);
  switch (action) {
    case 'kill':
      return cluster.kill(id);
    case 'pause':
      return cluster.signal(id, 'SIGSTOP');
    case 'resume':
      return cluster.signal(id, 'SIGCONT');
    case 'wipe':
      return cluster.wipe(id);
    case 'cut-off':
    case 'reconnect':
      await fault({ cutOff: action === 'cut-off' });
      return cluster.recordPartition(id, action === 'cut-off');
    case 'kill-role':
      return fault({ kill: String(role) });
    case 'restore-role':
      return fault({ restore: String(role) });
    case 'slow-disk':
      return fault({ slowDiskMs: Number(ms) });
    default:
      throw usage(`unknown action '${String(action)}'`);
  }
}

/**
 * Makes a replica inject a fault that no signal can cause. See `PUT /v1/local/faults` in kvd.
 *
 * @param authorization the Authorization header of the incoming request; if empty, this process sends its own token
 * @throws CliError if the replica is not running or rejects the request
 */
export async function setFaults(
  cluster: LocalCluster,
  id: number,
  change: JsonFields,
  authorization: string,
): Promise<void> {
  const { state, address } = cluster.processOf(id);
  if (state === 'stopped') throw refused(`replica ${id} is not running`);
  if (state === 'paused') throw refused(`replica ${id} is paused`);
  const options = { headers: authorization === '' ? {} : { authorization }, tls: cluster.tls };
  const { status, body } = await httpCall(
    'PUT',
    address,
    '/v1/local/faults',
    TIMEOUT_MS,
    change,
    options,
  ).catch((error: Error) => {
    throw unavailable(`replica ${id}: ${error.message}`);
  });
  if (status === 404)
    throw refused(
      `replica ${id} does not support this fault: it listens on a non-loopback address, or was started by an older kvctl`,
    );
  const { message = body.trim() } = fieldsIn(body);
  if (status !== 200) throw refused(`replica ${id}: ${String(message)}`);
}
