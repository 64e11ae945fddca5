/**
 * Simulator scenarios with clock jumps, client retries, auth tokens, and killed Paxos roles.
 *
 * A scenario customizes the plan (the seed-generated description) of a run. `title` states what happens and what must
 * hold. `shape` overrides settings of the plan, `faults` generates its faults, and `retime` moves its client operations
 * in time. Faults end at `faultsEndMs`. `crashes('some', 'send')` crashes processes in the middle of sending, and lets
 * only some of their unfinished writes reach the disk. scenario.ts and plan/plan.ts describe all fields and faults.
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
        attemptMs: Math.round(plan.electionTimeoutMs / 3),
        // `attemptMs` is shorter than an election, so attempts time out. `hedging` is the probability of also sending a
        // request to a second replica, and `stickiness` that of retrying at the same replica.
        deadlineMs: plan.electionTimeoutMs * 12,
        hedging: 0.4,
        stickiness: 0,
      }),
    faults: combine(
      crashes('some', 'send'),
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
    faults: firstThree(crashes('some', null)),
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
      crashes('some', 'send'),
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
      // With so few slots in the pipeline (`alpha`) and between snapshots, a lagging replica needs a snapshot.
      alpha: 2,
      snapshotSlots: 4,
      operations: drawLongRunningClients('tenant', new Random(plan.seed, 'tenants'), plan, 6),
    }),
    faults: combine(firstThree(crashes('some', 'send')), laggingFollower),
  },
  {
    name: 'odd-values',
    title:
      'malformed, deep and large values under reserved keys, with restarts and snapshots: apply never throws',
    dataOperationScale: 1,
    shape: (plan) => ({
      alpha: 2,
      snapshotSlots: 4,
      // An `odd-writer` is a fuzzing client (workload/fuzzer.ts).
      operations: drawLongRunningClients('odd-writer', new Random(plan.seed, 'odd writers'), plan, 6),
    }),
    faults: combine(firstThree(crashes('some', 'send')), laggingFollower),
  },
  {
    name: 'data-model',
    title: 'watches, leases, transactions and history, with restarts, lagging followers and jumping clocks',
    dataOperationScale: 4,
    // Snapshots are frequent, and there are few retries to mask the operations.
    shape: () => ({ alpha: 2, snapshotSlots: 4 }),
    faults: combine(
      firstThree(crashes('some', 'send')),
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
      const later = [1500, 3000, 4500, 6000].map(
        (laterMs) => IDLE_UNTIL_MS + laterMs + random.between(0, 500),
      );
      return [1500, IDLE_UNTIL_MS, ...later].map(
        (atMs, i): Fault => ({ kind: 'campaign', replica: i % 2 === 0 ? first : second, atMs }),
      );
    },
    // Move the operations that would fall into the idle period to after it.
    retime: (atMs, { faultsEndMs }) =>
      atMs < 1000 || atMs > IDLE_UNTIL_MS
        ? atMs
        : IDLE_UNTIL_MS + 200 + atMs * ((faultsEndMs - IDLE_UNTIL_MS) / faultsEndMs) * 0.7,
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
