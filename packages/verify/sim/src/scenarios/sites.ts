/**
 * Simulator scenarios for a cluster at three sites (docs/internals/SITES.md). Five replicas are placed 2 + 2 + 1, with
 * round trips of 30, 80 and 150 ms and kvd's default timing. The leader preference is the first site, then the second.
 *
 * Client N writes at site N, and client 3 + N only reads there. Each uses only the replicas at its site.
 * scenario.ts and plan/plan.ts describe the fields of a scenario, and the faults.
 */
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import { LEADER_HOLD_DOWN_MS } from '@kvd/log-core';
import { liveness } from '../checkers/violation.js';
import { crash, memberChange } from '../plan/fault-random.js';
import { loseSite, machinesAt, sitesOf } from '../plan/generate-sites.js';
import type { ClientPlan, Fault, Plan, PlannedOperation, SitePlan } from '../plan/plan.js';
import { times } from '../run/random.js';
import { defaultTiming, type EndedRun, type Scenario } from './scenario.js';
import { electedDuring, expectLeaderAt, expectLocalReads, expectWrite } from './site-expectations.js';

const BERLIN = 0;
const PARIS = 1;
const BOSTON = 2;
const SITES = [BERLIN, PARIS, BOSTON];
/** The site of each machine. From five machines on, the cluster survives the loss of any site. */
const PLACEMENT = [BERLIN, BERLIN, PARIS, PARIS, BOSTON, BOSTON, PARIS, BERLIN, BOSTON];
const REPLICA_IN_BOSTON = 5;
const REPLICAS_MIN = 5;
/** By this time the preference is set, the hold-down time has passed, and the leader is in Berlin. */
const SETTLED_MS = 15_000;
/** Writes resume this soon after the leader's site is lost. */
const FAILOVER_MS = 2000;
/** Leadership returns this soon after the preferred site has failed, or has come back. */
const RETURN_MS = 15_000;
const MAX_STALENESS_MS = 1000;
const CLIENT: ClientPlan = {
  session: true,
  // High enough that no operation waits for an earlier one.
  concurrency: 64,
  attemptMs: 600,
  deadlineMs: 3000,
  backoffMs: 40,
  hedging: 0,
  responseDelayMs: 0,
  stickiness: 0,
};

function sitesFor({ replicas }: Plan): SitePlan {
  return sitesOf(PLACEMENT.slice(0, replicas), LEADER_HOLD_DOWN_MS);
}

function readerAt(site: number): number {
  return SITES.length + site;
}

/** The cluster and its clients, for a run whose faults end at `faultsEndMs`. Each client acts once in `periodMs`. */
function threeSites(plan: Plan, faultsEndMs: number, periodMs: number): Partial<Plan> {
  const sites = sitesFor(plan);
  const operations = times(faultsEndMs / periodMs, (i) =>
    SITES.flatMap((site): PlannedOperation[] => {
      // Many concurrent writes to one key would make the linearizability check slow.
      const common = { atMs: i * periodMs, key: i, span: 1, valueBytes: 0 };
      const bound = i % 2 === 0 && { maxStalenessMs: MAX_STALENESS_MS };
      return [
        { ...common, client: site, kind: 'put' },
        { ...common, client: readerAt(site), kind: 'stale-get', ...bound },
      ];
    }),
  );
  return {
    ...defaultTiming(plan),
    inFlightSlots: 8,
    batchCommands: 4096,
    alpha: 32,
    snapshotSlots: 10_000,
    promiseEntries: 1024,
    lateFrames: false,
    hasSteadyClocks: true,
    sites,
    faultsEndMs,
    graceMs: 4000,
    endMs: faultsEndMs + 20_000,
    clients: [...SITES, ...SITES].map((site) => ({ ...CLIENT, replicas: machinesAt(sites, site) })),
    operations: operations.flat(),
  };
}

function preferBerlin(atMs = 1500): Fault {
  return memberChange(atMs, { type: 'prefer-leader', sites: ['berlin', 'paris'] });
}

/** Fails unless the leader is in Berlin from `fromMs` until the run ends. */
function expectBerlinFrom(run: EndedRun, fromMs: number): void {
  expectLeaderAt(run, BERLIN, { fromMs, untilMs: run.clock.nowMs });
}

function faultsOf({ plan }: EndedRun, kind: Fault['kind']): Fault[] {
  return plan.faults.filter((fault) => fault.kind === kind);
}

