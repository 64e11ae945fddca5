/**
 * `kvctl cluster control`: lets kvd's web console inject and clear faults in a local cluster (one started by `kvctl
 * cluster up`). The replica that serves the console runs this command as a child process
 * (packages/store/daemon/src/faults/local-cluster.ts) and forwards the body of each `POST /v1/local` to it. Requests arrive on
 * stdin and responses go to stdout, as JSON lines matched by `id`. For example:
 *
 * `{"id":1}` has no action and gets a description of the cluster: `{"id":1,"directory":"…","replicas":[…],…}`.
 *
 * `{"id":2,"do":"kill","replica":3}` gets `{"id":2}` on success, or `{"id":2,"refused":"…"}` if it is invalid. A
 * response has `failed` instead of `refused` if a replica was unavailable.
 *
 * The action `cut` creates a network partition, and `mend` heals it. Other actions apply to one replica
 * (cluster/faults.ts). When stdin closes, for example because the parent replica was killed, requests in progress are
 * still completed.
 */
import { forEachLine } from '@kvd/store-protocol';
import type { JsonFields } from '@kvd/store-protocol';
import { DRILLS } from '@kvd/drills';
import { once } from 'node:events';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { applyFaultAction, setFaults } from '../cluster/faults.js';
import type { LocalCluster } from '../cluster/local-cluster.js';
import { openExisting } from '../cluster/open.js';
import type { Context } from '../context.js';
import { describeError, EXIT, exitCodeOf, refused, usage } from '../errors.js';
import { parseObject } from '../http.js';

/** How long to wait for a listening replica to become ready before the restart is reported as done anyway. */
const STARTED_MS = 3_000;

export async function clusterControl({ out }: Context, dir: string): Promise<void> {
  /** The latest action on each replica. Actions on the same replica are serialized. */
  const lastAction = new Map<number, Promise<void>>();

  async function handleRequest(request: JsonFields): Promise<JsonFields | void> {
    // Reopen the cluster for each request, because replicas may have been added since the previous one.
    const cluster = openExisting(dir);
    // The Authorization header to send with the fault requests to the replicas.
    const authorization = typeof request.authorization === 'string' ? request.authorization : '';
    if (request.do === undefined) return describeCluster(cluster);
    if (request.do === 'mend') return healLinks(cluster, authorization);
    if (request.do === 'cut')
      return cutLinks(cluster, request.sides as PartitionSides, Number(request.seconds), authorization);
    const id = cluster.checkReplicaId(Number(request.replica));
    const act = (): Promise<void> =>
      request.do === 'restart'
        ? restart(cluster, id)
        : applyFaultAction(cluster, id, request.do, request, authorization);
    // Run after the previous action on this replica, whether that succeeded or failed.
    const work = (lastAction.get(id) ?? Promise.resolve()).then(act, act);
    lastAction.set(id, work);
    return work;
  }

  let isClientConnected = true;
  let allResponded: Promise<unknown> = Promise.resolve();
  forEachLine(process.stdin, (line) => {
    const { id, ...request } = parseObject(line);
    const work = handleRequest(request)
      .catch((error: unknown) => ({
        [exitCodeOf(error) === EXIT.unavailable ? 'failed' : 'refused']: describeError(error).message,
      }))
      .then(async (fields) => {
        if (isClientConnected) await out.json({ id, ...fields });
      });
    allResponded = allResponded.then(() => work);
  });
  await once(process.stdin, 'end');
  isClientConnected = false;
  await allResponded;
}

/**
 * Describes the cluster for the console: its processes, the drills (the fault scenarios of `kvctl drill`), and the
 * links that are currently severed (`cuts`). A drill's `skipped` says why it cannot run on this machine.
 */
