/** Wires up the retention of the Paxos log for archivers (`kvctl archive run`), which copy it to a backup. */
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import type { LogSlots } from '@kvd/log-core';
import type { Replica } from '@kvd/store-service';
import type { KvState } from '@kvd/state';
import { freeBytes, systemClock } from '@kvd/host';
import { ArchiveSpool } from '../archive/archive-spool.js';
import { LogReaders } from '../archive/log-readers.js';
import type { LogSource } from '../archive/log-source.js';
import type { DaemonContext } from './context.js';

export interface Archive {
  readonly source: LogSource & { readonly state: KvState | null; readonly log: LogSlots };
  /** How far each archiver has copied the log. */
  readonly readers: LogReaders;
  /** Retains the log entries that archivers still need when they are offline for a long time. */
  readonly spool: ArchiveSpool;
}

/** Also makes the replica retain the part of its log that the archivers still need. */
export function createArchive({ options, state, version, log }: DaemonContext, replica: Replica): Archive {
  const { dataDirectory, snapshotSlots } = options;
  const readers = new LogReaders(() => performance.now());
  const source: Archive['source'] = {
    state,
    log: replica.log.handle.slots,
    storedSlots: () => replica.log.heldSlots,
    status: () => replica.status(),
    version,
  };
  const spool = new ArchiveSpool(join(dataDirectory, 'kept-log'), {
    ...source,
    // A witness (a voter without state) stays at slot 0, and so spools nothing.
    state: state ?? { durable: { slot: 0, revision: 0, stateHash: '' } },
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
