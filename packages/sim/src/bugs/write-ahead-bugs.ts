/** Planted bugs in the write-ahead log (WAL): one for each of its rules (ARCHITECTURE, "The write-ahead log"). */
import type { LogStore } from '@kvd/replica';
import { type WalFile, WRITE_AHEAD_LEVEL, WriteAheadLog, writesIn } from '@kvd/storage';
import { type Bug, inClass, wrap } from './bug.js';

interface WalInternals extends Pick<WriteAheadLog, keyof WriteAheadLog> {
  position: number | null;
  readonly file: WalFile;
  unwritten(): unknown;
}

interface LogInternals {
  readonly ahead: WalInternals;
  readonly parts: { noteLevel(level: number): number };
}

const insideOf = (log: LogStore): LogInternals => log as unknown as LogInternals;
const anyWal = (): WalInternals => Object.create(WriteAheadLog.prototype);

/** Makes a log write as it would at this cluster version, regardless of its identity file. */
export function writeAsAtLevel(log: LogStore, level: number): void {
  wrap(insideOf(log).parts, 'noteLevel', (noteLevel) => (noted) => {
    noteLevel(noted);
    return level;
  });
}

export const WRITE_AHEAD_BUGS: readonly Bug[] = [
  {
    name: 'room-reused-early',
    title: 'the file is written over before the database has its writes',
    scenario: 'power-cut',
    ...inClass(anyWal, 'write', (write, ahead) => {
      if (ahead.position === ahead.file.bytes) ahead.position = 0;
      return write;
    }),
  },
  {
    name: 'reads-miss-the-file',
    title: 'reads of the log see the database alone',
    scenario: 'torn-tail',
    log: (log) =>
      wrap(log, 'read', (read) => (...reading) => {
        const { ahead } = insideOf(log);
        const { waiting } = ahead;
        ahead.waiting = new Map();
        read(...reading);
        ahead.waiting = waiting;
      }),
  },
  {
    name: 'file-left-out',
    title: 'the verification reads the database alone',
    scenario: 'power-cut',
    ...inClass(anyWal, 'unwritten', () => () => []),
  },
  {
    name: 'file-before-level',
    title: 'the file is used while an older release may come back',
    scenario: 'rolling-upgrade',
    log: (log) => writeAsAtLevel(log, WRITE_AHEAD_LEVEL),
  },
  {
    name: 'earlier-round-replayed',
    title: 'a start takes the writes of earlier rounds for new ones',
    scenario: 'torn-tail',
    ...inClass(
      anyWal,
      'unwritten',
      (_unwritten, { file }) =>
        () =>
          writesIn(file.read() ?? Buffer.of(), 0).flatMap(([, ops]) => ops ?? []),
    ),
  },
  {
    name: 'file-hides-full-disk',
    title: 'what the database has no room for goes to the file',
    scenario: 'disk-full',
    ...inClass(
      anyWal,
      'endRound',
      (endRound, ahead) => (number, ops, level, done) =>
        endRound(number, ops, level, (error) =>
          error === null ? done(null) : ahead.write(number, ops, level, done),
        ),
    ),
  },
];
