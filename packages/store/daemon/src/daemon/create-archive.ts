/** Wires up the retention of the Paxos log for archivers (`kvctl archive run`), which copy it to a backup. */
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import type { Replica } from '@kvd/store-service';
import { freeBytes, LogReaders, type LogSource } from '@kvd/host';
import { ArchiveRetention } from '../archive/archive-retention.js';
import { LeftoverSpool } from '../archive/leftover-spool.js';
import { readLog } from '../storage/read-log.js';
import type { DaemonContext } from './context.js';

export interface Archive {
  readonly source: LogSource;
  /** How far each archiver has copied the log. */
  readonly readers: LogReaders;
  readonly retention: ArchiveRetention;
  readonly spool: LeftoverSpool;
}

/** Also makes the replica retain the part of its log that the archivers still need. */
export function createArchive(
  { options, directory, state, version, log }: DaemonContext,
  replica: Replica,
): Archive {
  const { dataDirectory } = options;
  const readers = new LogReaders(() => performance.now());
  const { slots } = replica.log.handle;
  const source: LogSource = {
    origin: () => ({
      clusterId: replica.status().clusterId,
      replicaId: replica.log.identity.replicaId,
      version,
    }),
    storedSlots: () => replica.log.heldSlots,
    holeThrough: (slot) => slots.holeThrough(slot),
    // Only the hash of the state on disk is known. A witness (a voter without state) stays at slot 0.
    checkpoint: () => {
      const { slot = 0, revision = 0, stateHash = '' } = state?.durable ?? {};
      return { slot, revision, stateHash };
    },
    read: (from, through, bytesMax) => readLog(slots, from, through, bytesMax),
  };
  const spool = new LeftoverSpool(join(dataDirectory, 'kept-log'), (reason) =>
    log('info', 'log-kept-no-more', { reason }),
  );
  const retention = new ArchiveRetention({
    readers,
    spool,
    deletedThrough: () => source.storedSlots().truncatedThrough,
    slotOfLast: (bytes) => directory.opened.log.slotOfLast(bytes),
    freeBytes: () => freeBytes(dataDirectory),
  });
  // A witness has no log readers.
  if (state !== null) {
    replica.logNeededFrom = () => retention.retainFrom;
    replica.activeArchiveNeedsFrom = () => retention.activeReadersNeedFrom;
  }
  return { source, readers, retention, spool };
}
