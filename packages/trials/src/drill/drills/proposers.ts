/** Drills with kvd's own chaos: replicas that compete for leadership, and roles that fail and are rebuilt. */
import { type Drill, FIVE_REPLICAS } from '../drill.js';
import type { Stage } from '../stage.js';

const RATE = 0.25;
const CHAOS_MS = 1_000;
const RESTORE_MS = 10_000;
const SPARED_MS = 20_000;

export const duellingProposers: Drill = {
  ...FIVE_REPLICAS,
  name: 'duelling-proposers',
  about: 'two of nine replicas compete for leadership again and again: values are still chosen',
  replicas: 9,
  async inflict(stage) {
    const duellists = stage.pick(2);
    const before = await highestBallot(stage);
    let campaigns = 0;
    do {
      campaigns += 1;
      stage.inject(`replicas ${duellists.join(' and ')} campaign`);
      await Promise.all(duellists.map((id) => stage.call(id, 'POST', '/v1/chaos/campaign')));
      await stage.pause(100, 500);
    } while (!stage.isOver);
    const raised = (await highestBallot(stage)) - before;
    const detail = `they campaigned ${campaigns} times, the ballot is ${raised} higher`;
    stage.check('campaigns took higher ballots', raised > 0, detail);
  },
};

export const chaos25: Drill = {
  ...FIVE_REPLICAS,
  name: 'chaos-25',
  about:
    'every second each acceptor fails with a probability of 25 %, and is rebuilt from its disk a second later',
  goesOn: false,
  async inflict(stage) {
    stage.inject(`acceptors fail at ${RATE * 100} % a second`);
    const settings = { failRate: RATE, intervalMs: CHAOS_MS, downMs: CHAOS_MS, roles: ['acceptor'] };
    await setAll(stage, settings);
    const killsBefore = stage.ids.map((id) => killsOf(stage, id));
    while (!stage.isOver) await stage.pause(200);
    // By chance no acceptor may fail for a while.
    await stage.cluster.waitFor(SPARED_MS, () => Promise.resolve(killed(stage, killsBefore) > 0));
    await setAll(stage, { failRate: 0 });
    const kills = killed(stage, killsBefore);
    stage.inject(`acceptors fail no more; ${kills} were killed`);
    stage.check('acceptors were killed', kills > 0, `${kills} times`);
    const restored = await stage.cluster.waitFor(RESTORE_MS, async () => {
      const states = await stage.cluster.states();
      return states.length === stage.ids.length && states.every(({ down = [] }) => down.length === 0);
    });
    stage.check('every acceptor came back', restored, restored ? 'all are up' : stage.cluster.tails());
  },
};

/** The counter of the highest ballot that any replica has promised. */
async function highestBallot(stage: Stage): Promise<number> {
  return Math.max(0, ...(await stage.cluster.states()).map(({ ballot }) => Number.parseInt(ballot, 10) || 0));
}

async function setAll(stage: Stage, settings: Readonly<Record<string, unknown>>): Promise<void> {
  await Promise.all(stage.ids.map((id) => stage.call(id, 'PUT', '/v1/chaos', settings)));
}

function killed(stage: Stage, before: readonly number[]): number {
  return stage.ids.reduce((sum, id, index) => sum + killsOf(stage, id) - (before[index] ?? 0), 0);
}

function killsOf(stage: Stage, id: number): number {
  return stage.cluster.log(id).split('"event":"role-killed"').length - 1;
}
