/** What the archiver needs from the program that runs it, and from the service whose log it archives. */
import type { Slot, Value } from '@kvd/paxos';
import type { ArchiveReader } from '../files/verify-archive.js';

/** The response of a replica to GET /v1/status, or why there is none. */
export interface StatusReport {
  readonly address: string;
  readonly reachable: boolean;
  /** Why it is unreachable, else empty. */
  readonly error: string;
  /** True if a replica of kvd/log has refused the request, as it does without `admin: true` or a replica's certificate. */
  readonly isRefusedByLog?: boolean;
  /** Empty if it is unreachable. */
  readonly status: Readonly<Record<string, unknown>>;
}

/** Sends HTTP requests to replicas, with the credentials of the archiver. */
export interface ReplicaClient {
  /** Reports on these addresses, and on every member that one of them lists. */
  statuses(addresses: readonly string[]): Promise<readonly StatusReport[]>;
  /** Yields the whole body of a GET. @throws KvdError if the replica rejects the request; any error without `syscall` if the transfer fails */
  download(address: string, path: string, signal: AbortSignal): AsyncIterable<Buffer>;
  post(address: string, path: string, signal: AbortSignal): Promise<unknown>;
}

/** Prints an event for the operator: its name and `fields` in JSON output, or else `message`. */
export type ReportArchiveEvent = (
  event: string,
  fields: Readonly<Record<string, unknown>>,
  message: string,
) => Promise<void>;

export interface ArchivedService extends ArchiveReader {
  /** What the service's users call a revision. */
  readonly revisionName: 'revision' | 'index';
  /** Null if the service never removes anything from the past. */
  readonly purges: PurgeHooks | null;
}

/** Lets a service remove data from the files that are already archived. */
export interface PurgeHooks {
  /** The slots through this one were purged, and must not be archived again. */
  readonly purgedThroughSlot: Slot;
  /** Called before the entry is written. Returns true if it must not wait for more entries. */
  onEntry(slot: Slot, value: Value): Promise<boolean>;
  /** Called about once a second. Returns why a base backup after the one at this slot is needed, or ''. */
  newBaseReason(baseSlot: Slot): Promise<string>;
  /** Called before a verified base backup gets its name. Returns false if it is not worth keeping. */
  acceptBase(slot: Slot, chunks: AsyncIterable<Buffer>, reason: string): Promise<boolean>;
  /** True if purge() has work to do, given that the newest base backup is at this slot. */
  isDue(baseSlot: Slot): boolean;
  /** Rebuilds the service's files without data that are damaged or missing. Returns their names. */
  repair(): Promise<readonly string[]>;
  /** Never runs during the archive's maintenance, and never rejects. */
  purge(): Promise<{ readonly needsBase: boolean }>;
}
