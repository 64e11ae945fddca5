/** A promise-based read of the replicated log. */
import type { SlotEntry, Slot } from '@kvd/paxos';
import type { LogStore } from '@kvd/log-core';
import { asPromise } from '@kvd/storage';

/** Reads about `bytesMax` of log entries from slot `from` on, and at least one if the log contains slot `from`. */
export function readLog(
  log: Pick<LogStore, 'read'>,
  from: Slot,
  through: Slot,
  bytesMax: number,
): Promise<readonly SlotEntry[]> {
  return asPromise((done) => log.read(from, through, bytesMax, done));
}
