/** The work that a command of 100 B costs, in calls of JavaScript functions (BENCHMARKS.md). A count shows what a timing would lose in noise. */
import { test } from 'tap';
import { forkReplicas } from './support/forked-replicas.js';

const BUDGETS = [
  { inFlight: 1, rounds: 3_000, leader: 1_300, follower: 650 },
  { inFlight: 64, rounds: 400, leader: 75, follower: 40 },
];

test('a command stays within its budget of function calls', async (t) => {
  // With slow ticks, the counts hardly depend on how long the commands take.
  const timing = { tickMs: 500, heartbeatMs: 500, electionTimeoutMs: 2_000, slowLeaderMs: 0 };
  const replicas = await forkReplicas<number>(t, 'counted-replica.mjs', timing);
  const [leader] = replicas;
  const count = (): Promise<number[]> => Promise.all(replicas.map(({ call }) => call('count')));
  await leader.call('lead');
  for (const { inFlight, rounds, ...budget } of BUDGETS) {
    await leader.call('submit', { inFlight, rounds: rounds / 10 });
    await count();
    await leader.call('submit', { inFlight, rounds });
    const [own = 0, ...others] = (await count()).map((calls) => Math.round(calls / (rounds * inFlight)));
    t.ok(own <= budget.leader, `${inFlight} in flight: ${own} calls at the leader`);
    for (const calls of others)
      t.ok(calls <= budget.follower, `${inFlight} in flight: ${calls} calls at a follower`);
  }
});
