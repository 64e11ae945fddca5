/**
 * A drill (a fault-injection test on real processes) that makes the wall clocks of replicas jump while a lease expires.
 * Each replica preloads shifted-clock.js, which shifts its clock by an offset that the drill writes to a file. The
 * drill measures with this process's monotonic clock, which is never shifted.
 */
import { type KvdClient, KvdError } from '@kvd/client';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { replicaEnvironment } from '@kvd/processes';
import type { DrillDefinition } from '../drill.js';
import type { DrillContext } from '../drill-context.js';

const HOUR_MS = 3_600_000;
const MINUTE_MS = 60_000;
const JUMP_TIMEOUT_MS = 5_000;
const OPERATION_MS = 10_000;
/** Long enough for the clock to jump, and for the jump to be seen. */
const LEASE_TTL_MS = 2_000;
/** How late the lease may expire. Expiry requires a leader, and a busy machine needs time. */
const LATE_MS_MAX = 30_000;
/**
 * Leases expire by a replicated clock that the leader advances in ticks of 20 ms. A tick may come right after the grant
 * or renewal was sent, so a lease may appear to expire up to one tick early.
 */
const TICK_MS = 20;

export const CLOCK_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'clock-jump',
    about:
      'the wall clocks of the leader and of others jump by hours, forward and back: no session or lease expires early, and a lease that is not renewed expires on time',
    prepare(context) {
      // Pass a URL, not a path: a path may contain spaces, at which NODE_OPTIONS would be split.
      const preload = `--import=${new URL('../subprocess/shifted-clock.js', import.meta.url).href}`;
      context.cluster.environment = (id) => ({
        NODE_OPTIONS: `${replicaEnvironment().NODE_OPTIONS} ${preload}`,
        KVCTL_DRILL_CLOCK_FILE: clockFile(context, id),
      });
      setClocks(context, context.ids, 0);
    },
    // The lease must expire while the leader's clock is two hours behind.
    injectFaults: (context) =>
      context.repeatWithClient('lease', OPERATION_MS, async (kv, round) => {
        const lease = await grant(kv, `leased/${round}/`);
        const leader = await context.waitForLeader();
        const others = context.pick(context.toleratedFailures, context.others(leader));
        context.recordInjection(`the clock of replica ${leader}, the leader, jumps an hour ahead`);
        setClocks(context, [leader], HOUR_MS);
        await checkJump(context, leader);
        await renew(kv, lease);
        await context.sleep(400, 900);
        context.recordInjection(`the clocks of replicas ${others.join(', ')} jump two hours back`);
        setClocks(context, others, -2 * HOUR_MS);
        await context.sleep(400, 900);
        context.recordInjection(`the clock of replica ${leader} jumps back to two hours ago`);
        setClocks(context, [leader], -2 * HOUR_MS);
        await checkExpiry(context, lease);
        context.recordInjection('all clocks reset');
        setClocks(context, context.ids, 0);
        await context.sleep(100, 400);
      }),
    async verify(context) {
      // A client session, which deduplicates a client's retried writes, has a TTL like a lease.
      const expired = context.load.errors.get('KVD_SESSION_EXPIRED') ?? 0;
      context.check('no session ended early', expired === 0, `${expired} sessions expired`);
    },
  },
];

/** The file that holds the clock offset of a replica, in ms. */
function clockFile({ cluster }: DrillContext, id: number): string {
  return path.join(cluster.dir, `replica-${id}.clock`);
}

function setClocks(context: DrillContext, ids: readonly number[], offsetMs: number): void {
  for (const id of ids) writeFileSync(clockFile(context, id), String(offsetMs));
}

/**
 * Checks by the timestamp of a fresh log line that the replica's clock is an hour ahead. To get such a line, it sets
 * the replica's fault-injection (chaos) settings, which logs `chaos-set` even when nothing changes.
 */
