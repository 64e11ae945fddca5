/**
 * Simulator scenarios in which clients send stale reads with bounds to a replica that wrongly believes that it is up to
 * date. checkers/stale-reads.ts checks every response. The cluster has a learner, which serves reads too.
 *
 * scenario.ts and plan/plan.ts describe the fields of a scenario, and the faults.
 */
import { liveness } from '../checkers/violation.js';
import { isolate } from '../plan/fault-random.js';
import { localReaders } from '../plan/generate-sites.js';
import type { Fault, FaultTarget, Plan, PlannedOperation } from '../plan/plan.js';
import { times } from '../run/random.js';
import { add, atTimes, combine, defaultTiming, type EndedRun, type Scenario } from './scenario.js';

const ROUNDS_MS = [4000, 9000, 14_000, 19_000];
const PAUSE_MS = 2000;
const PARTITION_MS = 3500;
const OPERATE_EVERY_MS = 250;
/** The staleness bounds of the local readers, which are used in turn. */
const BOUNDS_MS = [300, 1000];

/** Client 0 writes, and then reads at any replica. Each of the other clients reads at one replica, with a bound. */
function steadyReads(drawn: Plan): Plan {
  const plan = { ...drawn, ...defaultTiming(drawn), spares: 1 };
  const writers = plan.clients.slice(0, 1).map((client) => ({ ...client, concurrency: 8 }));
  const clients = [...writers, ...localReaders(plan)];
  const operations = ROUNDS_MS.flatMap((roundMs) =>
    times(PARTITION_MS / OPERATE_EVERY_MS, (i) =>
      clients.map(
        (_, client): PlannedOperation => ({
          atMs: roundMs + i * OPERATE_EVERY_MS,
          client,
          kind: client === 0 ? 'put-then-stale-get' : 'stale-get',
          key: i,
          span: 1,
          valueBytes: 0,
          ...(client > 0 && { maxStalenessMs: BOUNDS_MS[i % BOUNDS_MS.length] ?? 0 }),
        }),
      ),
    ),
  );
  return {
    ...plan,
    alpha: Math.min(plan.alpha, 32),
    hasSteadyClocks: true,
    clients,
    operations: operations.flat(),
  };
}

/** Pauses a replica, and partitions it `afterMs` later. It resumes alone, with the messages that arrived in between. */
function resumeAlone(replica: FaultTarget, atMs: number, afterMs: number): Fault[] {
  const isDetected = false;
  return [
    { kind: 'pause', replica, forMs: PAUSE_MS, atMs },
    isolate(replica, PARTITION_MS - afterMs, atMs + afterMs, isDetected),
  ];
}

function addLearner(_: unknown, { replicas }: Plan): Fault {
  const promote = false;
  return add(1000, replicas + 1, promote);
}

/** A cluster that served no read at all would keep every bound. */
function expectReadsServed({ staleReads }: EndedRun): void {
  const bounded = staleReads.reads.filter(({ maxStalenessMs }) => maxStalenessMs !== null);
  const served = bounded.filter(({ isServed }) => isServed).length;
  if (served < bounded.length / 3)
    throw liveness('stale-reads', `only ${served} of ${bounded.length} reads with a bound were served`);
}

export const STALE_READS: readonly Scenario[] = [
  {
    name: 'bounded-reads-at-deposed-leader',
    title:
      'the leader is partitioned, or resumes partitioned after a pause: its stale reads keep their bounds',
    shape: steadyReads,
    hasOwnOperations: true,
    faults: combine(
      addLearner,
      atTimes(ROUNDS_MS, (random, atMs, round) =>
        round % 2 === 0
          ? resumeAlone('leader', atMs, 0)
          : isolate('leader', PARTITION_MS, atMs, random.chance(0.5)),
      ),
    ),
    expect: expectReadsServed,
  },
  {
    name: 'bounded-reads-at-paused-follower',
    title:
      'a follower or a learner resumes partitioned, and finds an old proof: its stale reads keep their bounds',
    shape: steadyReads,
    hasOwnOperations: true,
    faults: combine(
      addLearner,
      atTimes(ROUNDS_MS, (random, atMs, round) =>
        resumeAlone(
          round % 2 === 0 ? random.spare : random.initialMember(),
          atMs + random.between(0, 100),
          200,
        ),
      ),
    ),
    expect: expectReadsServed,
  },
];
