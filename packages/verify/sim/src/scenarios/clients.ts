/**
 * Simulator scenarios with clock jumps, client retries, auth tokens, and killed Paxos roles.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `retime` moves its client operations
 * in time. Faults end at `faultsEndMs`. `dataOperationScale` scales the number of operations beyond basic reads and
 * writes, such as transactions. `atRandomTimes(4, 12, …)` generates a fault 4 to 12 times. scenario.ts and plan/plan.ts
 * describe all fields and faults.
 */
import { inSlowMotion, SLOW_MOTION_FACTORS } from '../plan/generate.js';
import { laggingFollowerReturns } from '../plan/generate-faults.js';
import { drawLongRunningClients } from '../plan/generate-operations.js';
import type { Fault } from '../plan/plan.js';
import { Random, times } from '../run/random.js';
import {
  clientsWith,
  crashes,
  type FaultGenerator,
  firstThree,
  atRandomTimes,
  type Scenario,
  combine,
} from './scenario.js';

const TOKEN_LIFECYCLES = 20;

/** In `leaders-take-turns`: nothing is written before this time. */
const IDLE_UNTIL_MS = 13_000;

/** The number of tenants or fuzzing clients in a run. */
const LONG_RUNNING_CLIENTS = 6;

/** With so few slots in the pipeline (`alpha`) and retained in the log, a lagging replica needs a snapshot. */
const FREQUENT_SNAPSHOTS = { alpha: 2, snapshotSlots: 4 };

// In both kinds of crashes, only some of the process's unfinished writes reach the disk.
const crashesWhileSending = crashes('some', 'send');
const immediateCrashes = crashes('some', null);

const laggingFollower: FaultGenerator = (random) =>
  laggingFollowerReturns(random, random.between(3000, 9000));

