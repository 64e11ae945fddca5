/** A drill on watchers: they miss changes, and go on at another replica. */
import { type Drill, FIVE_REPLICAS, rounds } from '../drill.js';
import type { Stage } from '../stage.js';

/** Operations that must succeed while the watchers are cut off. Most of them are writes. */
const MISSED = 40;
const MISSED_MS_MAX = 20_000;

export const watcherMoves: Drill = {
  ...FIVE_REPLICAS,
  name: 'watcher-moves',
  about:
    'every watcher is cut off and a replica killed, while writes go on; each watcher then continues at another replica: it must see everything that it missed, in order and once',
  inflict: rounds(async (stage) => {
    const { streams } = stage.load.data;
    const victim = stage.pickOne();
    stage.inject('all watchers cut off');
    for (const watcher of streams) watcher.cut();
    await stage.kill(victim);
    await stage.leader();
    await untilMissed(stage);
    stage.inject('watchers go on, each at another replica');
    for (const watcher of streams) watcher.goOn();
    await stage.startAgain(victim);
    await stage.pause(100, 500);
  }),
  async examine(stage) {
    const { streams } = stage.load.data;
    const moved = await stage.cluster.waitFor(MISSED_MS_MAX, async () => {
      return streams.every((watcher) => watcher.moves > 0);
    });
    stage.check('every watcher moved', moved, `${streams.map(({ moves }) => moves).join(', ')} times`);
  },
};

async function untilMissed(stage: Stage): Promise<void> {
  const goal = stage.load.successes.length + MISSED;
  const missed = await stage.cluster.waitFor(MISSED_MS_MAX, async () => stage.load.successes.length >= goal);
  if (!missed) throw new Error(`the clients did not get ${MISSED} operations done in ${MISSED_MS_MAX} ms`);
}
