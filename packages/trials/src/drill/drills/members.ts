/**
 * Drills on members: disks are lost and their replicas readmitted, the cluster grows and shrinks, and all
 * replicas are replaced.
 */
import { type Drill, FIVE_REPLICAS, rounds, THREE_REPLICAS } from '../drill.js';
import type { Stage } from '../stage.js';
import { changeMembers, joinOne, votesAgain } from '../tools/change-members.js';

/** The exit code of a removed kvd. */
const REMOVED = 6;

export const loseDisks: Drill = {
  ...FIVE_REPLICAS,
  name: 'lose-disks',
  about:
    'kill -9 of a replica, and its data removed, then the same with another one and with the leader: each is readmitted by itself',
  inflict: rounds(async (stage) => {
    const leader = await stage.leader();
    for (const victim of stage.pick(2, stage.others(leader))) await loseDisk(stage, victim);
    await loseDisk(stage, await stage.leader());
  }),
};

export const growAndShrink: Drill = {
  ...THREE_REPLICAS,
  name: 'grow-and-shrink',
  about:
    'two replicas join, become voters and leave again, one of them perhaps while it leads: nobody should notice',
  inflict: rounds(async (stage) => {
    const joined: number[] = [];
    for (let count = 0; count < 2; count++) {
      const id = await joinOne(stage);
      stage.inject(`replica ${id} joined, and is added`);
      await changeMembers(stage, { type: 'add', replicaId: id, promote: true, replaces: 0 });
      joined.push(id);
    }
    await stage.pause(200, 600);
    const leaving = stage.pickOne(joined);
    await changeMembers(stage, { type: 'move-leader', replicaId: leaving });
    for (const id of joined) {
      stage.inject(`replica ${id} is removed${id === leaving ? ', which may lead' : ''}`);
      stage.cluster.release(id, null);
      await changeMembers(stage, { type: 'remove', replicaId: id });
      await stopped(stage, id);
    }
    await stage.pause(200, 400);
  }),
};

export const replaceAll: Drill = {
  ...THREE_REPLICAS,
  name: 'replace-all',
  about: 'every replica is replaced by a new one, one after the other, the leader too: nobody should notice',
  inflict: rounds(async (stage) => {
    for (const old of stage.ids) {
      const young = await joinOne(stage);
      stage.inject(`replica ${young} replaces replica ${old}`);
      stage.cluster.release(old, young);
      await changeMembers(stage, { type: 'add', replicaId: young, promote: true, replaces: old });
      await stopped(stage, old);
      await stage.pause(50, 200);
    }
  }),
};

async function loseDisk(stage: Stage, id: number): Promise<void> {
  const before = (await stage.cluster.state(id))?.incarnation ?? '';
  await stage.wipe(id);
  await stage.pause(50, 300);
  stage.restart(id);
  await votesAgain(stage, id, before);
}

async function stopped(stage: Stage, id: number): Promise<void> {
  const ended = await stage.cluster.ended(id);
  const how = ended === null ? 'still runs' : (ended.signal ?? `exit ${ended.code}`);
  stage.check('removed replicas stop', ended?.code === REMOVED, `replica ${id}: ${how}`);
}
