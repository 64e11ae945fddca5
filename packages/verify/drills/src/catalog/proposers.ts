/**
 * Drills (fault-injection tests on real processes under load) that use the `/v1/chaos` API built into every replica.
 * One makes two replicas campaign against each other. The other makes the acceptor inside each replica fail at random
 * and reload from disk, while the process keeps running.
 */
import type { DrillDefinition } from '../drill.js';

const FAIL_RATE = 0.25;
const CHAOS_MS = 1_000;
const RESTORE_MS = 10_000;
const FIRST_FAILURE_TIMEOUT_MS = 20_000;

export const CHAOS_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'duelling-proposers',
    about: 'two of nine replicas compete for leadership repeatedly: values are still chosen',
    replicas: 9,
    async injectFaults(context) {
      /** The highest round that any replica has promised. A ballot such as `3.1` is round 3 of replica 1. */
      const highestBallot = async (): Promise<number> =>
        Math.max(
          0,
          ...(await context.cluster.states()).map(({ ballot }) => Number.parseInt(ballot, 10) || 0),
        );
      const candidates = context.pick(2);
      const before = await highestBallot();
      await context.repeat(async () => {
        context.recordInjection(`replicas ${candidates.join(' and ')} campaign`);
        await Promise.all(candidates.map((id) => context.chaos(id, 'campaign')));
        await context.sleep(100, 500);
      });
      const raised = (await highestBallot()) - before;
      context.check(
        'campaigns took higher ballots',
        raised > 0,
        `they campaigned ${context.injections.length} times, the ballot is ${raised} higher`,
      );
    },
  },
  {
    name: 'chaos-25',
    about:
      'every second each acceptor fails with a probability of 25 %, and is rebuilt from its disk a second later',
    mayStall: true,
    async injectFaults(context) {
      const { cluster, ids } = context;
      const setAll = (settings: object): Promise<unknown> =>
        Promise.all(ids.map((id) => context.chaos(id, settings)));
      // Counts the acceptor failures in the replicas' log output.
      const killed = (): number =>
        ids
          .map((id) => cluster.log(id))
          .join('')
          .split('"event":"role-killed"').length - 1;
      context.recordInjection(`acceptors fail at ${FAIL_RATE * 100} % per second`);
      await setAll({ failRate: FAIL_RATE, intervalMs: CHAOS_MS, downMs: CHAOS_MS, roles: ['acceptor'] });
      await context.sleepUntilEnd();
      // By chance, there may be no acceptor failure for a while.
      await cluster.waitFor(FIRST_FAILURE_TIMEOUT_MS, () => killed() > 0);
      await setAll({ failRate: 0 });
      const kills = killed();
      context.recordInjection(`acceptor failures stopped; ${kills} were killed`);
      context.check('acceptors were killed', kills > 0, `${kills} times`);
      // `down` lists the Paxos roles of a replica that are currently failed.
      const restored = await cluster.waitFor(RESTORE_MS, () =>
        cluster.allSatisfy(({ down = [] }) => down.length === 0),
      );
      context.check('every acceptor came back', restored, restored ? 'all are up' : cluster.logTails());
    },
  },
];