function describeCluster(cluster: LocalCluster): JsonFields {
  const drills = DRILLS.map(({ name, about, unsupportedReason }) => ({
    name,
    title: about,
    skipped: unsupportedReason?.() ?? null,
  }));
  const replicas = cluster.processes().map(({ id, address, state }) => ({ id, address, state }));
  // A restarted process forgets its severed links. So a link counts only while one of its ends has the recorded pid.
  const cuts = readSeveredLinks(cluster)
    .filter(({ between, pids }) =>
      between.some((id, end) => pids[end] !== null && cluster.processOf(id).pid === pids[end]),
    )
    .map(({ between, untilMs }) => ({ between, endsInMs: untilMs - Date.now() }));
  return { directory: cluster.dir, replicas, drills, cuts };
}

/**
 * Restarts a replica. Fails only if its process does not stay up. A replica that runs but is not ready counts as
 * restarted, because it cannot become ready while a majority is down.
 */
async function restart(cluster: LocalCluster, id: number): Promise<void> {
  await cluster.stop(id);
  await cluster.start([id]);
  await cluster.waitReady(id, { timeoutMs: STARTED_MS, includesStartup: false }).catch((error: unknown) => {
    if (cluster.processOf(id).state === 'stopped') throw error;
  });
}

/** The sides of a network partition: groups of replicas that cannot reach each other. */
type PartitionSides = readonly (readonly number[])[];

/** A severed network link. It is recorded in DIR/cuts.json, so that every console page can show it. */
interface SeveredLink {
  /** The ids of the two replicas, the lower one first. */
  readonly between: readonly number[];
  /** The pids of those replicas when the link was severed, or null for a replica that had no process. */
  readonly pids: readonly (number | null)[];
  readonly untilMs: number;
}

/**
 * Creates a network partition. Each replica is told to cut itself off from the other sides, and to reconnect after
 * `seconds`.
 *
 * @throws CliError if a replica does not exist, is on two sides, or rejects the request
 */
async function cutLinks(
  cluster: LocalCluster,
  sides: PartitionSides,
  seconds: number,
  authorization: string,
): Promise<void> {
  const ids = sides.flat().map((id) => cluster.checkReplicaId(id));
  if (new Set(ids).size < ids.length) throw usage('a replica can only be on one side of a partition');
  // If one end of a link is not running, the link is severed at the other end only.
  // A replica in the state `cut-off` is running too, but isolated by `kvctl cluster cut-off`.
  const running = cluster.idsOf('running', 'cut-off').filter((id) => ids.includes(id));
  if (running.length === 0) throw refused('none of these replicas is running');
  const ms = seconds * 1000;
  const untilMs = Date.now() + ms;
  const othersOf = (id: number): number[] => sides.filter((side) => !side.includes(id)).flat();
  await Promise.all(
    running.map((id) => setFaults(cluster, id, { cut: { from: othersOf(id), ms } }, authorization)),
  );
  const links = ids.flatMap((a) => othersOf(a).flatMap((b) => (a < b ? [[a, b]] : [])));
  writeSeveredLinks(cluster, [
    ...readSeveredLinks(cluster).filter(
      ({ between }) => !links.some((link) => isDeepStrictEqual(link, between)),
    ),
    ...links.map((between) => ({ between, pids: between.map((id) => cluster.processOf(id).pid), untilMs })),
  ]);
}

/** Heals all links early. */
async function healLinks(cluster: LocalCluster, authorization: string): Promise<void> {
  await Promise.all(
    cluster.idsOf('running', 'cut-off').map((id) => setFaults(cluster, id, { mend: true }, authorization)),
  );
  writeSeveredLinks(cluster, []);
}

function readSeveredLinks({ dir }: LocalCluster): SeveredLink[] {
  try {
    const cuts = JSON.parse(readFileSync(path.join(dir, 'cuts.json'), 'utf8')) as readonly SeveredLink[];
    return cuts.filter(({ untilMs }) => untilMs > Date.now());
  } catch {
    return [];
  }
}

function writeSeveredLinks({ dir }: LocalCluster, cuts: readonly SeveredLink[]): void {
  const file = path.join(dir, 'cuts.json');
  writeFileSync(`${file}.new`, JSON.stringify(cuts));
  renameSync(`${file}.new`, file);
}
