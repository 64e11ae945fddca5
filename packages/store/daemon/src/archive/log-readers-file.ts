/**
 * The file `log-readers` in the data directory, which stores the position of each log reader: an archiver (`kvctl
 * archive run`) that copies the Paxos log. The replica retains the log from these positions on.
 */
import { readFileSync } from 'node:fs';
import { rename, writeFile } from 'node:fs/promises';
import { type Clock, every, type Timer } from '@kvd/host';
import type { LogReaders, ReaderReport } from './log-readers.js';

const WRITE_INTERVAL_MS = 5_000;

interface ReadersFile {
  /** When the file was written. The `agoMs` of each reader (time since it was last seen) is relative to this. */
  readonly wallMs: number;
  readonly readers: readonly ReaderReport[];
}

/**
 * Persists the readers across restarts: loads their file, and then keeps it up to date. The file may be stale, in which
 * case more of the log is retained.
 */
export function persistLogReaders(logReaders: LogReaders, path: string, clock: Clock): Timer {
  try {
    const { wallMs, readers } = JSON.parse(readFileSync(path, 'utf8')) as ReadersFile;
    const sinceMs = Math.max(0, Date.now() - wallMs);
    logReaders.merge(readers.map((reader) => ({ ...reader, agoMs: reader.agoMs + sinceMs })));
  } catch {
    // The file is missing or truncated. The other replicas will report the readers.
  }
  let written = '[]';
  return every(clock, WRITE_INTERVAL_MS, async () => {
    const readers = logReaders.report();
    const positions = JSON.stringify(readers.map(({ name, from }) => [name, from]));
    // After a restart, a purge needs to know which readers were active, even if the cluster was idle.
    if (positions === written && readers.every(({ agoMs }) => agoMs > 3 * WRITE_INTERVAL_MS)) return;
    try {
      await writeFile(`${path}.new`, JSON.stringify({ wallMs: Date.now(), readers } satisfies ReadersFile));
      await rename(`${path}.new`, path);
      written = positions;
    } catch {
      // The disk is full or has failed. The other replicas will report the readers.
    }
  });
}
