/** Drills on disks: one that is wiped, one with flipped bits, and one that is full. */
import { execFileSync } from 'node:child_process';
import {
  mkdirSync,
  openSync,
  closeSync,
  readFileSync,
  readdirSync,
  rmSync,
  statSync,
  writeSync,
} from 'node:fs';
import path from 'node:path';
import { type Drill, FIVE_REPLICAS, NotHere } from '../drill.js';
import { staleScan } from '../load/drill-client.js';
import { SHARED_PREFIX } from '../load/workload.js';
import type { Stage } from '../stage.js';
import { changeMembers, votesAgain, waitsForReadmit } from '../tools/change-members.js';

const FLIPS = 3;
const LEAST_BYTES = 1_024;
const SMALL_DISK_MB = 64;
const CHUNK = Buffer.alloc(64 * 1024);
const IN_FLIGHT_MS = 300;

export const wipeDisk: Drill = {
  ...FIVE_REPLICAS,
  name: 'wipe-disk',
  about:
    'kill -9 of a replica, and its data removed, with --readmit manual: until it is readmitted it serves reads and does not vote, even when its vote would make a majority',
  goesOn: false,
  environment: () => ({ KVD_READMIT: 'manual' }),
  async inflict(stage) {
    const victim = stage.pickOne();
    const before = await incarnationOf(stage, victim);
    await stage.pause(300, 600);
    await stage.wipe(victim);
    await stage.leader();
    stage.restart(victim);
    await becomesLearner(stage, victim, before);
    await lacksItsVote(stage, victim);
    await waitsForReadmit(stage, victim);
    stage.inject(`replica ${victim} is admitted again`);
    await changeMembers(stage, { type: 'readmit', replicaId: victim });
    await votesAgain(stage, victim, before);
    while (!stage.isOver) await stage.pause(200);
  },
};

export const flipBits: Drill = {
  ...FIVE_REPLICAS,
  name: 'flip-bits',
  about:
    'kill -9 of a replica, and bits flipped in its state, then in its log: it notices both, rebuilds its state, and is readmitted after the loss of its log',
  async inflict(stage) {
    const victim = stage.pickOne();
    const before = await incarnationOf(stage, victim);
    await stage.pause(300, 600);
    const inState = await acknowledged(stage, victim, 'state');
    stage.inject(`kill -9 of replica ${victim}, ${FLIPS} bits flipped in its state`);
    await stage.cluster.kill(victim);
    flip(stage, inState);
    stage.restart(victim);
    await stage.ready(victim);
    await stage.pause(200, 400);
    const said = stage.cluster.log(victim).length;
    const inLog = await acknowledged(stage, victim, 'log');
    stage.inject(`kill -9 of replica ${victim}, ${FLIPS} bits flipped in its log`);
    await stage.cluster.kill(victim);
    flip(stage, inLog);
    stage.restart(victim);
    await votesAgain(stage, victim, before);
    const noticed = stage.cluster.log(victim).slice(said).includes('directory-set-aside');
    stage.check(
      'the damage was noticed',
      noticed,
      noticed ? 'the damaged directory was set aside' : 'the log does not mention it',
    );
    while (!stage.isOver) await stage.pause(200);
  },
};

