/**
 * The view of the Paxos log for the code that copies it to archivers (`kvctl archive run`): GET /v1/log, which streams
 * it, and the archive spool, which keeps entries in files while an archiver is offline.
 */
import type { Slot } from '@kvd/paxos';
import { encodeLogItem } from '@kvd/recovery';
import type { LogStore } from '@kvd/log-core';
import type { ReplicaStatus } from '@kvd/store-service';

/** This replica's log, as seen by the code that copies it. */
export interface LogSource {
  readonly log: Pick<LogStore, 'read'>;
  /**
   * The range of chosen slots that the on-disk log holds: those after `truncatedThrough`, up to
   * `chosenThrough`.
   */
  readonly storedSlots: () => { readonly truncatedThrough: Slot; readonly chosenThrough: Slot };
  readonly status: () => Pick<ReplicaStatus, 'id' | 'clusterId' | 'ready'>;
  /** The version of kvd. */
  readonly version: string;
}

/** Encodes the header block that identifies the cluster and replica whose log follows. */
export function encodeOriginBlock({ status, version }: LogSource, firstSlot: Slot): Buffer {
  const { clusterId, id: replicaId } = status();
  return encodeLogItem({ type: 'origin', clusterId, replicaId, version, firstSlot });
}
