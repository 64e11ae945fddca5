/** Process fault drills: kill -9 of one, two or all replicas, graceful rolling restarts, and a paused leader. */
import { type DrillRow, rounds } from '../drill.js';

/** kvd exits within 5 s of SIGTERM. The rest is a margin for a busy machine. */
const STOP_MS_MAX = 7_000;

export const PROCESSES: readonly DrillRow[] = [
  {
    name: 'crash-acceptor',
    about: 'kill -9 of a follower, then restart it: the cluster stays available',
    inflict: rounds(async (stage) => {
      const victim = stage.pickOne(await stage.leader());
      await stage.kill(victim);
      await stage.pause(300, 900);
      await stage.startAgain(victim);
      await stage.pause(100, 500);
    }),
  },
  {
    name: 'crash-leader',
    about:
      'kill -9 of the leader, then restart it after the failover: the others elect a new leader and continue',
    inflict: rounds(async (stage) => {
      const victim = await stage.leader();
      await stage.kill(victim);
      const next = await stage.leader();
      stage.check('another one leads', next !== victim, `replica ${next} after replica ${victim}`);
      await stage.pause(300, 900);
      await stage.startAgain(victim);
      await stage.pause(200, 600);
    }),
  },
  {
    name: 'crash-two-of-five',
    about: 'kill -9 of any two replicas at once, then restart them: five survive the loss of two',
    replicasMin: 5,
    inflict: rounds(async (stage) => {
      const victims = stage.pick(2);
      await stage.kill(...victims);
      await stage.leader();
      await stage.pause(300, 900);
      await stage.startAgain(...victims);
      await stage.pause(100, 500);
    }),
  },
  {
    name: 'crash-all',
    about:
      'kill -9 of all replicas at once, then restart them: acknowledged writes are on disk (a power cut would also lose ' +
      'what the operating system had not written; the simulator tests that)',
    mayStall: true,
    inflict: rounds(async (stage) => {
      await stage.pause(500, 1_200);
      await stage.kill(...stage.ids);
      await stage.pause(50, 200);
      await stage.startAgain(...stage.ids);
      await stage.pause(500, 1_000);
    }),
  },
  {
    name: 'rolling-restart',
    about:
      'SIGTERM to one replica after the other; each is restarted and ready before the next, as in an upgrade',
    inflict: rounds(async (stage) => {
      for (const id of stage.ids) {
        const fromMs = stage.now;
        stage.inject(`replica ${id} stopped with SIGTERM`);
        await stage.cluster.stop(id);
        const tookMs = stage.msSince(fromMs);
        const how = stage.cluster.ending(id);
        stage.check(
          'replicas stop in order',
          how === 'exit 0' && tookMs <= STOP_MS_MAX,
          `replica ${id}: ${how} after ${tookMs} ms`,
        );
        await stage.startAgain(id);
        await stage.pause(100, 200);
      }
    }),
  },
  {
    name: 'pause-leader',
    about: 'SIGSTOP to the leader until a new leader is elected, then SIGCONT: it must not serve stale reads',
    inflict: rounds(async (stage) => {
      const victim = await stage.leader();
      stage.inject(`replica ${victim}, the leader, paused`);
      stage.cluster.pause(victim);
      await stage.leader();
      await stage.pause(500, 1_500);
      stage.inject(`replica ${victim} resumed`);
      stage.cluster.resume(victim);
      await stage.ready(victim);
      await stage.pause(200, 700);
    }),
  },
];
