/** Remote clients of a log under the simulator's faults: random runs must pass, and planted bugs must be found. */
import { CommandSender } from '@kvd/client/core';
import { ClientSessions } from '@kvd/machine';
import { type Application, runApplication, wrap } from '@kvd/sim';
import { test } from 'tap';
import { testRuns } from '../support/random.js';
import { scaled } from '../support/scale.js';
import { describeViolation, testPinnedBug } from '../support/pinned-bug.js';
import { firstSeed } from './support/first-seed.js';
import { deposit, HoldingLedger, Ledger, StoredLedger, TransactionalLedger } from './support/ledger.js';

const SEEDS = testRuns(scaled(4, 60));
const SEEDS_PER_BUG_MAX = 100;

const IN_MEMORY: Application = { machine: () => new Ledger(), command: deposit, hasRemoteClients: true };
const STORED: Application = {
  ...IN_MEMORY,
  machine: ({ storage }) => new StoredLedger(storage),
  usesStorage: true,
};
const APPLICATIONS: Record<string, Application> = {
  'a machine in memory': IN_MEMORY,
  'a machine with storage of its own': STORED,
  'a machine with a hash and timers': { ...IN_MEMORY, machine: () => new HoldingLedger() },
  'a machine with transactions': { ...STORED, machine: ({ storage }) => new TransactionalLedger(storage) },
};

for (const [position, [name, application]] of Object.entries(APPLICATIONS).entries())
  test(`random runs with remote clients pass with ${name}`, async (t) => {
    const from = firstSeed() + position * SEEDS;
    const found: string[] = [];
    for (let seed = from; seed < from + SEEDS; seed++) {
      const { violation } = await runApplication(application, seed);
      if (violation !== null) found.push(`seed ${seed}: ${violation.rule}: ${violation.message}`);
    }
    t.strictSame(found, []);
  });

/** `plant` returns the function that removes the bug. */
function finds(name: string, rule: string, plant: () => () => void): void {
  const run = async (seed: number) => describeViolation((await runApplication(IN_MEMORY, seed)).violation);
  const expected = new RegExp(`^${rule}: `);
  testPinnedBug('remote-clients', { name, search: { count: SEEDS_PER_BUG_MAX }, expected, run }, plant);
}

finds('a retry after a failover finds no result, because its first attempt has been answered', 'result', () =>
  wrap(ClientSessions.prototype, 'admit', (admit, sessions) => (group, nowMs) => {
    const last = sessions.get(group)?.last ?? 0;
    const isRetry = (group.sequences[0] ?? Number.POSITIVE_INFINITY) <= last;
    return admit(isRetry ? { ...group, acknowledged: last } : group, nowMs);
  }),
);

finds('a snapshot loses the results, so that their calls seem never to have been applied', 'refused', () =>
  wrap(ClientSessions.prototype, 'load', (load, sessions) => (block) => {
    const restore = wrap(sessions, 'addResult', () => () => undefined);
    load(block);
    restore();
  }),
);

finds('a client reports "nothing was done" for an attempt on a connection that has broken', 'refused', () =>
  wrap(CommandSender.prototype, 'abandonBatches', (abandonBatches, sender) => () => {
    for (const { calls } of sender.batches) for (const call of calls) call.attemptsInDoubt = 0;
    abandonBatches();
  }),
);

finds('calls overtake each other, because a session refuses only those that it has applied', 'order', () =>
  wrap(ClientSessions.prototype, 'admit', (admit) => (group, nowMs) => {
    const session = admit({ ...group, after: 0 }, nowMs);
    const [first = 0] = group.sequences;
    if (session !== null && first > session.forgottenThrough && session.resultOf(first) === undefined)
      session.last = Math.min(session.last, first - 1);
    return session;
  }),
);
