/** Wires up the retention of the Paxos log for archivers (`kvctl archive run`), which copy it to a backup. */
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import type { Replica } from '@kvd/store-service';
import { freeBytes, LogReaders, type LogSource, systemClock } from '@kvd/host';
import { ArchiveSpool } from '../archive/archive-spool.js';
import { readLog } from '../storage/read-log.js';
import type { DaemonContext } from './context.js';

export interface Archive {
  readonly source: LogSource;
  /** How far each archiver has copied the log. */
  readonly readers: LogReaders;
  /** Retains the log entries that archivers still need when they are offline for a long time. */
  readonly spool: ArchiveSpool;
}

/** Also makes the replica retain the part of its log that the archivers still need. */
export function createArchive({ options, state, version, log }: DaemonContext, replica: Replica): Archive {
  const { dataDirectory, snapshotSlots } = options;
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
    // Only the hash of the state on disk is known. A witness (a voter without state) stays at slot 0, and so spools nothing.
    checkpoint: () => {
      const { slot = 0, revision = 0, stateHash = '' } = state?.durable ?? {};
      return { slot, revision, stateHash };
    },
    read: (from, through, bytesMax) => readLog(slots, from, through, bytesMax),
  };
  const spool = new ArchiveSpool(join(dataDirectory, 'kept-log'), {
    ...source,
    isReady: () => replica.status().ready,
    readers,
    snapshotSlots,
    freeBytes: () => freeBytes(dataDirectory),
    clock: systemClock,
    nowMs: () => performance.now(),
    logEvent: (event, fields) => log('info', event, fields),
  });
  // A witness has no log readers.
  if (state !== null) {
    replica.logNeededFrom = () => spool.logNeededFrom;
    replica.activeArchiveNeedsFrom = () => spool.activeReadersNeedFrom;
  }
  return { source, readers, spool };
}
