/**
 * Network fault drills, in which messages are delayed or lost: partitioned or slow replicas, and links that are
 * one-way, flapping, high-latency or bandwidth-limited.
 */
import { seconds } from '@kvd/bench';
import { HELD } from '../cluster/network.js';
import { type DrillRow, rounds } from '../drill.js';

const NARROW_BYTES_PER_S = 2_000_000;
/**
 * Length of a large value. It is plain text, because JSON needs six bytes for a control character, which would
 * keep all processes busy.
 */
const LARGE_BYTES = 500_000;
const LARGE_COUNT = 8;
/** Several times as long as the transfer needs on the bandwidth-limited links. */
const LARGE_MS = 20_000;

export const LINKS: readonly DrillRow[] = [
  {
    name: 'partition-leader',
    about:
      'the leader is partitioned from the others but still reachable by clients: it acknowledges nothing, and the others elect a new leader',
    links: ['held'],
    inflict: rounds(async (stage) => {
      const victim = await stage.leader();
      stage.inject(`replica ${victim}, the leader, partitioned from the others`);
      stage.network.part([victim], stage.ids);
      await stage.pause(1_500, 2_500);
      const next = await stage.leader();
      stage.check(
        'another one leads',
        next !== victim,
        `replica ${next} while replica ${victim} is partitioned`,
      );
      stage.heal();
      await stage.pause(300, 800);
    }),
  },
  {
    name: 'partition-halves',
    about:
      'a minority and a majority of the replicas are partitioned from each other: only the majority makes progress',
    links: ['held'],
    inflict: rounds(async (stage) => {
      const minority = stage.pick(stage.tolerated);
      const majority = stage.others(...minority);
      stage.inject(`replicas ${minority.join(', ')} partitioned from ${majority.join(', ')}`);
      stage.network.part(minority, majority);
      await stage.pause(1_200, 2_200);
      stage.heal();
      await stage.pause(300, 800);
    }),
  },
  {
    name: 'one-way-link',
    about: 'the links of one replica work in one direction only: the cluster stays available',
    links: ['held'],
    inflict(stage) {
      const { network, ids } = stage;
      let turn = Math.floor(stage.random() * 3);
      return stage.repeat(async () => {
        const leader = await stage.leader();
        const follower = stage.pickOne(leader);
        const kind = turn++ % 3;
        if (kind === 0) {
          stage.inject(`all messages from replica ${leader}, the leader, are blocked`);
          network.set([leader], ids, HELD);
        } else if (kind === 1) {
          stage.inject(`all messages to replica ${leader}, the leader, are blocked`);
          network.set(ids, [leader], HELD);
        } else {
          stage.inject(`messages from replica ${leader}, the leader, to replica ${follower} are blocked`);
          network.set([leader], [follower], HELD);
        }
        await stage.pause(1_000, 2_000);
        stage.heal();
        await stage.pause(300, 600);
      });
    },
  },
  {
    name: 'flapping-link',
    about: 'the links between the leader and another replica break and heal several times a second',
    links: ['held', 'reset'],
    inflict: rounds(async (stage) => {
      const leader = await stage.leader();
      const follower = stage.pickOne(leader);
      stage.inject(`the links between replica ${leader}, the leader, and replica ${follower} flap`);
      for (let flap = 0; flap < 8; flap++) {
        for (const id of flap % 4 === 3 ? stage.others(leader) : [follower]) stage.network.reset(leader, id);
        stage.network.part([leader], [follower]);
        await stage.pause(20, 150);
        stage.network.heal();
        await stage.pause(20, 150);
      }
    }),
  },
  {
    name: 'slow-link',
    about: 'messages of the leader are delayed by up to 150 ms, then those of one replica by half a second',
    links: ['late'],
    inflict: rounds(async (stage) => {
      const { network, ids } = stage;
      const leader = await stage.leader();
      stage.inject(`all links of replica ${leader}, the leader, are delayed by 20 to 150 ms`);
      network.part([leader], ids, { type: 'slow', delayMs: 20, jitterMs: 130 });
      await stage.pause(1_000, 2_000);
      network.heal();
      const distant = stage.pickOne();
      stage.inject(`all links of replica ${distant} are delayed by 500 ms`);
      network.part([distant], ids, { type: 'slow', delayMs: 500, jitterMs: 50 });
      await stage.pause(1_000, 2_000);
      stage.heal();
      await stage.pause(200, 400);
    }),
  },
  {
    name: 'narrow-link',
    about:
      'links are limited to 2 MB/s, and a client writes 4 MB at once: operations are delayed, but nothing else goes wrong',
    replicas: 3,
    mayStall: true,
    links: ['late'],
    inflict: (stage) =>
      stage.repeatWithClient('large', LARGE_MS, async (kv) => {
        stage.inject('all links are limited to 2 MB/s; 4 MB are written at once');
        stage.network.set(stage.ids, stage.ids, { type: 'narrow', bytesPerS: NARROW_BYTES_PER_S });
        const fromMs = stage.now;
        const puts = Array.from({ length: LARGE_COUNT }, (_, i) =>
          kv.put(`large/${i}`, Buffer.alloc(LARGE_BYTES, `value ${i}, `)),
        );
        const done = (await Promise.allSettled(puts)).filter(({ status }) => status === 'fulfilled').length;
        stage.check(
          'large values arrive',
          done === LARGE_COUNT,
          `${done} of ${LARGE_COUNT} values of 500 KB acknowledged within ${seconds(stage.now - fromMs)}`,
        );
        stage.heal();
        await stage.pause(200, 400);
      }),
  },
  {
    name: 'slow-follower',
    about: 'one follower is paused repeatedly, as on an overloaded machine: the others do not wait for it',
    async inflict(stage) {
      const victim = stage.pickOne(await stage.leader());
      await stage.repeat(async () => {
        stage.inject(`replica ${victim} stalls`);
        stage.cluster.pause(victim);
        await stage.pause(100, 1_200);
        stage.cluster.resume(victim);
        await stage.pause(50, 300);
      });
    },
  },
];