export const CLOCKS_AND_CLIENTS: readonly Scenario[] = [
  {
    name: 'clock-jumps',
    title: 'clocks jump by an hour and run slow: no session or lease expires early, no read is stale',
    replicasMin: 1,
    shape: ({ clockRates }) => ({
      clockRates: clockRates.map((_, i) => [0.6, 1.5, 1, 0.8, 1.2][i % 5] ?? 1),
    }),
    faults: atRandomTimes(4, 12, (random) => {
      const replica = random.anyReplica();
      return random.chance(0.7)
        ? { kind: 'clock-jump', replica, byMs: random.pick([3_600_000, -3_600_000]) }
        : { kind: 'pause', replica, forMs: random.electionTimeouts(0.5, 3) };
    }),
  },
  {
    name: 'client-retries',
    title: 'clients time out and retry elsewhere: each write is applied once',
    replicasMin: 2,
    shape: (plan) =>
      clientsWith(plan, {
        session: true,
        // Shorter than an election, so attempts time out.
        attemptMs: Math.round(plan.electionTimeoutMs / 3),
        deadlineMs: plan.electionTimeoutMs * 12,
        // The probability of also sending a request to a second replica.
        hedging: 0.4,
        // The probability of retrying at the same replica.
        stickiness: 0,
      }),
    faults: combine(
      crashesWhileSending,
      atRandomTimes(1, 4, ({ plan }) => ({
        kind: 'pause',
        replica: 'leader',
        forMs: plan.electionTimeoutMs,
      })),
    ),
  },
  {
    name: 'expired-session',
    title: 'clients retry after their session has expired: they get an explicit error',
    replicasMin: 1,
    // Stretch the run, so that it lasts long enough for sessions to expire.
    shape: (plan) => inSlowMotion(plan, SLOW_MOTION_FACTORS[0]),
    faults: firstThree(immediateCrashes),
    // No requests start between 25% and 85% of the fault phase, a gap longer than the session TTL.
    retime: (atMs, { faultsEndMs }) =>
      atMs > faultsEndMs * 0.25 && atMs < faultsEndMs * 0.85 ? atMs / 4 : atMs,
  },
  {
    name: 'rights',
    title: 'tokens are created, used and revoked while leaders crash: a revoked token is rejected',
    shape: ({ clients, faultsEndMs }) => ({
      authEnabled: true,
      operations: times(TOKEN_LIFECYCLES, (i) => ({
        atMs: (faultsEndMs * (i + 1)) / (TOKEN_LIFECYCLES + 1),
        client: i % clients.length,
        // This operation creates, uses and revokes one token. It ignores `key`, `span` and `valueBytes`.
        kind: 'rights',
        key: 0,
        span: 1,
        valueBytes: 0,
      })),
    }),
    faults: combine(
      crashesWhileSending,
      laggingFollower,
      atRandomTimes(2, 6, (random) =>
        random.pick([
          { kind: 'pause', replica: 'leader', forMs: random.electionTimeouts(0.5, 3) },
          { kind: 'campaign', replica: random.initialMember() },
        ]),
      ),
    ),
  },
  {
    name: 'quotas',
    title:
      'tokens write up to their quotas while replicas restart and lag: all agree on usage and rejections',
    dataOperationScale: 1,
    shape: (plan) => ({
      authEnabled: true,
      ...FREQUENT_SNAPSHOTS,
      operations: drawLongRunningClients(
        'tenant',
        new Random(plan.seed, 'tenants'),
        plan,
        LONG_RUNNING_CLIENTS,
      ),
    }),
    faults: combine(firstThree(crashesWhileSending), laggingFollower),
  },
  {
    name: 'odd-values',
    title:
      'malformed, deep and large values under reserved keys, with restarts and snapshots: apply never throws',
    dataOperationScale: 1,
    shape: (plan) => ({
      ...FREQUENT_SNAPSHOTS,
      // An `odd-writer` is a fuzzing client (workload/fuzzer.ts).
      operations: drawLongRunningClients(
        'odd-writer',
        new Random(plan.seed, 'odd writers'),
        plan,
        LONG_RUNNING_CLIENTS,
      ),
    }),
    faults: combine(firstThree(crashesWhileSending), laggingFollower),
  },
  {
    name: 'data-model',
    title: 'watches, leases, transactions and history, with restarts, lagging followers and jumping clocks',
    dataOperationScale: 4,
    // Faults are few, so that retries do not mask the operations.
    shape: () => ({ ...FREQUENT_SNAPSHOTS }),
    faults: combine(
      firstThree(crashesWhileSending),
      laggingFollower,
      atRandomTimes(2, 6, (random) => {
        const replica = random.anyReplica();
        const forMs = random.electionTimeouts(0.3, 3);
        return random.pick([
          { kind: 'clock-jump', replica, byMs: 3_600_000 },
          { kind: 'pause', replica, forMs },
          { kind: 'campaign', replica },
          { kind: 'slow-disk', replica, factor: 50, forMs },
        ]);
      }),
    ),
  },
  {
    name: 'leaders-take-turns',
    title: 'a replica that led through an idle period is reelected: no lease expires early',
    replicasMin: 2,
    dataOperationScale: 3,
    // Two replicas are made to campaign alternately. `first` leads through a long idle period, during which its clock
    // keeps running. Then `second` leads and grants leases, and `first` is elected again.
    faults: (random) => {
      const first = random.initialMember();
      const second = (first % random.plan.replicas) + 1;
      const laterCampaignsMs = [1500, 3000, 4500, 6000].map(
        (laterMs) => IDLE_UNTIL_MS + laterMs + random.between(0, 500),
      );
      return [1500, IDLE_UNTIL_MS, ...laterCampaignsMs].map(
        (atMs, i): Fault => ({ kind: 'campaign', replica: i % 2 === 0 ? first : second, atMs }),
      );
    },
    // Move the operations that would fall into the idle period to just after it. They keep their order, and are
    // squeezed together so that they start before the faults end.
    retime: (atMs, { faultsEndMs }) => {
      if (atMs < 1000 || atMs > IDLE_UNTIL_MS) return atMs;
      const fractionAfterIdle = (faultsEndMs - IDLE_UNTIL_MS) / faultsEndMs;
      return IDLE_UNTIL_MS + 200 + atMs * fractionAfterIdle * 0.7;
    },
  },
  {
    name: 'role-kills',
    title: 'roles are killed and restored',
    replicasMin: 1,
    faults: atRandomTimes(4, 14, (random) => ({
      kind: 'kill-role',
      replica: random.anyReplica(),
      role: random.role(),
      downMs: random.electionTimeouts(0.1, 3),
    })),
  },
];
