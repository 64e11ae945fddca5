/** The tuning options of the state machine (kv-state.ts), and their defaults. */
import { DEFAULT_SPAN_REVISIONS } from './history/version-spans.js';
import { DEFAULT_OUT_OF_LINE_BYTES } from './kv/kv-record.js';

export interface KvStateOptions {
  /** Size of the cache of records that are on disk (record-cache.ts). */
  readonly cacheBytes: number;
  /** Values of this size or larger are stored separately (kv-record.ts). At least 1. May differ between replicas. */
  readonly outOfLineBytes: number;
  /**
   * The keys of a range or a lease are deleted in bulk (delete-set.ts) if there are at least this many. Default: 256.
   */
  readonly bulkDeleteKeysMin?: number;
  /**
   * The number of revisions in a span, an on-disk partition of the keys' earlier versions (version-spans.ts). Must
   * never change for a data directory.
   */
  readonly spanRevisions: number;
  /**
   * Where superseded versions are written. `one-order` sorts them by key alone. It is the layout of data directories
   * older than the first release (identity-file.ts); tests and the simulator use it.
   */
  readonly versionLayout: 'spans' | 'one-order';
  /** False for a scratch copy whose history is never read. Default: true. */
  readonly keepsHistory?: boolean;
  /** The number of events that a backward history read scans before it switches to a lookup by key. Default: 4096. */
  readonly initialScanEvents?: number;
  /**
   * The maximum number of keys that one page of a count covers; it may be exceeded by a few thousand. Default: 250,000.
   */
  readonly countPageKeysMax?: number;
  /**
   * The highest supported cluster version. Default: CLUSTER_VERSION. The simulator uses it to emulate older releases.
   */
  readonly supportedVersion?: number;
  /** Only for tests, because all replicas must agree on it. Default: STORED_RESULTS_BYTES_MAX. */
  readonly storedResultsBytesMax?: number;
  /**
   * Only for `kvctl recover`, never for a replica. A recovery may skip commands of the log. It replaces each with a
   * placeholder, an outcome query, which stores an error for clients that retry the command. This function returns true
   * if the command at `index` in the slot is such a placeholder, so that the error can say that it was skipped.
   */
  readonly isSkipped?: (slot: number, index: number) => boolean;
}

export const DEFAULT_STATE_OPTIONS: KvStateOptions = {
  // Enough for a million 100-byte records. Reading one from LevelDB takes fifty times as long. Memory is allocated only
  // when it is needed.
  cacheBytes: 192 * 1024 * 1024,
  outOfLineBytes: DEFAULT_OUT_OF_LINE_BYTES,
  spanRevisions: DEFAULT_SPAN_REVISIONS,
  versionLayout: 'spans',
};
