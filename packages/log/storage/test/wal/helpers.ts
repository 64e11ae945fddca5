/** Writes and reads the log of an open data directory. */
import { readFileSync, writeFileSync } from 'node:fs';
import {
  type MemoryDisk,
  type OpenedDirectory,
  openDirectory,
  openMemoryDirectory,
} from '@kvd/data-directory';
import type { SlotEntry, Persist } from '@kvd/paxos';
import { CLUSTER_VERSION } from '@kvd/protocol';
import {
  BALLOT,
  batch,
  call,
  entry,
  INCARNATION,
  persist,
  put,
  text,
} from '../../../../store/state/test/helpers.js';

export const REQUEST = { replicaId: 1, initialCluster: '1=127.0.0.1:1', reserve: false };
export const OPTIONS = { ...REQUEST, newIncarnation: () => INCARNATION };
export const CLUSTER = 'cd'.repeat(16);

export const write = ({ log }: OpenedDirectory, update: Persist): Promise<number> =>
  call<number>((done) => log.write(update, done));
export const read = (
  { log }: OpenedDirectory,
  from: number,
  through: number,
  bytesMax = 1e9,
): Promise<SlotEntry[]> => call<SlotEntry[]>((done) => log.read(from, through, bytesMax, done));
/** A read may stop early, as at the end of a sealed segment. */
export async function readAll(opened: OpenedDirectory, from: number, through: number): Promise<SlotEntry[]> {
  const entries = await read(opened, from, through);
  return entries.length === 0 ? [] : [...entries, ...(await readAll(opened, from + entries.length, through))];
}

export const contents = (entries: readonly SlotEntry[]): string[] =>
  entries.map(({ value }) => (value.type === 'batch' ? text(value.bytes) : value.type));

/** The write of an initial configuration with the given cluster version, in slot 1. */
export function initialMembers({ identity }: OpenedDirectory, level = CLUSTER_VERSION): Persist {
  const members = [{ ...identity, role: 'voter' as const, address: '127.0.0.1:1' }];
  const configuration = { clusterId: CLUSTER, alpha: 16, replaces: 0, members, acceptQuorum: 0, level };
  const entries = [{ ...entry(1, ''), value: { type: 'configuration' as const, configuration } }];
  return { entries, promised: BALLOT, chosenThrough: 1, configurations: [{ slot: 1, configuration }] };
}

/** Votes for slots 2 to 4. The last takes three sectors. */
export const VOTES = ['a', 'b', 'c'.repeat(1000)].map((value, i) =>
  persist([{ ...entry(i + 2, ''), value: batch([put(`k${i}`, value)]) }]),
);

export function flipBit(file: string, offset: number): void {
  const bytes = readFileSync(file);
  bytes.writeUInt8(bytes.readUInt8(offset) ^ 1, offset);
  writeFileSync(file, bytes);
}

export async function start(path: string): Promise<{ slots: number[]; setAside: string }> {
  const opened = await openDirectory(path, REQUEST);
  await opened.close();
  return {
    slots: opened.log.recovered.accepted.map(({ slot }) => slot),
    setAside: opened.repairNotices.join(),
  };
}

/** Completes the operations of the disk in any order. */
export function inAnyOrder(disk: MemoryDisk, below: (n: number) => number) {
  const tasks: (() => void)[] = [];
  /** Returns false if `work` is unfinished after `steps`. */
  const runUntil = async (work: Promise<unknown>, steps = Number.POSITIVE_INFINITY): Promise<boolean> => {
    let isDone = false;
    const watched = work.finally(() => (isDone = true));
    watched.catch(() => undefined);
    for (let step = 0; step < steps; step += 1) {
      await new Promise(setImmediate);
      if (isDone) return watched.then(() => true);
      tasks.splice(below(tasks.length), 1)[0]?.();
    }
    return false;
  };
  const finish = async <T>(work: Promise<T>): Promise<T> => runUntil(work).then(() => work);
  const open = (): Promise<OpenedDirectory> =>
    finish(openMemoryDirectory(disk, OPTIONS, (task) => tasks.push(task)));
  const crash = (): void => {
    disk.crash();
    tasks.length = 0;
  };
  return { runUntil, finish, open, crash };
}