const OUTAGE_MS = 8000;
const SITE_LOSS: Scenario = {
  name: 'site-loss',
  title:
    "the leader's site becomes a black hole: writes resume within 2 s, stale reads go on, leadership returns",
  shape: (plan) => threeSites(plan, 32_000, 200),
  faults: (random, plan) => [
    preferBerlin(),
    loseSite(sitesFor(plan), BERLIN, {
      atMs: SETTLED_MS + random.between(0, 500),
      forMs: OUTAGE_MS,
      isDetected: random.chance(0.5),
    }),
  ],
  expect: (run) => {
    for (const { atMs: lostMs } of faultsOf(run, 'partition')) {
      const backMs = lostMs + OUTAGE_MS;
      const beforeLoss = { fromMs: lostMs - 2000, untilMs: lostMs };
      expectLeaderAt(run, BERLIN, beforeLoss);
      for (const site of SITES) expectLocalReads(run, readerAt(site), 'with-bound', beforeLoss);
      for (const site of [PARIS, BOSTON]) {
        expectWrite(run, site, { fromMs: lostMs, untilMs: lostMs + FAILOVER_MS });
        expectLocalReads(run, readerAt(site), 'without-bound', { fromMs: lostMs, untilMs: backMs });
      }
      // The leader may be elected in Boston. It then moves to Paris, or straight to Berlin.
      const inBerlin = machinesAt(sitesFor(run.plan), BERLIN);
      const elected = electedDuring(run, { fromMs: lostMs, untilMs: backMs + LEADER_HOLD_DOWN_MS });
      if (elected.some((id) => inBerlin.includes(id)))
        throw liveness('hold-down', 'leadership returned before the hold-down time had passed');
      expectBerlinFrom(run, backMs + LEADER_HOLD_DOWN_MS + FAILOVER_MS);
    }
  },
};

const FLAPS = 16;
const FLAP_DOWN_MS = 1500;
/** The site stays up for three initial hold-down times, so the third failure makes the hold-down time longer. */
const FLAP_UP_MS = 3000;
const FLAP_HOLD_DOWN_MS = 1000;
const FLAPPING_SITE: Scenario = {
  name: 'flapping-site',
  title: 'the preferred site fails 16 times: the number of leader changes stays logarithmic',
  shape: (plan) => ({
    ...threeSites(plan, SETTLED_MS + FLAPS * (FLAP_DOWN_MS + FLAP_UP_MS) + 5000, 1000),
    sites: { ...sitesFor(plan), holdDownMs: FLAP_HOLD_DOWN_MS },
  }),
  faults: (random, plan) => [
    preferBerlin(),
    ...times(FLAPS, (i) =>
      loseSite(sitesFor(plan), BERLIN, {
        atMs: SETTLED_MS + i * (FLAP_DOWN_MS + FLAP_UP_MS),
        forMs: FLAP_DOWN_MS + random.between(0, 200),
        isDetected: random.chance(0.5),
      }),
    ),
  ],
  expect: (run) => {
    const untilMs = SETTLED_MS + FLAPS * (FLAP_DOWN_MS + FLAP_UP_MS);
    const inBerlin = machinesAt(sitesFor(run.plan), BERLIN);
    const elected = electedDuring(run, { fromMs: SETTLED_MS, untilMs });
    const returns = elected.filter((id) => inBerlin.includes(id)).length;
    // Each return costs two changes, and the election in between may be contested.
    if (returns > Math.log2(FLAPS) || elected.length > 3 * Math.log2(FLAPS))
      throw liveness(
        'hold-down',
        `while the site failed ${FLAPS} times, the leaders were ${elected.join(', ')}`,
      );
    expectBerlinFrom(run, run.plan.faultsEndMs);
  },
};

const KILLS = 12;
const LEADER_KILLS: Scenario = {
  name: 'site-leader-kills',
  title: 'the leader is killed 12 times: each time, the leader is at the preferred site within 15 s',
  shape: (plan) => threeSites(plan, SETTLED_MS + KILLS * RETURN_MS, 3000),
  faults: (random) => [
    preferBerlin(),
    ...times(KILLS, (i) =>
      crash('leader', random.between(100, 5000), random.writes(), null, SETTLED_MS + i * RETURN_MS),
    ),
  ],
  expect: (run) => {
    for (const { atMs } of faultsOf(run, 'crash')) {
      if (electedDuring(run, { fromMs: atMs, untilMs: atMs + FAILOVER_MS }).length === 0)
        throw liveness('failover', `no leader was elected soon after the crash at ${atMs} ms`);
      expectLeaderAt(run, BERLIN, { fromMs: atMs + RETURN_MS, untilMs: atMs + RETURN_MS });
    }
  },
};

