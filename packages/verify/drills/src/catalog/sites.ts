/**
 * The drill (a fault-injection test on real processes under load) in which a cluster loses the site of its leader.
 *
 * The replicas are spread over three sites with delayed links: five as 2 + 2 + 1. A lost site is a black hole. Its links
 * are blocked and its processes are paused, so neither replicas nor clients get a response or see a connection close.
 */
import type { KvdClient } from '@kvd/client';
import { messageOf } from '@kvd/store-protocol';
import type { DrillDefinition } from '../drill.js';
import type { DrillContext } from '../drill-context.js';
import { StaleReader } from '../load/stale-reader.js';

const SITES = ['berlin', 'paris', 'boston'] as const;
type Site = (typeof SITES)[number];

/** One-way delays, shorter than real ones so that a brief drill still completes many operations. */
const DELAYS_MS: readonly (readonly [Site, Site, number])[] = [
  ['berlin', 'paris', 4],
  ['berlin', 'boston', 10],
  ['paris', 'boston', 15],
];
/** The one-way delay from a reader to another site. A client measures which replica is nearest, so this must exceed the noise. */
const READER_DELAY_MS = 100;
/** Even after flap damping has multiplied it by 64, leadership returns within the timeout of `context.until()`. */
const HOLD_DOWN_MS = 300;
const REQUEST_TIMEOUT_MS = 10_000;
/** Limit for the cluster to learn its sites and accept the preference. */
const SETUP_TIMEOUT_MS = 30_000;

export const SITE_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'site-loss',
    about:
      "the leader's site, one of three, stops responding: writes resume, stale reads elsewhere continue, and leadership returns with the site",
    expectedLinkEffects: ['held', 'late'],
    prepare(context) {
      context.cluster.environment = (id) => ({
        KVD_SITE: siteOf(context, id),
        KVD_LEADER_HOLD_DOWN_MS: String(HOLD_DOWN_MS),
      });
      delayLinks(context);
    },
    async injectFaults(context) {
      await preferLeaderAt(context, ['berlin', 'paris']);
      const readers: StaleReader[] = [];
      try {
        for (const site of SITES) readers.push(await startReader(context, site));
        await context.until('every site serves stale reads', () =>
          readers.every(({ succeeded }) => succeeded > 0),
        );
        await waitForLeaderAt(context, 'berlin');
        await context.repeatWithClient('site-loss', REQUEST_TIMEOUT_MS, (kv) =>
          loseBerlin(context, kv, readers),
        );
      } finally {
        await Promise.all(readers.map((reader) => reader.stop()));
      }
      const [regression] = readers.flatMap(({ regressions }) => regressions);
      const reads = readers.reduce((sum, { succeeded }) => sum + succeeded, 0);
      context.check('stale reads never go back', regression === undefined, regression ?? `${reads} reads`);
    },
  },
];

async function startReader(context: DrillContext, site: Site): Promise<StaleReader> {
  const local = replicasAt(context, site);
  const route = await context.network.openClientLinks(context.others(...local), {
    type: 'slow',
    delayMs: READER_DELAY_MS,
    jitterMs: 0,
  });
  return StaleReader.start(
    site,
    local.map((id) => context.cluster.address(id)),
    route,
  );
}

/** One round. The reader in Berlin stays connected to the other sites, so it has to fail over without going back. */
async function loseBerlin(
  context: DrillContext,
  kv: KvdClient,
  readers: readonly StaleReader[],
): Promise<void> {
  const { cluster, network } = context;
  const lost = replicasAt(context, 'berlin');
  context.recordInjection(`site berlin, with the leader, stops responding (replicas ${lost.join(', ')})`);
  network.partition(lost, context.others(...lost));
  for (const id of lost) cluster.pause(id);
  const lostMs = context.now;
  await checkStaleReadsDuringElection(
    context,
    readers.filter(({ site }) => site !== 'berlin'),
  );
  const failure = await kv.put('site-loss', String(lostMs)).then(() => null, messageOf);
  context.check('writes resume', failure === null, failure ?? `${context.msSince(lostMs)} ms after the loss`);
  await waitForLeaderAt(context, 'paris');
  await context.sleep(100, 400);

  context.recordInjection('site berlin is back');
  for (const id of lost) cluster.resume(id);
  delayLinks(context);
  const backMs = context.now;
  const leader = await waitForLeaderAt(context, 'berlin');
  context.check(
    'leadership returns',
    true,
    `to replica ${leader}, ${context.msSince(backMs)} ms after its site`,
  );
  await context.sleep(100, 300);
}

/** Waits for a new leader. A reader that depended on the lost site would complete no read in the meantime. */
async function checkStaleReadsDuringElection(
  context: DrillContext,
  readers: readonly StaleReader[],
): Promise<void> {
  const before = readers.map((reader) => ({ reader, succeeded: reader.succeeded, failed: reader.failed }));
  await context.waitForLeader();
  const counts = before.map(({ reader, succeeded, failed }) => ({
    site: reader.site,
    succeeded: reader.succeeded - succeeded,
    failed: reader.failed - failed,
  }));
  context.check(
    'stale reads continue',
    // One response may have been in flight when the site was lost.
    counts.every(({ succeeded, failed }) => succeeded > 1 && failed === 0),
    `during the election: ${counts.map(({ site, succeeded, failed }) => `${succeeded} in ${site}, ${failed} failed`).join('; ')}`,
  );
}

/** The request is refused until the leader knows the sites of the members, so it is repeated. */
async function preferLeaderAt({ cluster, options }: DrillContext, sites: readonly Site[]): Promise<void> {
  const client = new options.members.MembersClient(cluster.endpoints, REQUEST_TIMEOUT_MS);
  let lastError = '';
  const isAccepted = (): Promise<boolean> =>
    client.request({ change: { type: 'prefer-leader', sites }, plan: false, force: false }).then(
      () => true,
      (error: unknown) => {
        lastError = messageOf(error);
        return false;
      },
    );
  await cluster.expect(SETUP_TIMEOUT_MS, isAccepted, () => `cannot set the leader preference: ${lastError}`);
}

async function waitForLeaderAt(context: DrillContext, site: Site): Promise<number> {
  let leader = 0;
  await context.until(`the leader is in ${site}`, async () => {
    leader = await context.waitForLeader();
    return siteOf(context, leader) === site;
  });
  return leader;
}

/** Gives all links their normal delay, which also unblocks them. */
function delayLinks(context: DrillContext): void {
  for (const [a, b, delayMs] of DELAYS_MS)
    context.network.partition(replicasAt(context, a), replicasAt(context, b), {
      type: 'slow',
      delayMs,
      jitterMs: 0,
    });
}

/** Berlin and Paris each get as many replicas as the cluster can lose, and Boston gets the rest. */
function siteOf({ toleratedFailures }: DrillContext, id: number): Site {
  if (id <= toleratedFailures) return 'berlin';
  return id <= 2 * toleratedFailures ? 'paris' : 'boston';
}

function replicasAt(context: DrillContext, site: Site): number[] {
  return context.ids.filter((id) => siteOf(context, id) === site);
}
