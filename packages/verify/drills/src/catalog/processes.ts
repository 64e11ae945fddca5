/**
 * Drills (fault-injection tests on real processes under load) that kill one, two or all replicas with kill -9, restart
 * them gracefully one by one, or pause the leader.
 *
 * `context.sleep(a, b)` waits a random time from a to b ms, and `context.pickOne(id)` picks any replica except `id`.
 * `mayStall` allows the cluster to be unavailable for a while.
 */
import { type DrillDefinition, repeatedly } from '../drill.js';

/** kvd exits within 5 s of SIGTERM. The rest is a margin for a busy machine. */
const STOP_MS_MAX = 7_000;

export const PROCESS_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'crash-acceptor',
    about: 'kill -9 of a follower, then restart it: the cluster stays available',
    injectFaults: repeatedly(async (context) => {
      const victim = context.pickOne(await context.waitForLeader());
      await context.kill(victim);
      await context.sleep(300, 900);
      await context.restartAndWait(victim);
      await context.sleep(100, 500);
    }),
  },
  {
    name: 'crash-leader',
    about:
      'kill -9 of the leader, then restart it after the failover: the others elect a new leader and continue',
    injectFaults: repeatedly(async (context) => {
      const victim = await context.waitForLeader();
      await context.kill(victim);
      const next = await context.waitForLeader();
      context.check('another one leads', next !== victim, `replica ${next} after replica ${victim}`);
      await context.sleep(300, 900);
      await context.restartAndWait(victim);
      await context.sleep(200, 600);
    }),
  },
  {
    name: 'crash-two-of-five',
    about: 'kill -9 of any two replicas at once, then restart them: five survive the loss of two',
    replicasMin: 5,
    injectFaults: repeatedly(async (context) => {
      const victims = context.pick(2);
      await context.kill(...victims);
      await context.waitForLeader();
      await context.sleep(300, 900);
      await context.restartAndWait(...victims);
      await context.sleep(100, 500);
    }),
  },
  {
    name: 'crash-all',
    about:
      'kill -9 of all replicas at once, then restart them: acknowledged writes are on disk (a power cut would also lose ' +
      'what the operating system had not written; the simulator tests that)',
    mayStall: true,
    injectFaults: repeatedly(async (context) => {
      await context.sleep(500, 1_200);
      await context.kill(...context.ids);
      await context.sleep(50, 200);
      await context.restartAndWait(...context.ids);
      await context.sleep(500, 1_000);
    }),
  },
  {
    name: 'rolling-restart',
    about:
      'SIGTERM to one replica after the other; each is restarted and ready before the next, as in an upgrade',
    injectFaults: repeatedly(async (context) => {
      for (const id of context.ids) {
        const fromMs = context.now;
        context.recordInjection(`replica ${id} stopped with SIGTERM`);
        await context.cluster.stop(id);
        const tookMs = context.msSince(fromMs);
        const exitStatus = context.cluster.exitStatusOf(id);
        context.check(
          'replicas stop in order',
          exitStatus === 'exit 0' && tookMs <= STOP_MS_MAX,
          `replica ${id}: ${exitStatus} after ${tookMs} ms`,
        );
        await context.restartAndWait(id);
        await context.sleep(100, 200);
      }
    }),
  },
  {
    name: 'pause-leader',
    about: 'SIGSTOP to the leader until a new leader is elected, then SIGCONT: it must not serve stale reads',
    injectFaults: repeatedly(async (context) => {
      const victim = await context.waitForLeader();
      context.recordInjection(`replica ${victim}, the leader, paused`);
      context.cluster.pause(victim);
      await context.waitForLeader();
      await context.sleep(500, 1_500);
      context.recordInjection(`replica ${victim} resumed`);
      context.cluster.resume(victim);
      await context.waitUntilReady(victim);
      await context.sleep(200, 700);
    }),
  },
];
