/**
 * Planted bugs in the write-ahead log (WAL), whose rules are in WAL.md.
 *
 * Each bug is a deliberate defect that the simulator must detect. `title` describes the defect, and `scenario` selects
 * runs that expose it (bug.ts). `inClass()` and `wrap()` replace a method: their last argument has the form `(original,
 * instance) => replacement`.
 */
import type { LogStore } from '@kvd/log-core';
import {
  FIRST_FRAME_OFFSET,
  LogDatabase,
  OrderedLogStore,
  readFrames,
  SegmentTable,
  WalReplay,
  WriteAheadLog,
} from '@kvd/storage';
import { type Bug, inClass } from './bug.js';
import { PlantError } from './patch.js';

function orderedLogOf(log: LogStore): OrderedLogStore {
  if (!(log instanceof OrderedLogStore)) throw new PlantError('the log is not an OrderedLogStore');
  return log;
}

/** Makes a log without segments give each write to its database, as releases before 0.8.0 did. It then has no checkpoints. */
export function writeWithoutWal(log: LogStore): void {
  const ordered = orderedLogOf(log);
  const write = ordered.write.bind(ordered);
  // wrap() is avoided because it counts calls, to prove that a planted bug was reached. This patch is combined with
  // other bugs, and its calls must not count for them.
  ordered.write = (batch, done) => {
    // A reload replaces the WAL.
    const { wal } = ordered;
    if (wal.database.head.wal === null)
      wal.write = (update, onSynced) =>
        wal.database.write(update, null, (error) => {
          if (error === null) wal.lastWrite += 1;
          onSynced(error, undefined);
        });
    write(batch, done);
  };
}

export const WAL_BUGS: readonly Bug[] = [
  {
    name: 'room-reused-early',
    title: 'a WAL segment is deleted while it has entries of the log',
    scenario: 'power-cut',
    ...inClass(SegmentTable, 'obsolete', (obsolete) => (active) => obsolete(active, Number.MAX_SAFE_INTEGER)),
  },
  {
    name: 'reads-miss-the-file',
    title: 'log reads ignore the writes since the last checkpoint',
    scenario: 'torn-tail',
    ...inClass(WriteAheadLog, 'recentEntries', () => () => () => undefined),
  },
  {
    name: 'file-left-out',
    title: 'verification ignores the WAL',
    scenario: 'power-cut',
    ...inClass(WalReplay, 'completeFrames', () => () => []),
  },
  {
    name: 'earlier-round-replayed',
    title: 'WAL replay treats the writes before the checkpoint as new',
    scenario: 'torn-tail',
    ...inClass(
      WalReplay,
      'completeFrames',
      (_completeFrames, { files }) =>
        () =>
          files
            .list()
            .slice(0, 1)
            .flatMap((segment) => readFrames(files, segment, FIRST_FRAME_OFFSET) ?? []),
    ),
  },
  {
    name: 'file-hides-full-disk',
    title: 'a checkpoint that the full database rejects counts as written',
    scenario: 'disk-full',
    ...inClass(
      LogDatabase,
      'write',
      (write) => (update, checkpoint, done) => write(update, checkpoint, () => done(null, undefined)),
    ),
  },
];