async function checkJump(context: DrillContext, id: number): Promise<void> {
  let offsetMs = Number.NaN;
  const ok = await context.cluster.waitFor(JUMP_TIMEOUT_MS, async () => {
    await context.chaos(id, { failRate: 0 });
    const line = context.cluster
      .log(id)
      .split('\n')
      .findLast((text) => text.includes('"chaos-set"'));
    offsetMs = Date.parse(/"time":"([^"]+)"/.exec(line ?? '')?.[1] ?? '') - Date.now();
    return Math.abs(offsetMs - HOUR_MS) < MINUTE_MS;
  });
  context.check(
    'the clock really jumped',
    ok,
    `the log of replica ${id} is ${Math.round(offsetMs / MINUTE_MS)} minutes ahead`,
  );
}

/** A lease with two keys, which is renewed once and then left alone. */
interface Lease {
  readonly id: number;
  /** When the grant or renewal was sent. The cluster starts counting the TTL later. */
  renewedAtMs: number;
  /** The revisions that deleted its keys, and when a watcher saw them. */
  readonly deletions: { readonly revision: number; readonly atMs: number }[];
}

/**
 * Grants a lease and attaches keys under `prefix`. Retries if this machine was too slow to attach them before expiry.
 * @throws KvdError
 */
async function grant(kv: KvdClient, prefix: string): Promise<Lease> {
  const fromRevision = (await kv.revision()) + 1;
  const renewedAtMs = performance.now();
  const { id } = await kv.lease.grant({ ttlMs: LEASE_TTL_MS });
  const deletions: Lease['deletions'] = [];
  const watch = async (): Promise<void> => {
    // push() returns the new length: stop once both keys are deleted.
    for await (const { type, modRevision: revision } of kv.watch({ prefix, fromRevision }))
      if (type === 'delete' && deletions.push({ revision, atMs: performance.now() }) === 2) return;
  };
  // The watch fails when its client is closed, by which time it is no longer needed.
  watch().catch(ignoreKvdError);
  try {
    for (const key of ['a', 'b']) await kv.put(prefix + key, '', { lease: id });
    return { id, renewedAtMs, deletions };
  } catch (error) {
    const hasExpired = error instanceof KvdError && error.code === 'KVD_LEASE_NOT_FOUND';
    if (!hasExpired || performance.now() - renewedAtMs < LEASE_TTL_MS) throw error;
    return grant(kv, prefix);
  }
}

/**
 * Sends one keep-alive. A failure is ignored, because on a slow machine the lease may have expired already.
 * checkExpiry() verifies that it did not expire early.
 */
function renew(kv: KvdClient, lease: Lease): Promise<void> {
  const sentMs = performance.now();
  return kv.lease.keepAlive(lease.id).then(() => {
    lease.renewedAtMs = sentMs;
  }, ignoreKvdError);
}

/** Waits until the keys of the lease are deleted, and checks that this was not early, and in one revision. */
async function checkExpiry(context: DrillContext, { renewedAtMs, deletions }: Lease): Promise<void> {
  const name = 'no lease ends early, and each ends';
  await context.cluster.waitFor(
    renewedAtMs + LEASE_TTL_MS + LATE_MS_MAX - performance.now(),
    () => deletions.length === 2,
  );
  const [first, second] = deletions;
  if (first === undefined)
    return context.check(
      name,
      false,
      `not expired ${LATE_MS_MAX} ms after the end of its TTL of ${LEASE_TTL_MS} ms`,
    );
  const livedMs = Math.round(first.atMs - renewedAtMs);
  const isSameRevision = first.revision === second?.revision;
  const how = isSameRevision ? 'one revision' : 'different revisions';
  context.check(
    name,
    livedMs >= LEASE_TTL_MS - TICK_MS && isSameRevision,
    `a lease of ${LEASE_TTL_MS} ms expired ${livedMs} ms after its last keep-alive, and its keys were deleted in ${how}`,
  );
}

function ignoreKvdError(error: unknown): void {
  if (!(error instanceof KvdError)) throw error;
}