export const diskFull: Drill = {
  ...FIVE_REPLICAS,
  name: 'disk-full',
  about: `the disk of one replica (a ${SMALL_DISK_MB} MiB tmpfs) is filled and cleared again: it says so, does not vote meanwhile, and recovers by itself`,
  whyNot() {
    if (process.platform !== 'linux') return 'a small disk can only be made on Linux here';
    if (process.getuid?.() !== 0) return 'mounting a small tmpfs takes root';
    return null;
  },
  prepare(stage) {
    const victim = stage.pickOne();
    const disk = diskOf(stage);
    mkdirSync(disk);
    try {
      execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${SMALL_DISK_MB}m`, 'tmpfs', disk], {
        stdio: 'pipe',
      });
    } catch {
      throw new NotHere('a small tmpfs cannot be mounted here');
    }
    process.prependOnceListener('exit', () => unmount(disk));
    stage.cluster.move(victim, path.join(disk, `replica-${victim}`));
  },
  async inflict(stage) {
    const victim = stage.ids.find((id) => stage.cluster.dataDir(id).startsWith(diskOf(stage))) ?? 1;
    const filler = path.join(diskOf(stage), 'filler');
    do {
      stage.inject(`the disk of replica ${victim} fills up`);
      await fillUntilNoticed(stage, victim, filler);
      await stage.pause(400, 1_000);
      stage.inject(`the disk of replica ${victim} has room again`);
      rmSync(filler);
      await stage.untilState(victim, 'votes again', ({ role, ready }) => ready && role !== 'stopped');
      stage.check('it came back by itself', true, `replica ${victim} votes again`);
      await stage.pause(100, 300);
    } while (!stage.isOver);
  },
  cleanUp(stage) {
    unmount(diskOf(stage));
  },
};

async function incarnationOf(stage: Stage, id: number): Promise<string> {
  return (await stage.cluster.state(id))?.incarnation ?? '';
}

async function becomesLearner(stage: Stage, id: number, before: string): Promise<void> {
  await stage.untilState(id, 'is a learner', (state) => state.role === 'learner');
  const incarnation = await incarnationOf(stage, id);
  const what = `replica ${id} is a learner and another incarnation`;
  stage.check('it knows that its disk is lost', incarnation !== before, what);
  const goal = Math.max(0, ...(await stage.cluster.states()).map((state) => state.chosenThrough));
  await stage.untilState(id, `has learned ${goal} slots`, (state) => state.appliedThrough >= goal);
  const read = await staleScan(stage.cluster.address(id), SHARED_PREFIX);
  stage.check('it serves reads', read.outcome === 'ok', `stale read: ${read.outcome}`);
}

/** Kills so many voters that the learner's vote would make a majority. Nothing may be acknowledged then. */
async function lacksItsVote(stage: Stage, learner: number): Promise<void> {
  const victims = stage.pick(stage.tolerated, stage.others(learner));
  stage.inject(`kill -9 of replicas ${victims.join(', ')}: no majority without the wiped one's vote`);
  await stage.cluster.kill(...victims);
  // Answers from before the kill may still arrive.
  await stage.pause(IN_FLIGHT_MS);
  const before = stage.load.successes.length;
  await stage.pause(1_500);
  const acknowledged = stage.load.successes.length - before;
  const detail = `${acknowledged} operations succeeded without a majority of voters`;
  stage.check('the wiped replica does not vote', acknowledged === 0, detail);
  await stage.startAgain(...victims);
  await stage.ready(...stage.ids);
}

/** The acknowledged part of a write-ahead file. */
interface Written {
  readonly file: string;
  readonly bytes: number;
}

/**
 * Finds what a replica has acknowledged in its largest write-ahead file. Bytes after that may be lost
 * silently, as in a crash. Writes follow each other, so the next acknowledgement covers all that is in the
 * file now.
 */
async function acknowledged(stage: Stage, id: number, part: 'state' | 'log'): Promise<Written> {
  const dataDir = stage.cluster.dataDir(id);
  let written: Written = { file: '', bytes: 0 };
  await stage.until(`replica ${id} has written to its ${part}`, async () => {
    written = largestIn(path.join(dataDir, part));
    return written.bytes >= LEAST_BYTES;
  });
  const readAcknowledged = () => readFileSync(path.join(dataDir, 'acknowledged'), 'latin1');
  const before = readAcknowledged();
  await stage.until(`replica ${id} has acknowledged it`, async () => readAcknowledged() !== before);
  return written;
}

/** The largest write-ahead file in a directory. */
function largestIn(directory: string): Written {
  const [largest] = readdirSync(directory)
    .filter((name) => name.endsWith('.log'))
    .map((name) => path.join(directory, name))
    .map((file) => ({ file, bytes: statSync(file, { throwIfNoEntry: false })?.size ?? 0 }))
    .sort((a, b) => b.bytes - a.bytes);
  return largest ?? { file: directory, bytes: 0 };
}

/** Flips bits in the middle of the file, where every byte counts. */
function flip(stage: Stage, { file, bytes }: Written): void {
  const content = readFileSync(file);
  const handle = openSync(file, 'r+');
  for (let flipped = 0; flipped < FLIPS; flipped++) {
    const at = Math.floor(bytes * (0.25 + stage.random() / 2));
    writeSync(handle, Buffer.of((content[at] ?? 0) ^ (1 << Math.floor(stage.random() * 8))), 0, 1, at);
  }
  closeSync(handle);
}

function diskOf(stage: Stage): string {
  return path.join(stage.dir, 'small-disk');
}

/**
 * Fills the disk again and again until the replica says that it is full. The replica first gives up its
 * reserve, and may free more.
 */
async function fillUntilNoticed(stage: Stage, victim: number, filler: string): Promise<void> {
  const handle = openSync(filler, 'a');
  const fill = (): void => {
    try {
      for (;;) writeSync(handle, CHUNK);
    } catch (error) {
      if (!(error instanceof Error && 'code' in error && error.code === 'ENOSPC')) throw error;
    }
  };
  try {
    await stage.untilState(victim, 'says that its log has no room', (state) => {
      fill();
      return state.role === 'stopped';
    });
    stage.check('it says that its disk is full', true, `replica ${victim} votes on nothing`);
  } finally {
    closeSync(handle);
  }
}

function unmount(disk: string): void {
  try {
    execFileSync('umount', ['-l', disk], { stdio: 'pipe' });
  } catch {
    // The disk was not mounted.
  }
}
