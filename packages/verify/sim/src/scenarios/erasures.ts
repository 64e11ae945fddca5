/**
 * Simulator scenarios for erasures (ERASURE.md) and for keys that expire (EXPIRY.md).
 *
 * scenario.ts and plan/plan.ts describe the fields of a scenario, and the faults.
 */
import { liveness, safety } from '../checkers/violation.js';
import { crash, wipe } from '../plan/fault-random.js';
import {
  drawErasures,
  drawExpiringKeys,
  drawOperation,
  drawRenewals,
  erasureSettings,
} from '../plan/generate-erasures.js';
import type { Fault, OperationKind, Plan, PlannedOperation } from '../plan/plan.js';
import { Random, times } from '../run/random.js';
import {
  combine,
  crashes,
  defaultTiming,
  type EndedRun,
  expectReadmitted,
  type Scenario,
} from './scenario.js';

/** Replica 1 is down during this period, which is long enough for a purge round of the others. */
const DOWN_FROM_MS = 3000;
const DOWN_UNTIL_MS = 12_000;
/** The whole cluster is down for longer than the TTL of the keys that are written just before. */
const OUTAGE_FROM_MS = 8000;
const OUTAGE_MS = 4000;
const HOUR_MS = 3_600_000;

/** `count` operations of one kind, at random times within a period. */
function during(
  plan: Plan,
  fromMs: number,
  untilMs: number,
  kind: OperationKind,
  count: number,
): PlannedOperation[] {
  const random = new Random(plan.seed, `${kind} from ${fromMs}`);
  return times(count, () => ({
    ...drawOperation(random, plan, kind),
    atMs: random.between(fromMs, untilMs),
  }));
}

/**
 * Writes keys, erases them while replica 1 is down, and reads the past when it is back. Logs are retained for so long
 * that only a purge truncates them.
 */
function erasingWhileDown(drawn: Plan): Plan {
  const timed = { ...drawn, ...defaultTiming(drawn) };
  const plan = { ...timed, ...erasureSettings(timed) };
  const operations = [
    ...during(plan, 1000, DOWN_FROM_MS - 500, 'put', 16),
    ...during(plan, DOWN_FROM_MS + 1000, DOWN_FROM_MS + 2000, 'erase', 3),
    ...during(plan, DOWN_UNTIL_MS, DOWN_UNTIL_MS + 5000, 'audit', 6),
    ...drawErasures(new Random(plan.seed, 'erasures'), plan).filter(({ atMs }) => atMs > DOWN_FROM_MS + 1000),
  ];
  return { ...plan, alpha: Math.min(plan.alpha, 32), snapshotSlots: 10_000, operations };
}

function firstReplicaIsDown(): Fault {
  return crash(1, DOWN_UNTIL_MS - DOWN_FROM_MS, 'some', null, DOWN_FROM_MS);
}

function expectErased({ reference }: EndedRun): void {
  if (reference.completedErasures === 0) throw liveness('erasure', 'no erasure was applied');
}

/** Keys that outlive the outage would be returned after it, if their time stood still like that of a lease. */
function expiringAroundOutage(drawn: Plan): Plan {
  const plan = { ...drawn, ...defaultTiming(drawn), hasAgreedClock: true };
  const restartMs = OUTAGE_FROM_MS + OUTAGE_MS;
  const operations = [
    ...drawExpiringKeys(new Random(plan.seed, 'expiry'), plan),
    ...[
      ...during(plan, OUTAGE_FROM_MS - 500, OUTAGE_FROM_MS, 'put-expiring', 6),
      ...during(plan, restartMs - 200, restartMs + 500, 'get-expiring', 20),
    ].map((operation, i) => ({ ...operation, key: i % 4, ttlMs: OUTAGE_MS / 2 })),
  ];
  return { ...plan, operations };
}

export const ERASURES_AND_EXPIRY: readonly Scenario[] = [
  {
    name: 'erase-under-crashes',
    title: 'keys are erased while replicas crash and one is down: it returns by snapshot, and all purge',
    shape: erasingWhileDown,
    dataOperationScale: 1,
    faults: combine(firstReplicaIsDown, crashes('some', 'write')),
    expect: expectErased,
  },
  {
    name: 'erase-with-witness',
    title:
      'keys are erased while a data voter is down: the purge waits, so losing another disk loses nothing',
    shape: (plan) => ({
      ...erasingWhileDown(plan),
      witnesses: times(Math.floor((plan.replicas - 1) / 2), (i) => plan.replicas - i),
    }),
    // Replica 2 loses its disk just before replica 1 returns. Of three replicas, only the witness then has the writes
    // that replica 1 has missed.
    faults: (random) => [firstReplicaIsDown(), wipe(2, random.electionTimeouts(1, 4), DOWN_UNTIL_MS - 100)],
    expect: (run) => {
      expectErased(run);
      expectReadmitted(run);
      const early = run.erasures.purges.find(({ atMs }) => atMs < DOWN_UNTIL_MS);
      if (early !== undefined && run.plan.witnesses.length > 0)
        throw safety('E3', `replica ${early.replicaId} purged while a data voter was down`);
    },
  },
  {
    name: 'erase-with-lagging-sender',
    title: 'a replica that has purged needs a snapshot, and reaches only a peer that missed the erasures',
    shape: erasingWhileDown,
    faults: (random) => [
      firstReplicaIsDown(),
      {
        kind: 'partition',
        isolated: [1, 2],
        oneWay: false,
        isDetected: true,
        forMs: 6000,
        atMs: DOWN_UNTIL_MS - 100,
      },
      {
        kind: 'flip-bit',
        replica: 2,
        part: 'state',
        position: random.between(0, 1),
        keepsRunning: false,
        downMs: 200,
        atMs: DOWN_UNTIL_MS,
      },
    ],
    expect: expectErased,
  },
  {
    name: 'keys-renewed',
    title: 'keys are renewed and read at the moment of their expiry, on slow disks: none comes back',
    replicasMin: 1,
    shape: (drawn) => {
      const plan = { ...drawn, ...defaultTiming(drawn), hasAgreedClock: true };
      return { ...plan, operations: drawRenewals(new Random(plan.seed, 'renewals'), plan, 40) };
    },
    faults: (random) => [
      { kind: 'slow-disk', replica: 'leader', factor: 10, forMs: 8000, atMs: 2000 },
      crash('leader', random.electionTimeouts(1, 4), 'some', null, random.between(10_000, 15_000)),
    ],
  },
  {
    name: 'keys-expire',
    title: 'an outage outlasts the TTL, and a clock is an hour off: no key is returned late or missing early',
    replicasMin: 1,
    shape: expiringAroundOutage,
    faults: (random) => [
      { kind: 'clock-jump', replica: 'leader', byMs: random.pick([HOUR_MS, -HOUR_MS]), atMs: 3000 },
      { kind: 'crash-all', downMs: OUTAGE_MS, writes: 'some', atMs: OUTAGE_FROM_MS },
      crash('leader', random.electionTimeouts(1, 4), 'some', null, random.between(15_000, 20_000)),
    ],
    expect: ({ reference }) => {
      if (!reference.versions.revisions.some(({ note }) => note.reason === 'expired'))
        throw liveness('expiry', 'no key expired');
    },
  },
];
