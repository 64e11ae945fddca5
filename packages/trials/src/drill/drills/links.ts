/**
 * Drills on the network: replicas that are cut off, and links that work in one direction, flap, or are slow
 * or narrow.
 */
import { connect } from '@kvd/client';
import { type Drill, FIVE_REPLICAS, rounds, THREE_REPLICAS } from '../drill.js';
import type { Stage } from '../stage.js';

const DID = { held: 'pieces held back', late: 'pieces made late', reset: 'connections ended' } as const;

/**
 * Repeats `round`, and then checks that the links had these effects. Without them the drill would prove
 * nothing.
 */
function onLinks(
  effects: readonly (keyof typeof DID)[],
  round: (stage: Stage) => Promise<void>,
): Drill['inflict'] {
  return async (stage) => {
    await rounds(round)(stage);
    checkLinks(stage, effects);
  };
}

function checkLinks(stage: Stage, effects: readonly (keyof typeof DID)[]): void {
  const found = stage.network.effects();
  const detail = effects.map((effect) => `${found[effect]} ${DID[effect]}`).join(', ');
  stage.check(
    'the links did as they were told',
    effects.every((effect) => found[effect] > 0),
    detail,
  );
}

export const partitionLeader: Drill = {
  ...FIVE_REPLICAS,
  name: 'partition-leader',
  about:
    'the leader is cut off from the others, while clients still reach it: it acknowledges nothing, and the others go on',
  inflict: onLinks(['held'], async (stage) => {
    const victim = await stage.leader();
    const others = stage.others(victim);
    stage.inject(`replica ${victim}, the leader, cut off from the others`);
    stage.network.part([victim], others);
    await stage.pause(1_500, 2_500);
    const next = await stage.leader();
    stage.check('another one leads', next !== victim, `replica ${next} while replica ${victim} is cut off`);
    stage.heal();
    await stage.pause(300, 800);
  }),
};

export const partitionHalves: Drill = {
  ...FIVE_REPLICAS,
  name: 'partition-halves',
  about: 'a minority and a majority of the replicas are cut off from each other: only the majority goes on',
  inflict: onLinks(['held'], async (stage) => {
    const minority = stage.pick(stage.tolerated);
    const majority = stage.others(...minority);
    stage.inject(`replicas ${minority.join(', ')} parted from ${majority.join(', ')}`);
    stage.network.part(minority, majority);
    await stage.pause(1_200, 2_200);
    stage.heal();
    await stage.pause(300, 800);
  }),
};

export const oneWayLink: Drill = {
  ...FIVE_REPLICAS,
  name: 'one-way-link',
  about: 'the links of one replica work in one direction only: nobody is blocked',
  async inflict(stage) {
    let kind = Math.floor(stage.random() * 3);
    do {
      const leader = await stage.leader();
      const follower = stage.pickOne(stage.others(leader));
      if (kind === 0) {
        stage.inject(`nothing that replica ${leader}, the leader, says arrives`);
        stage.network.mute([leader], stage.ids);
      } else if (kind === 1) {
        stage.inject(`replica ${leader}, the leader, hears nobody`);
        stage.network.mute(stage.ids, [leader]);
      } else {
        stage.inject(`replica ${follower} does not hear replica ${leader}, the leader`);
        stage.network.mute([leader], [follower]);
      }
      kind = (kind + 1) % 3;
      await stage.pause(1_000, 2_000);
      stage.heal();
      await stage.pause(300, 600);
    } while (!stage.isOver);
    checkLinks(stage, ['held']);
  },
};

export const flappingLink: Drill = {
  ...FIVE_REPLICAS,
  name: 'flapping-link',
  about: 'the links between the leader and another replica break and heal several times a second',
  inflict: onLinks(['held', 'reset'], async (stage) => {
    const leader = await stage.leader();
    const follower = stage.pickOne(stage.others(leader));
    stage.inject(`the links between replica ${leader}, the leader, and replica ${follower} flap`);
    for (let flap = 0; flap < 8; flap++) {
      stage.network.reset(leader, follower);
      if (flap % 4 === 3) for (const id of stage.others(leader)) stage.network.reset(leader, id);
      stage.network.part([leader], [follower]);
      await stage.pause(20, 150);
      stage.network.heal();
      await stage.pause(20, 150);
    }
  }),
};

export const slowLink: Drill = {
  ...FIVE_REPLICAS,
  name: 'slow-link',
  about: 'messages of the leader are late by up to 150 ms, then those of one replica by half a second',
  inflict: onLinks(['late'], async (stage) => {
    const leader = await stage.leader();
    stage.inject(`all links of replica ${leader}, the leader, are late by 20 to 150 ms`);
    const late = { type: 'slow', delayMs: 20, jitterMs: 130 } as const;
    stage.network.set([leader], stage.ids, late);
    stage.network.set(stage.ids, [leader], late);
    await stage.pause(1_000, 2_000);
    stage.network.heal();
    const distant = stage.pickOne();
    stage.inject(`replica ${distant} is 500 ms away`);
    const far = { type: 'slow', delayMs: 500, jitterMs: 50 } as const;
    stage.network.set([distant], stage.ids, far);
    stage.network.set(stage.ids, [distant], far);
    await stage.pause(1_000, 2_000);
    stage.heal();
    await stage.pause(200, 400);
  }),
};

const NARROW_BYTES_PER_S = 2_000_000;
/**
 * Length of a large value. It is plain text, because JSON needs six bytes for a control character, which would
 * keep all processes busy.
 */
const LARGE_BYTES = 500_000;
const LARGE_COUNT = 8;
/** Several times as long as the narrow links need for it. */
const LARGE_MS = 20_000;

export const narrowLink: Drill = {
  ...THREE_REPLICAS,
  name: 'narrow-link',
  about:
    'links carry 2 MB a second, and a client writes 4 MB at once: everything is late, and nothing else happens',
  goesOn: false,
  async inflict(stage) {
    const { endpoints } = stage.cluster;
    const kv = await connect({ endpoints, name: 'large', timeoutMs: LARGE_MS, connectTimeoutMs: LARGE_MS });
    try {
      do {
        stage.inject('all links carry 2 MB a second; 4 MB are written at once');
        stage.network.set(stage.ids, stage.ids, { type: 'narrow', bytesPerS: NARROW_BYTES_PER_S });
        const fromMs = stage.now;
        const puts = Array.from({ length: LARGE_COUNT }, (_, i) =>
          kv.put(`large/${i}`, Buffer.alloc(LARGE_BYTES, `value ${i}, `)),
        );
        const done = (await Promise.allSettled(puts)).filter(({ status }) => status === 'fulfilled').length;
        const tookS = ((stage.now - fromMs) / 1000).toFixed(1);
        stage.check(
          'large values arrive',
          done === LARGE_COUNT,
          `${done} of ${LARGE_COUNT} values of 500 KB acknowledged within ${tookS} s`,
        );
        stage.heal();
        await stage.pause(200, 400);
      } while (!stage.isOver);
    } finally {
      await kv.close();
    }
    checkLinks(stage, ['late']);
  },
};
