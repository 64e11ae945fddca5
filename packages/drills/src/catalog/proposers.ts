/** Drills that use kvd's built-in fault injection (chaos): dueling proposers, and roles that fail and are rebuilt. */
import type { DrillRow } from '../drill.js';

const RATE = 0.25;
const CHAOS_MS = 1_000;
const RESTORE_MS = 10_000;
const SPARED_MS = 20_000;

export const PROPOSERS: readonly DrillRow[] = [
  {
    name: 'duelling-proposers',
    about: 'two of nine replicas compete for leadership repeatedly: values are still chosen',
    replicas: 9,
    async inflict(stage) {
      /** The counter of the highest ballot that any replica has promised. */
      const highestBallot = async (): Promise<number> =>
        Math.max(0, ...(await stage.cluster.states()).map(({ ballot }) => Number.parseInt(ballot, 10) || 0));
      const duellists = stage.pick(2);
      const before = await highestBallot();
      await stage.repeat(async () => {
        stage.inject(`replicas ${duellists.join(' and ')} campaign`);
        await Promise.all(duellists.map((id) => stage.chaos(id, 'campaign')));
        await stage.pause(100, 500);
      });
      const raised = (await highestBallot()) - before;
      stage.check(
        'campaigns took higher ballots',
        raised > 0,
        `they campaigned ${stage.injections.length} times, the ballot is ${raised} higher`,
      );
    },
  },
  {
    name: 'chaos-25',
    about:
      'every second each acceptor fails with a probability of 25 %, and is rebuilt from its disk a second later',
    mayStall: true,
    async inflict(stage) {
      const { cluster, ids } = stage;
      const setAll = (settings: object): Promise<unknown> =>
        Promise.all(ids.map((id) => stage.chaos(id, settings)));
      const killed = (): number =>
        ids
          .map((id) => cluster.log(id))
          .join('')
          .split('"event":"role-killed"').length - 1;
      stage.inject(`acceptors fail at ${RATE * 100} % per second`);
      await setAll({ failRate: RATE, intervalMs: CHAOS_MS, downMs: CHAOS_MS, roles: ['acceptor'] });
      await stage.rest();
      // By chance, there may be no acceptor failure for a while.
      await cluster.waitFor(SPARED_MS, () => killed() > 0);
      await setAll({ failRate: 0 });
      const kills = killed();
      stage.inject(`acceptor failures stopped; ${kills} were killed`);
      stage.check('acceptors were killed', kills > 0, `${kills} times`);
      const restored = await cluster.waitFor(RESTORE_MS, () =>
        cluster.areAll(({ down = [] }) => down.length === 0),
      );
      stage.check('every acceptor came back', restored, restored ? 'all are up' : cluster.tails());
    },
  },
];
