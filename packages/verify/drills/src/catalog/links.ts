/**
 * Drills (fault-injection tests on real processes under load) in which messages are delayed or lost: partitioned or
 * slow replicas, and links that are one-way, flapping, high-latency or bandwidth-limited.
 *
 * All traffic between replicas passes through proxies, which `context.network` controls. `expectedLinkEffects` lists
 * what the proxies must have done for a run to count: blocked data (`held`), delayed data (`late`), or `reset`
 * connections. `mayStall` allows long pauses in service. `context.sleep(a, b)` waits a random time from a to b ms, and
 * `context.pickOne(id)` picks any replica except `id`.
 */
import { formatSeconds } from '@kvd/load-generator';
import { BLOCKED } from '../cluster/network.js';
import { type DrillDefinition, repeatedly } from '../drill.js';

const THROTTLED_BYTES_PER_S = 2_000_000;
/**
 * Length of a large value. Its content is plain text: JSON escapes a control character as six bytes, so binary data
 * would keep all processes busy.
 */
const LARGE_BYTES = 500_000;
const LARGE_COUNT = 8;
/** Timeout of a large put: several times as long as the transfer needs on the bandwidth-limited links. */
const LARGE_PUT_TIMEOUT_MS = 20_000;

export const NETWORK_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'partition-leader',
    about:
      'the leader is partitioned from the others but still reachable by clients: it acknowledges nothing, and the others elect a new leader',
    expectedLinkEffects: ['held'],
    injectFaults: repeatedly(async (context) => {
      const victim = await context.waitForLeader();
      context.recordInjection(`replica ${victim}, the leader, partitioned from the others`);
      context.network.partition([victim], context.ids);
      await context.sleep(1_500, 2_500);
      const next = await context.waitForLeader();
      context.check(
        'another one leads',
        next !== victim,
        `replica ${next} while replica ${victim} is partitioned`,
      );
      context.heal();
      await context.sleep(300, 800);
    }),
  },
  {
    name: 'partition-halves',
    about:
      'a minority and a majority of the replicas are partitioned from each other: only the majority makes progress',
    expectedLinkEffects: ['held'],
    injectFaults: repeatedly(async (context) => {
      const minority = context.pick(context.toleratedFailures);
      const majority = context.others(...minority);
      context.recordInjection(`replicas ${minority.join(', ')} partitioned from ${majority.join(', ')}`);
      context.network.partition(minority, majority);
      await context.sleep(1_200, 2_200);
      context.heal();
      await context.sleep(300, 800);
    }),
  },
  {
    name: 'one-way-link',
    about: 'the links of one replica work in one direction only: the cluster stays available',
    expectedLinkEffects: ['held'],
    injectFaults(context) {
      const { network, ids } = context;
      // The rounds cycle through three kinds of fault, starting with a random one.
      let round = Math.floor(context.random() * 3);
      return context.repeat(async () => {
        const leader = await context.waitForLeader();
        const follower = context.pickOne(leader);
        const kind = round++ % 3;
        if (kind === 0) {
          context.recordInjection(`all messages from replica ${leader}, the leader, are blocked`);
          network.set([leader], ids, BLOCKED);
        } else if (kind === 1) {
          context.recordInjection(`all messages to replica ${leader}, the leader, are blocked`);
          network.set(ids, [leader], BLOCKED);
        } else {
          context.recordInjection(
            `messages from replica ${leader}, the leader, to replica ${follower} are blocked`,
          );
          network.set([leader], [follower], BLOCKED);
        }
        await context.sleep(1_000, 2_000);
        context.heal();
        await context.sleep(300, 600);
      });
    },
  },
  {
    name: 'flapping-link',
    about: 'the links between the leader and another replica break and heal several times a second',
    expectedLinkEffects: ['held', 'reset'],
    injectFaults: repeatedly(async (context) => {
      const leader = await context.waitForLeader();
      const follower = context.pickOne(leader);
      context.recordInjection(
        `the links between replica ${leader}, the leader, and replica ${follower} flap`,
      );
      for (let flap = 0; flap < 8; flap++) {
        // Every fourth flap resets all of the leader's connections, not only those with this follower.
        for (const id of flap % 4 === 3 ? context.others(leader) : [follower])
          context.network.reset(leader, id);
        context.network.partition([leader], [follower]);
        await context.sleep(20, 150);
        context.network.heal();
        await context.sleep(20, 150);
      }
    }),
  },
  {
    name: 'slow-link',
    about: 'messages of the leader are delayed by up to 150 ms, then those of one replica by half a second',
    expectedLinkEffects: ['late'],
    injectFaults: repeatedly(async (context) => {
      const { network, ids } = context;
      const leader = await context.waitForLeader();
      context.recordInjection(`all links of replica ${leader}, the leader, are delayed by 20 to 150 ms`);
      // With a third argument, partition() applies that condition in both directions instead of blocking the links.
      network.partition([leader], ids, { type: 'slow', delayMs: 20, jitterMs: 130 });
      await context.sleep(1_000, 2_000);
      network.heal();
      const distant = context.pickOne();
      context.recordInjection(`all links of replica ${distant} are delayed by 500 ms`);
      network.partition([distant], ids, { type: 'slow', delayMs: 500, jitterMs: 50 });
      await context.sleep(1_000, 2_000);
      context.heal();
      await context.sleep(200, 400);
    }),
  },
  {
    name: 'narrow-link',
    about:
      'links are limited to 2 MB/s, and a client writes 4 MB at once: operations are delayed, but nothing else goes wrong',
    replicas: 3,
    mayStall: true,
    expectedLinkEffects: ['late'],
    injectFaults: (context) =>
      context.repeatWithClient('large', LARGE_PUT_TIMEOUT_MS, async (kv) => {
        context.recordInjection('all links are limited to 2 MB/s; 4 MB are written at once');
        context.network.set(context.ids, context.ids, { type: 'narrow', bytesPerS: THROTTLED_BYTES_PER_S });
        const fromMs = context.now;
        const puts = Array.from({ length: LARGE_COUNT }, (_, i) =>
          kv.put(`large/${i}`, Buffer.alloc(LARGE_BYTES, `value ${i}, `)),
        );
        const done = (await Promise.allSettled(puts)).filter(({ status }) => status === 'fulfilled').length;
        context.check(
          'large values arrive',
          done === LARGE_COUNT,
          `${done} of ${LARGE_COUNT} values of 500 KB acknowledged within ${formatSeconds(context.now - fromMs)}`,
        );
        context.heal();
        await context.sleep(200, 400);
      }),
  },
  {
    name: 'slow-follower',
    about: 'one follower is paused repeatedly, as on an overloaded machine: the others do not wait for it',
    async injectFaults(context) {
      const victim = context.pickOne(await context.waitForLeader());
      await context.repeat(async () => {
        context.recordInjection(`replica ${victim} stalls`);
        context.cluster.pause(victim);
        await context.sleep(100, 1_200);
        context.cluster.resume(victim);
        await context.sleep(50, 300);
      });
    },
  },
];
