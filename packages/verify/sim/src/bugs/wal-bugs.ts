/**
 * Planted bugs in the write-ahead log (WAL): one for each of its rules (ARCHITECTURE, "The write-ahead log"). The WAL
 * is a file that makes small writes to the Paxos log durable before the database (LevelDB) has them. A checkpoint moves
 * those writes to the database, and the file is then reused from its start. A round is one pass through the file, from
 * one checkpoint to the next.
 *
 * Each bug is a deliberate defect that the simulator must detect. `title` describes the defect, and `scenario` selects
 * runs that expose it (bug.ts). `inClass()` and `wrap()` replace a method: their last argument has the form `(original,
 * instance) => replacement`.
 */
import { versionOf } from '@kvd/protocol';
import type { LogStore } from '@kvd/log-core';
import { OrderedLogStore, WriteAheadLog, decodeWalWrites } from '@kvd/storage';
import { type Bug, inClass } from './bug.js';
import { overrideProperty, PlantError, wrap } from './patch.js';

function orderedLogOf(log: LogStore): OrderedLogStore {
  if (!(log instanceof OrderedLogStore)) throw new PlantError('the log is not an OrderedLogStore');
  return log;
}

/** Makes the log behave as if the cluster had this cluster version, whatever its data directory records. */
export function writeAsAtClusterVersion(log: LogStore, clusterVersion: number): void {
  // wrap() is avoided because it counts calls, to prove that a planted bug was reached. This patch is combined with
  // other bugs, and its calls must not count for them.
  const { dependencies } = orderedLogOf(log);
  const { recordClusterVersion } = dependencies;
  overrideProperty(dependencies, 'recordClusterVersion', () => (version) => {
    recordClusterVersion?.(version);
    return clusterVersion;
  });
}

export const WAL_BUGS: readonly Bug[] = [
  {
    name: 'room-reused-early',
    title: 'the WAL is overwritten before the database has its writes',
    scenario: 'power-cut',
    ...inClass(WriteAheadLog, 'write', (write, wal) => {
      if (wal.position === wal.file?.bytes) wal.position = 0;
      return write;
    }),
  },
  {
    name: 'reads-miss-the-file',
    title: 'log reads ignore the WAL',
    scenario: 'torn-tail',
    log: (log) =>
      wrap(log, 'read', (read) => (...args) => {
        const { wal } = orderedLogOf(log);
        // Hide the writes that are in the WAL but not yet in the database.
        const { pendingOps } = wal;
        wal.pendingOps = new Map();
        read(...args);
        wal.pendingOps = pendingOps;
      }),
  },
  {
    name: 'file-left-out',
    title: 'verification ignores the WAL',
    scenario: 'power-cut',
    ...inClass(WriteAheadLog, 'opsToReplay', () => () => []),
  },
  {
    // Releases older than capability `wal` do not read the WAL, so a downgrade would lose its writes.
    name: 'file-before-level',
    title: 'the WAL is used while a downgrade is still possible',
    scenario: 'rolling-upgrade',
    log: (log) => writeAsAtClusterVersion(log, versionOf('wal')),
  },
  {
    name: 'earlier-round-replayed',
    title: 'WAL replay treats the writes of earlier rounds as new',
    scenario: 'torn-tail',
    ...inClass(
      WriteAheadLog,
      'opsToReplay',
      (_opsToReplay, { file }) =>
        () =>
          decodeWalWrites(file?.read() ?? Buffer.of(), 0).flatMap(([, ops]) => ops ?? []),
    ),
  },
  {
    name: 'file-hides-full-disk',
    title: 'a write that the full database rejects goes to the WAL',
    scenario: 'disk-full',
    ...inClass(
      WriteAheadLog,
      'checkpoint',
      (checkpoint, wal) => (number, ops, clusterVersion, done) =>
        checkpoint(number, ops, clusterVersion, (error) =>
          error === null ? done(null) : wal.write(number, ops, clusterVersion, done),
        ),
    ),
  },
];
