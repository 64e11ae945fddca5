/** Disk fault drills: wiped disks, flipped bits, and a full disk. */
import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { request } from '../cluster/http.js';
import { type DrillRow, DrillUnsupportedError, rounds } from '../drill.js';
import { staleScan } from '../load/drill-client.js';
import { SHARED_PREFIX } from '../load/workload.js';
import type { Stage } from '../drill-context.js';
import { changeMembers, DONE_MS, membersCondition } from './members.js';

const FLIPS = 3;
const LEAST_BYTES = 1_024;
const SMALL_DISK_MB = 64;
const CHUNK = Buffer.alloc(64 * 1024);
const IN_FLIGHT_MS = 300;

export const DISKS: readonly DrillRow[] = [
  {
    name: 'wipe-disk',
    about:
      'kill -9 of a replica, and its data removed, with --readmit manual: until it is readmitted it serves reads and does not vote, even when its vote would make a majority',
    mayStall: true,
    prepare({ cluster }) {
      cluster.environment = () => ({ KVD_READMIT: 'manual' });
    },
    async inflict(stage) {
      const victim = stage.pickOne();
      await stage.pause(300, 600);
      const before = await wipe(stage, victim);
      await stage.leader();
      stage.restart(victim);
      await becomesLearner(stage, victim, before);
      await lacksItsVote(stage, victim);
      await waitsForReadmit(stage, victim);
      stage.inject(`replica ${victim} is readmitted`);
      await changeMembers(stage, { type: 'readmit', replicaId: victim });
      await votesAgain(stage, victim, before);
      await stage.rest();
    },
  },
  {
    name: 'lose-disks',
    about:
      'kill -9 of a replica, and its data removed, then the same with another one and with the leader: each is readmitted automatically',
    inflict: rounds(async (stage) => {
      const loseDisk = async (id: number): Promise<void> => {
        const before = await wipe(stage, id);
        await stage.pause(50, 300);
        stage.restart(id);
        await votesAgain(stage, id, before);
      };
      for (const victim of stage.pick(2, stage.others(await stage.leader()))) await loseDisk(victim);
      await loseDisk(await stage.leader());
    }),
  },
  {
    name: 'flip-bits',
    about:
      'kill -9 of a replica, and bits flipped in its state, then in its log: it detects both, rebuilds its state, and is readmitted after the loss of its log',
    async inflict(stage) {
      const victim = stage.pickOne();
      const before = await incarnationOf(stage, victim);
      await stage.pause(300, 600);
      await flipBits(stage, victim, 'state');
      await stage.ready(victim);
      await stage.pause(200, 400);
      const logOffset = stage.cluster.log(victim).length;
      await flipBits(stage, victim, 'log');
      await votesAgain(stage, victim, before);
      const noticed = stage.cluster.log(victim).includes('directory-set-aside', logOffset);
      stage.check(
        'the damage was noticed',
        noticed,
        noticed ? 'the damaged directory was quarantined' : 'the log does not mention it',
      );
      await stage.rest();
    },
  },
  {
    name: 'disk-full',
    about: `the disk of one replica (a ${SMALL_DISK_MB} MiB tmpfs) is filled and cleared again: the replica reports it, stops voting, and recovers automatically`,
    whyNot() {
      if (process.platform !== 'linux') return 'creating a small disk requires Linux';
      return process.getuid?.() === 0 ? null : 'mounting a small tmpfs requires root';
    },
    prepare(stage) {
      const victim = stage.pickOne();
      const disk = diskOf(stage);
      mkdirSync(disk);
      if (spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${SMALL_DISK_MB}m`, 'tmpfs', disk]).status !== 0)
        throw new DrillUnsupportedError('cannot mount a small tmpfs on this machine');
      process.prependOnceListener('exit', () => unmount(stage));
      stage.cluster.homes.set(victim, path.join(disk, `replica-${victim}`));
    },
    inflict: rounds(async (stage) => {
      const [victim = 1] = stage.cluster.homes.keys();
      const filler = path.join(diskOf(stage), 'filler');
      stage.inject(`the disk of replica ${victim} fills up`);
      // Fill repeatedly: the replica first releases its reserve, and may free more space.
      await stage.until(`replica ${victim} reports that its disk is full`, async () => {
        fill(filler);
        await writeLarge(stage, victim);
        return stage.cluster.areAll(({ role }) => role === 'stopped', [victim]);
      });
      stage.check('it says that its disk is full', true, `replica ${victim} has stopped voting`);
      await stage.pause(400, 1_000);
      stage.inject(`the disk of replica ${victim} has free space again`);
      rmSync(filler);
      await stage.untilState(victim, 'votes again', ({ role, ready }) => ready && role !== 'stopped');
      stage.check('it came back by itself', true, `replica ${victim} votes again`);
      await stage.pause(100, 300);
    }),
    cleanUp: unmount,
  },
];

async function incarnationOf({ cluster }: Stage, id: number): Promise<string> {
  return (await cluster.states([id]))[0]?.incarnation ?? '';
}

/** Kills a replica and removes its data, as if its disk were lost. Returns the incarnation that it had. */
async function wipe(stage: Stage, id: number): Promise<string> {
  const before = await incarnationOf(stage, id);
  stage.inject(`kill -9 of replica ${id}, and its disk wiped`);
  await stage.cluster.kill(id);
  rmSync(stage.cluster.dataDir(id), { recursive: true, force: true });
  return before;
}

async function becomesLearner(stage: Stage, id: number, before: string): Promise<void> {
  await stage.untilState(id, 'is a learner', (state) => state.role === 'learner');
  const isAnother = (await incarnationOf(stage, id)) !== before;
  stage.check(
    'it knows that its disk is lost',
    isAnother,
    `replica ${id} is a learner with a new incarnation`,
  );
  const goal = Math.max(0, ...(await stage.cluster.states()).map((state) => state.chosenThrough));
  await stage.untilState(id, `has learned ${goal} slots`, (state) => state.appliedThrough >= goal);
  const outcome = await staleScan(stage.cluster.address(id), SHARED_PREFIX).then(
    () => 'ok',
    () => 'fail',
  );
  stage.check('it serves reads', outcome === 'ok', `stale read: ${outcome}`);
}

/**
 * Kills enough voters that a majority would need the learner's vote. No operation may be acknowledged in that state.
 */
async function lacksItsVote(stage: Stage, learner: number): Promise<void> {
  const victims = stage.pick(stage.tolerated, stage.others(learner));
  stage.inject(
    `kill -9 of replicas ${victims.join(', ')}: no majority without the vote of the wiped replica`,
  );
  await stage.cluster.kill(...victims);
  // Responses from before the kill may still arrive.
  await stage.pause(IN_FLIGHT_MS);
  const before = stage.load.counts.ok;
  await stage.pause(1_500);
  const acknowledged = stage.load.counts.ok - before;
  stage.check(
    'the wiped replica does not vote',
    acknowledged === 0,
    `${acknowledged} operations succeeded without a majority of voters`,
  );
  await stage.startAgain(...victims);
  await stage.ready(...stage.ids);
}

/**
 * Waits until the leader reports that the replica is waiting for kvctl member readmit.
 * @throws Error on timeout
 */
async function waitsForReadmit(stage: Stage, id: number): Promise<void> {
  let note = '';
  const waits = membersCondition(stage, ({ members }) => {
    note = members.find((member) => member.id === id)?.note ?? note;
    return note.includes('member readmit');
  });
  await stage.cluster.expect(DONE_MS, waits, () => `replica ${id} is not waiting to be readmitted: ${note}`);
}

/** Checks that a replica that lost its disk votes again, with an incarnation other than `before`. */
async function votesAgain(stage: Stage, id: number, before: string): Promise<void> {
  const fromMs = stage.now;
  let note = 'no response';
  const isVoter = await stage.cluster.waitFor(
    DONE_MS,
    membersCondition(stage, ({ members, done }) => {
      const found = members.find((member) => member.id === id);
      note = found?.note ?? note;
      return found?.role === 'voter' && found.incarnation !== before && done;
    }),
  );
  stage.check(
    'a replica that lost its disk votes again',
    isVoter,
    isVoter ? `replica ${id} votes after ${stage.msSince(fromMs)} ms` : `replica ${id}: ${note}`,
  );
}

/**
 * Kills a replica, flips bits in its largest WAL file, and restarts it. The bits are in the middle of the acknowledged
 * data, where every byte matters; later bytes may be lost silently, as in a crash.
 */
async function flipBits(stage: Stage, id: number, part: 'state' | 'log'): Promise<void> {
  const dataDir = stage.cluster.dataDir(id);
  const directory = path.join(dataDir, part);
  let file = '';
  let bytes = 0;
  await stage.until(`replica ${id} has written to its ${part}`, async () => {
    if (part === 'log') await writeLarge(stage, id);
    const files = readdirSync(directory)
      .filter((name) => name.endsWith('.log'))
      .map((name) => path.join(directory, name));
    [file = ''] = files.sort((a, b) => sizeOf(b) - sizeOf(a));
    bytes = sizeOf(file);
    return bytes >= LEAST_BYTES;
  });
  // Writes are sequential, so the next acknowledgment covers everything that is in the file now.
  const acknowledged = (): string => readFileSync(path.join(dataDir, 'acknowledged'), 'latin1');
  const before = acknowledged();
  await stage.until(`replica ${id} has acknowledged it`, () => acknowledged() !== before);
  stage.inject(`kill -9 of replica ${id}, ${FLIPS} bits flipped in its ${part}`);
  await stage.cluster.kill(id);
  const content = readFileSync(file);
  for (let flipped = 0; flipped < FLIPS; flipped++) {
    const at = Math.floor(bytes * (0.25 + stage.random() / 2));
    content[at] = content.readUInt8(at) ^ (1 << Math.floor(stage.random() * 8));
  }
  writeFileSync(file, content);
  stage.restart(id);
}

/**
 * Makes a replica write to its log database, which receives small writes only occasionally. The put is large, and
 * changes nothing because its condition is false.
 */
async function writeLarge(stage: Stage, id: number): Promise<void> {
  const [other = id] = stage.others(id);
  const put = { method: 'PUT', path: '/v1/kv/never?if_revision=1', body: 'x'.repeat(CHUNK.length) };
  await request(stage.cluster.address(other), put, 1_000);
}

function sizeOf(file: string): number {
  return statSync(file, { throwIfNoEntry: false })?.size ?? 0;
}

function diskOf({ cluster }: Stage): string {
  return path.join(cluster.dir, 'small-disk');
}

/** Makes the file as large as its disk allows. */
function fill(file: string): void {
  try {
    for (;;) appendFileSync(file, CHUNK);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
  }
}

/** Does nothing when the disk is not mounted. */
function unmount(stage: Stage): void {
  spawnSync('umount', ['-l', diskOf(stage)]);
}