const RESTART_EVERY_MS = 3000;
const ROLLING_RESTART: Scenario = {
  name: 'site-rolling-restart',
  title: 'every replica is restarted in turn: leadership never leaves the preferred site',
  shape: (plan) => threeSites(plan, SETTLED_MS + plan.replicas * RESTART_EVERY_MS, 500),
  faults: (random, { replicas }) => [
    preferBerlin(),
    ...random.sample(random.ids, replicas).map(
      (replica, i): Fault => ({
        kind: 'stop',
        replica,
        downMs: 500,
        atMs: SETTLED_MS + i * RESTART_EVERY_MS,
      }),
    ),
  ],
  expect: (run) => {
    for (const { atMs } of run.leaderships.filter((leadership) => leadership.atMs >= SETTLED_MS))
      expectLeaderAt(run, BERLIN, { fromMs: atMs, untilMs: atMs });
    for (const { atMs } of faultsOf(run, 'stop'))
      expectWrite(run, PARIS, { fromMs: atMs, untilMs: atMs + FAILOVER_MS });
  },
};

const PREFERRED_AGAIN_MS = SETTLED_MS + 4 * LEADER_HOLD_DOWN_MS;
const MOVE_LEADER: Scenario = {
  name: 'site-move-leader',
  title: 'move-leader overrides the leader preference, until the preference is set again',
  shape: (plan) => threeSites(plan, PREFERRED_AGAIN_MS + 5000, 1000),
  faults: () => [
    preferBerlin(),
    memberChange(SETTLED_MS, { type: 'move-leader', replica: REPLICA_IN_BOSTON }),
    preferBerlin(PREFERRED_AGAIN_MS),
  ],
  expect: (run) => {
    expectLeaderAt(run, BOSTON, { fromMs: SETTLED_MS + FAILOVER_MS, untilMs: PREFERRED_AGAIN_MS });
    expectBerlinFrom(run, PREFERRED_AGAIN_MS + FAILOVER_MS);
  },
};

const UPGRADE_EVERY_MS = 1000;
const DOWNGRADED = { fromMs: 13_000, untilMs: 16_000 };
const FINALIZED_MS = 19_000;
const HELD_UPGRADE: Scenario = {
  name: 'held-upgrade',
  title:
    'an upgrade is held, one replica goes back to the old release for a while, and the upgrade is finalized',
  shape: (plan) => ({
    ...threeSites(plan, FINALIZED_MS + RETURN_MS, 500),
    holdsUpgrade: true,
    upgradedMs: times(plan.replicas, (i) => 2000 + i * UPGRADE_EVERY_MS),
    downgrade: { replica: 1 + (plan.seed % plan.replicas), ...DOWNGRADED },
  }),
  faults: (_, { upgradedMs = [], downgrade }) => {
    const restart = (replica: number, atMs: number): Fault => ({ kind: 'stop', replica, downMs: 100, atMs });
    return [
      ...upgradedMs.map((atMs, i) => restart(i + 1, atMs)),
      ...(downgrade === undefined
        ? []
        : [restart(downgrade.replica, downgrade.fromMs), restart(downgrade.replica, downgrade.untilMs)]),
      memberChange(FINALIZED_MS, { type: 'finalize-upgrade' }),
      preferBerlin(FINALIZED_MS + 1500),
    ];
  },
  expect: (run) => {
    // The status field `level` is the cluster version.
    const versions = run.initialHosts.map(({ replica }) => replica?.status().level);
    if (versions.some((level) => level !== CLUSTER_VERSION))
      throw liveness('level', `the cluster version was not raised: ${versions.join(', ')}`);
    expectBerlinFrom(run, run.plan.faultsEndMs);
  },
};

export const SITE_SCENARIOS: readonly Scenario[] = [
  SITE_LOSS,
  FLAPPING_SITE,
  LEADER_KILLS,
  ROLLING_RESTART,
  MOVE_LEADER,
  HELD_UPGRADE,
].map((scenario) => ({ ...scenario, replicasMin: REPLICAS_MIN, hasOwnOperations: true }));
