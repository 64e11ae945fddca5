/**
 * The file `log-readers` in the data directory, which stores the position of each log reader: an archiver (`kvctl
 * archive run`) that copies the Paxos log. The replica retains the log from these positions on.
 */
import { readFileSync } from 'node:fs';
import { basename, dirname } from 'node:path';
import { ArchiveDirectory } from '@kvd/archive';
import type { Clock, Timer } from '../time/clock.js';
import { every } from '../time/every.js';
import type { LogReaders, ReaderReport } from './log-readers.js';

const WRITE_INTERVAL_MS = 5_000;

interface ReadersFile {
  /** When the file was written. The `agoMs` of each reader (time since it was last seen) is relative to this. */
  readonly wallMs: number;
  readonly readers: readonly ReaderReport[];
}

/**
 * Persists the readers across restarts and power failures: loads their file, and rewrites it whenever a position changes.
 * `idle` resolves when the current write has ended.
 */
export function persistLogReaders(
  logReaders: LogReaders,
  path: string,
  clock: Clock,
): Timer & { readonly idle: Promise<void> } {
  try {
    const { wallMs, readers } = JSON.parse(readFileSync(path, 'utf8')) as ReadersFile;
    const sinceMs = Math.max(0, Date.now() - wallMs);
    logReaders.merge(readers.map((reader) => ({ ...reader, agoMs: reader.agoMs + sinceMs })));
    logReaders.persisted = readers;
  } catch {
    // The file is missing or truncated. The other replicas will report the readers.
  }
  const directory = new ArchiveDirectory(dirname(path));
  let writing: Promise<void> | null = null;
  const isOutdated = (): boolean => positionsOf(logReaders.report()) !== positionsOf(logReaders.persisted);
  const write = (): Promise<void> => (writing ??= writeUntilCurrent());
  const writeUntilCurrent = async (): Promise<void> => {
    try {
      do {
        const readers = logReaders.report();
        const content = JSON.stringify({ wallMs: Date.now(), readers } satisfies ReadersFile);
        await directory.write(basename(path), [Buffer.from(content)]);
        logReaders.persisted = readers;
      } while (isOutdated());
    } catch {
      // The disk is full or has failed. The other replicas will report the readers.
    }
    writing = null;
  };
  logReaders.onChange = () => void write();
  const timer = every(clock, WRITE_INTERVAL_MS, async () => {
    // After a restart, a purge needs to know which readers were active, even if the cluster was idle.
    const hasActiveReader = logReaders.report().some(({ agoMs }) => agoMs <= 3 * WRITE_INTERVAL_MS);
    if (hasActiveReader || isOutdated()) await write();
  });
  return {
    get idle() {
      return writing ?? Promise.resolve();
    },
    cancel() {
      timer.cancel();
      logReaders.onChange = () => {};
    },
  };
}

function positionsOf(readers: readonly ReaderReport[]): string {
  return JSON.stringify(readers.map(({ name, from }) => [name, from]));
}
