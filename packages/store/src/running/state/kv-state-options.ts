import { DEFAULT_SPAN_REVISIONS } from '../history/version-spans.js';
import { DEFAULT_APART_BYTES } from './kv-record.js';

export interface KvStateOptions {
  /** Size of the cache of records that are on disk (record-cache.ts). */
  readonly cacheBytes: number;
  /** Values of this size or more are stored apart (kv-record.ts); at least 1. Replicas may differ. */
  readonly apartBytes: number;
  /** From this many keys on, those of a range or a lease are deleted together (victims.ts). Default: 256. */
  readonly togetherKeys?: number;
  /** Revisions in a span of the history (version-spans.ts). Must never change for a directory. */
  readonly spanRevisions: number;
  /**
   * Where new versions of the past are written. `one-order` is what directories older than the first release
   * have (identity-file.ts); tests and the simulator use it.
   */
  readonly versions: 'spans' | 'one-order';
  /** False for a scratch copy, whose past nobody reads. Default: true. */
  readonly keepsHistory?: boolean;
  /** How many events a read of the history backwards reads before it asks its keys. Default: 4096. */
  readonly nearEvents?: number;
  /** How many keys a page of a count covers at most, or a few thousand more. Default: 250,000. */
  readonly countedKeys?: number;
  /** The highest level understood. Default: LEVEL. The simulator plays older programs with it. */
  readonly level?: number;
  /**
   * Only for `kvctl recover`, never for a replica: true where a request for an outcome stands in for a skipped command.
   * The stored error then says that the command was skipped.
   */
  readonly isSkipped?: (slot: number, index: number) => boolean;
}

export const DEFAULT_STATE_OPTIONS: KvStateOptions = {
  // Room for a million records of 100 B. LevelDB takes fifty times as long to read one. Memory is taken only
  // when it is needed.
  cacheBytes: 192 * 1024 * 1024,
  apartBytes: DEFAULT_APART_BYTES,
  spanRevisions: DEFAULT_SPAN_REVISIONS,
  versions: 'spans',
};
