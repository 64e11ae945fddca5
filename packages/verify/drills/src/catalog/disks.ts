/**
 * Drills (fault-injection tests on real processes under load) for disks: wiped disks, flipped bits, and a full disk.
 *
 * A data directory holds the Paxos log and the state (the key-value data), and has a unique id, its incarnation. A
 * replica that lost its log has forgotten its promises, so it returns with a new incarnation as a non-voting learner.
 * It votes again once it is readmitted by a membership change: automatically or, with `--readmit manual`, by an
 * operator.
 *
 * `context.check(name, ok, detail)` records a result for the report, and `context.sleep(a, b)` waits a random time from
 * a to b ms. `repeatedly()` repeats a round until the drill's time is over. `mayStall` allows long pauses in service.
 */
import { spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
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
import { type DrillDefinition, DrillUnsupportedError, repeatedly } from '../drill.js';
import { staleScan } from '../load/drill-client.js';
import { SHARED_PREFIX } from '../load/workload.js';
import type { DrillContext } from '../drill-context.js';
import { BIT_ROT } from './bit-rot.js';
import { changeMembers, CHANGE_TIMEOUT_MS, membersCondition } from './members.js';

const FLIPPED_BITS = 3;
/** Bits are flipped only in a file of at least this size. */
const FILE_BYTES_MIN = 1_024;
const SMALL_DISK_MB = 64;
const CHUNK = Buffer.alloc(64 * 1024);
/** Time for responses that are in flight to arrive. */
const IN_FLIGHT_MS = 300;

export const DISK_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'wipe-disk',
    about:
      'kill -9 of a replica, and its data removed, with --readmit manual: until it is readmitted it serves reads and does not vote, even when its vote would make a majority',
    mayStall: true,
    prepare({ cluster }) {
      cluster.environment = () => ({ KVD_READMIT: 'manual' });
    },
    async injectFaults(context) {
      const victim = context.pickOne();
      await context.sleep(300, 600);
      const oldIncarnation = await wipe(context, victim);
      await context.waitForLeader();
      context.restart(victim);
      await checkBecomesLearner(context, victim, oldIncarnation);
      await checkLearnerDoesNotVote(context, victim);
      await waitForReadmitPrompt(context, victim);
      context.recordInjection(`replica ${victim} is readmitted`);
      await changeMembers(context, { type: 'readmit', replicaId: victim });
      await checkVotesAgain(context, victim, oldIncarnation);
      await context.sleepUntilEnd();
    },
  },
  {
    name: 'lose-disks',
    about:
      'kill -9 of a replica, and its data removed, then the same with another one and with the leader: each is readmitted automatically',
    injectFaults: repeatedly(async (context) => {
      const loseDisk = async (id: number): Promise<void> => {
        const oldIncarnation = await wipe(context, id);
        await context.sleep(50, 300);
        context.restart(id);
        await checkVotesAgain(context, id, oldIncarnation);
      };
      for (const victim of context.pick(2, context.others(await context.waitForLeader())))
        await loseDisk(victim);
      await loseDisk(await context.waitForLeader());
    }),
  },
  {
    name: 'flip-bits',
    about:
      'kill -9 of a replica, and bits flipped in its state, then in its log: it detects both, rebuilds its state, and is readmitted after the loss of its log',
    async injectFaults(context) {
      const victim = context.pickOne();
      const oldIncarnation = await incarnationOf(context, victim);
      await context.sleep(300, 600);
      await flipBits(context, victim, 'state');
      await context.waitUntilReady(victim);
      await context.sleep(200, 400);
      const logOffset = context.cluster.log(victim).length;
      await flipBits(context, victim, 'log');
      // The damaged command is a vote, unless it has become history just before the kill.
      const hasLogged = (event: string): boolean => context.cluster.log(victim).includes(event, logOffset);
      const wasDetected = await context.cluster.waitFor(
        CHANGE_TIMEOUT_MS,
        () => hasLogged('directory-set-aside') || hasLogged('log-repaired'),
      );
      const isQuarantined = hasLogged('directory-set-aside');
      if (isQuarantined) await checkVotesAgain(context, victim, oldIncarnation);
      const remedy = isQuarantined
        ? 'the damaged directory was quarantined'
        : 'the command was copied from a peer';
      context.check(
        'the damage was noticed',
        wasDetected,
        wasDetected ? remedy : 'the log does not mention it',
      );
      await context.sleepUntilEnd();
    },
  },
  BIT_ROT,
  {
    name: 'disk-full',
    about: `the disk of one replica (a ${SMALL_DISK_MB} MiB tmpfs) is filled and cleared again: the replica reports it, stops voting, and recovers automatically`,
    unsupportedReason() {
      if (process.platform !== 'linux') return 'creating a small disk requires Linux';
      return process.getuid?.() === 0 ? null : 'mounting a small tmpfs requires root';
    },
    prepare(context) {
      const victim = context.pickOne();
      const disk = smallDiskPath(context);
      mkdirSync(disk);
      if (spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${SMALL_DISK_MB}m`, 'tmpfs', disk]).status !== 0)
        throw new DrillUnsupportedError('cannot mount a small tmpfs on this machine');
      process.prependOnceListener('exit', () => unmount(context));
      context.cluster.dataDirOverrides.set(victim, path.join(disk, `replica-${victim}`));
    },
    injectFaults: repeatedly(async (context) => {
      // prepare() moved exactly one replica to the small disk.
      const [victim = 1] = context.cluster.dataDirOverrides.keys();
      const filler = path.join(smallDiskPath(context), 'filler');
      context.recordInjection(`the disk of replica ${victim} fills up`);
      // Fill repeatedly: the replica first deletes its reserve (a ballast file), and may free more space. A replica
      // with a full disk reports the role `stopped`.
      await context.until(`replica ${victim} reports that its disk is full`, async () => {
        fillDisk(filler);
        await writeLarge(context, victim);
        return context.cluster.allSatisfy(({ role }) => role === 'stopped', [victim]);
      });
      context.check('it says that its disk is full', true, `replica ${victim} has stopped voting`);
      await context.sleep(400, 1_000);
      context.recordInjection(`the disk of replica ${victim} has free space again`);
      rmSync(filler);
      await context.untilState(victim, 'votes again', ({ role, ready }) => ready && role !== 'stopped');
      context.check('it came back by itself', true, `replica ${victim} votes again`);
      await context.sleep(100, 300);
    }),
    cleanUp: unmount,
  },
];

async function incarnationOf({ cluster }: DrillContext, id: number): Promise<string> {
  return (await cluster.states([id]))[0]?.incarnation ?? '';
}

/**
 * Kills a replica and removes its data, as if its disk were lost. Returns the incarnation (data directory id) that it
 * had.
 */
async function wipe(context: DrillContext, id: number): Promise<string> {
  const oldIncarnation = await incarnationOf(context, id);
  context.recordInjection(`kill -9 of replica ${id}, and its disk wiped`);
  await context.cluster.kill(id);
  rmSync(context.cluster.dataDir(id), { recursive: true, force: true });
  return oldIncarnation;
}

async function checkBecomesLearner(context: DrillContext, id: number, oldIncarnation: string): Promise<void> {
  await context.untilState(id, 'is a learner', (state) => state.role === 'learner');
  const isNewIncarnation = (await incarnationOf(context, id)) !== oldIncarnation;
  context.check(
    'it knows that its disk is lost',
    isNewIncarnation,
    `replica ${id} is a learner with a new incarnation`,
  );
  const chosenThrough = Math.max(0, ...(await context.cluster.states()).map((state) => state.chosenThrough));
  await context.untilState(
    id,
    `has learned ${chosenThrough} slots`,
    (state) => state.appliedThrough >= chosenThrough,
  );
  const outcome = await staleScan(context.cluster.address(id), SHARED_PREFIX).then(
    () => 'ok',
    () => 'fail',
  );
  context.check('it serves reads', outcome === 'ok', `stale read: ${outcome}`);
}

/**
 * Kills enough voters that a majority would need the learner's vote. No operation may be acknowledged in that state.
 */
async function checkLearnerDoesNotVote(context: DrillContext, learner: number): Promise<void> {
  const victims = context.pick(context.toleratedFailures, context.others(learner));
  context.recordInjection(
    `kill -9 of replicas ${victims.join(', ')}: no majority without the vote of the wiped replica`,
  );
  await context.cluster.kill(...victims);
  // Responses from before the kill may still arrive.
  await context.sleep(IN_FLIGHT_MS);
  const okBefore = context.load.counts.ok;
  await context.sleep(1_500);
  const okWithoutMajority = context.load.counts.ok - okBefore;
  context.check(
    'the wiped replica does not vote',
    okWithoutMajority === 0,
    `${okWithoutMajority} operations succeeded without a majority of voters`,
  );
  await context.restartAndWait(...victims);
  await context.waitUntilReady(...context.ids);
}

/**
 * Waits until the leader reports that the replica is waiting for kvctl member readmit.
 * @throws Error on timeout
 */
async function waitForReadmitPrompt(context: DrillContext, id: number): Promise<void> {
  // `note` is the leader's human-readable remark on a member.
  let note = '';
  const isAwaitingReadmit = membersCondition(context, ({ members }) => {
    note = members.find((member) => member.id === id)?.note ?? note;
    return note.includes('member readmit');
  });
  await context.cluster.expect(
    CHANGE_TIMEOUT_MS,
    isAwaitingReadmit,
    () => `replica ${id} is not waiting to be readmitted: ${note}`,
  );
}

/** Checks that a replica that lost its disk votes again, with an incarnation other than `oldIncarnation`. */
async function checkVotesAgain(context: DrillContext, id: number, oldIncarnation: string): Promise<void> {
  const fromMs = context.now;
  let note = 'no response';
  const isVoter = await context.cluster.waitFor(
    CHANGE_TIMEOUT_MS,
    membersCondition(context, ({ members, done }) => {
      const wipedMember = members.find((member) => member.id === id);
      note = wipedMember?.note ?? note;
      // `done` means that the membership change is complete.
      return wipedMember?.role === 'voter' && wipedMember.incarnation !== oldIncarnation && done;
    }),
  );
  context.check(
    'a replica that lost its disk votes again',
    isVoter,
    isVoter ? `replica ${id} votes after ${context.msSince(fromMs)} ms` : `replica ${id}: ${note}`,
  );
}

/** Bytes of a file, every one of which a replica needs. */
interface FileRange {
  readonly file: string;
  readonly start: number;
  readonly end: number;
}

/**
 * Kills a replica, flips bits in the latest data of `part`, and restarts the replica. The bits are in the middle of
 * acknowledged data. Damage after that data could pass for a write that a crash cut short, and be dropped silently.
 */
async function flipBits(context: DrillContext, id: number, part: 'state' | 'log'): Promise<void> {
  const dataDir = context.cluster.dataDir(id);
  const directory = path.join(dataDir, part);
  const value = randomUUID().padEnd(FILE_BYTES_MIN, 'x');
  let range: FileRange = { file: '', start: 0, end: 0 };
  await context.until(`replica ${id} has written to its ${part}`, async () => {
    if (part === 'log') await writeLarge(context, id, value);
    range = (part === 'log' ? findInLog(directory, value) : largestLevelLog(directory)) ?? range;
    return range.end - range.start >= FILE_BYTES_MIN;
  });
  // The file `acknowledged` holds the number of the last acknowledged log write. Writes are sequential, so once that
  // number changes, everything that is in the file now has been acknowledged.
  const readAckFile = (): string => readFileSync(path.join(dataDir, 'acknowledged'), 'latin1');
  const ackBefore = readAckFile();
  await context.until(`replica ${id} has acknowledged it`, () => readAckFile() !== ackBefore);
  context.recordInjection(`kill -9 of replica ${id}, ${FLIPPED_BITS} bits flipped in its ${part}`);
  await context.cluster.kill(id);
  const { file, start, end } = range;
  const content = readFileSync(file);
  for (let flipped = 0; flipped < FLIPPED_BITS; flipped++) {
    const offset = start + Math.floor((end - start) * (0.25 + context.random() / 2));
    content[offset] = content.readUInt8(offset) ^ (1 << Math.floor(context.random() * 8));
  }
  writeFileSync(file, content);
  context.restart(id);
}

const filesIn = (directory: string, ending: string): string[] =>
  readdirSync(directory)
    .filter((name) => name.endsWith(ending))
    .map((name) => path.join(directory, name));

/** LevelDB's own WAL file, which has its latest writes. */
function largestLevelLog(directory: string): FileRange | undefined {
  const [file] = filesIn(directory, '.log').sort((a, b) => sizeOf(b) - sizeOf(a));
  return file === undefined ? undefined : { file, start: 0, end: sizeOf(file) };
}

/** Where the files of a log have this value, if they do. */
function findInLog(directory: string, value: string): FileRange | undefined {
  for (const file of [...filesIn(directory, '.wal').sort().slice(-2), ...filesIn(directory, '.log')]) {
    const start = sizeOf(file) === 0 ? -1 : readFileSync(file).lastIndexOf(value);
    if (start >= 0) return { file, start, end: start + value.length };
  }
  return undefined;
}

/**
 * Makes the log of replica `id` grow, by sending a put through another replica. The put changes no key, because its
 * condition is false.
 */
async function writeLarge(context: DrillContext, id: number, body = 'x'.repeat(CHUNK.length)): Promise<void> {
  const [other = id] = context.others(id);
  const put = { method: 'PUT', path: '/v1/kv/never?if_revision=1', body };
  await request(context.cluster.address(other), put, 1_000);
}

function sizeOf(file: string): number {
  return statSync(file, { throwIfNoEntry: false })?.size ?? 0;
}

function smallDiskPath({ cluster }: DrillContext): string {
  return path.join(cluster.dir, 'small-disk');
}

/** Makes the file as large as its disk allows. */
function fillDisk(file: string): void {
  try {
    for (;;) appendFileSync(file, CHUNK);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
  }
}

/** Does nothing when the disk is not mounted. */
function unmount(context: DrillContext): void {
  spawnSync('umount', ['-l', smallDiskPath(context)]);
}
