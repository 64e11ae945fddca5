/**
 * A drill that makes the wall clocks of replicas jump while a lease expires. It measures with this process's monotonic
 * clock, which no drill changes.
 */
import { type KvdClient, KvdError } from '@kvd/client';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { DrillRow } from '../drill.js';
import type { Stage } from '../drill-context.js';

const HOUR_MS = 3_600_000;
const MINUTE_MS = 60_000;
const SEEN_MS = 5_000;
const OPERATION_MS = 10_000;
/** Long enough for the clock to jump, and for the jump to be seen. */
const LEASE_MS = 2_000;
/** How late the lease may expire. Expiry requires a leader, and a busy machine needs time. */
const LATE_MS_MAX = 30_000;
/** The cluster's clock moves in ticks of 20 ms, and one may come right after the request was sent. */
const TICK_MS = 20;

export const CLOCKS: readonly DrillRow[] = [
  {
    name: 'clock-jump',
    about:
      'the wall clocks of the leader and of others jump by hours, forward and back: no session or lease expires early, and a lease that is not renewed expires on time',
    prepare(stage) {
      // A URL contains no spaces, at which NODE_OPTIONS would be split.
      const preload = `--import=${new URL('../subprocess/shifted-clock.js', import.meta.url).href}`;
      stage.cluster.environment = (id) => ({
        NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} ${preload}`,
        KVCTL_DRILL_CLOCK_FILE: clockFile(stage, id),
      });
      setClocks(stage, stage.ids, 0);
    },
    // The lease must expire while the leader's clock is two hours behind.
    inflict: (stage) =>
      stage.repeatWithClient('lease', OPERATION_MS, async (kv, round) => {
        const lease = await grant(kv, `leased/${round}/`);
        const leader = await stage.leader();
        const others = stage.pick(stage.tolerated, stage.others(leader));
        stage.inject(`the clock of replica ${leader}, the leader, jumps an hour ahead`);
        setClocks(stage, [leader], HOUR_MS);
        await checkJump(stage, leader);
        await renew(kv, lease);
        await stage.pause(400, 900);
        stage.inject(`the clocks of replicas ${others.join(', ')} jump two hours back`);
        setClocks(stage, others, -2 * HOUR_MS);
        await stage.pause(400, 900);
        stage.inject(`the clock of replica ${leader} jumps back to two hours ago`);
        setClocks(stage, [leader], -2 * HOUR_MS);
        await checkExpiry(stage, lease);
        stage.inject('all clocks reset');
        setClocks(stage, stage.ids, 0);
        await stage.pause(100, 400);
      }),
    async examine(stage) {
      const expired = stage.load.errors.get('KVD_SESSION_EXPIRED') ?? 0;
      stage.check('no session ended early', expired === 0, `${expired} sessions expired`);
    },
  },
];

/** The file that holds the clock offset of a replica, in ms. */
function clockFile({ cluster }: Stage, id: number): string {
  return path.join(cluster.dir, `replica-${id}.clock`);
}

function setClocks(stage: Stage, ids: readonly number[], offsetMs: number): void {
  for (const id of ids) writeFileSync(clockFile(stage, id), String(offsetMs));
}

/**
 * Checks in the log of the replica that its clock is an hour ahead. Each PUT of the chaos settings writes a line,
 * even when it changes nothing.
 */
async function checkJump(stage: Stage, id: number): Promise<void> {
  let offBy = Number.NaN;
  const ok = await stage.cluster.waitFor(SEEN_MS, async () => {
    await stage.chaos(id, { failRate: 0 });
    const line = stage.cluster
      .log(id)
      .split('\n')
      .findLast((text) => text.includes('"chaos-set"'));
    offBy = Date.parse(/"time":"([^"]+)"/.exec(line ?? '')?.[1] ?? '') - Date.now();
    return Math.abs(offBy - HOUR_MS) < MINUTE_MS;
  });
  stage.check(
    'the clock really jumped',
    ok,
    `the log of replica ${id} is ${Math.round(offBy / MINUTE_MS)} minutes ahead`,
  );
}

/** A lease with two keys, which is renewed once and then left alone. */
interface Lease {
  readonly id: number;
  /** When the grant or renewal was sent. The cluster starts counting the TTL later. */
  heldFromMs: number;
  /** The revisions that deleted its keys, and when a watcher saw them. */
  readonly deletions: { readonly revision: number; readonly atMs: number }[];
}

/**
 * Grants a lease and attaches keys under `prefix`. Retries if this machine was too slow to attach them before expiry.
 * @throws KvdError
 */
async function grant(kv: KvdClient, prefix: string): Promise<Lease> {
  const fromRevision = (await kv.revision()) + 1;
  const heldFromMs = performance.now();
  const { id } = await kv.lease.grant({ ttlMs: LEASE_MS });
  const deletions: Lease['deletions'] = [];
  const watch = async (): Promise<void> => {
    for await (const { type, modRevision: revision } of kv.watch({ prefix, fromRevision }))
      if (type === 'delete' && deletions.push({ revision, atMs: performance.now() }) === 2) return;
  };
  // The watch fails when its client is closed, by which time it is no longer needed.
  watch().catch(ignoreKvdError);
  try {
    for (const key of ['a', 'b']) await kv.put(prefix + key, '', { lease: id });
    return { id, heldFromMs, deletions };
  } catch (error) {
    const isOver = error instanceof KvdError && error.code === 'KVD_LEASE_NOT_FOUND';
    if (!isOver || performance.now() - heldFromMs < LEASE_MS) throw error;
    return grant(kv, prefix);
  }
}

/** On a slow machine the lease may have expired already. checkExpiry() verifies that it did not expire early. */
function renew(kv: KvdClient, lease: Lease): Promise<void> {
  const sentMs = performance.now();
  return kv.lease.keepAlive(lease.id).then(() => {
    lease.heldFromMs = sentMs;
  }, ignoreKvdError);
}

/** Waits until the keys of the lease are gone, or long overdue. */
async function checkExpiry(stage: Stage, { heldFromMs, deletions }: Lease): Promise<void> {
  const name = 'no lease ends early, and each ends';
  await stage.cluster.waitFor(
    heldFromMs + LEASE_MS + LATE_MS_MAX - performance.now(),
    () => deletions.length === 2,
  );
  const [first, second] = deletions;
  if (first === undefined)
    return stage.check(
      name,
      false,
      `not expired ${LATE_MS_MAX} ms after the end of its TTL of ${LEASE_MS} ms`,
    );
  const livedMs = Math.round(first.atMs - heldFromMs);
  const isTogether = first.revision === second?.revision;
  const how = isTogether ? 'one revision' : 'different revisions';
  stage.check(
    name,
    livedMs >= LEASE_MS - TICK_MS && isTogether,
    `a lease of ${LEASE_MS} ms expired ${livedMs} ms after its last keep-alive, and its keys were deleted in ${how}`,
  );
}

function ignoreKvdError(error: unknown): void {
  if (!(error instanceof KvdError)) throw error;
}
