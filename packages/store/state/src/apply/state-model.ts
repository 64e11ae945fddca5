/**
 * The replicated state as it is held in memory: the keyspace, the tables, the queue indexes and the position in the
 * log. slot-applier.ts changes it, the read requests of each feature query it, and kv-state.ts flushes it.
 *
 * The tables hold what is not a key: sessions, idempotency keys, leases, auth data and journals (append-only streams).
 * The system keyspace is the keys below `kvd/`, such as jobs and locks; its history is compacted separately from that
 * of other keys. The cluster version is the feature level that all members support.
 */
import type { ConfigurationAt, Slot } from '@kvd/paxos';
import {
  type ClusterMs,
  KvdError,
  CLUSTER_VERSION,
  overlapsSystemKeys,
  type Revision,
  supports,
} from '@kvd/store-protocol';
import { type LeaderBallot, clusterVersionAt } from '@kvd/log-core';
import type { Hash64, OrderedStore, Coroutine } from '@kvd/storage';
import type { AuthTable } from '../auth/auth-table.js';
import { PermissionChecker } from '../auth/permission-checker.js';
import type { ErasureTable } from '../erasure/erasure-table.js';
import type { ExpiryTable } from '../expiry/expiry-table.js';
import { VersionSpans } from '../history/version-spans.js';
import type { JournalTable } from '../journal/journal-table.js';
import type { KeyStringRange } from '../kv/key-range.js';
import { KeySpace } from '../kv/key-space.js';
import type { KvStateOptions } from '../kv-state-options.js';
import type { LeaseTable } from '../lease/lease-table.js';
import type { LoadedState, Tables } from '../persistence/state-loader.js';
import { type Retention, type StateHead, stateKey } from '../persistence/state-records.js';
import type { QueueTable } from '../queue/queue-table.js';
import { ResultStore } from '../result-store/result-store.js';
import { IdempotencyTable } from '../session/idempotency-table.js';
import { SessionPager } from '../session/session-pager.js';
import type { SessionTable } from '../session/session-table.js';

export class StateModel {
  /** The number that prefixes this state's keys on disk. Each installed snapshot gets a new one (state-records.ts). */
  readonly generation: number;
  readonly keySpace: KeySpace;
  /** Locates the superseded versions of keys on disk, for reads at past revisions. */
  readonly spans: VersionSpans;
  readonly sessions: SessionTable;
  readonly sessionPager: SessionPager = new SessionPager(this);
  readonly results: ResultStore;
  readonly idempotency: IdempotencyTable;
  readonly leases: LeaseTable;
  readonly auth: AuthTable;
  readonly journals: JournalTable;
  readonly erasures: ErasureTable;
  readonly expiry: ExpiryTable;
  readonly queues: QueueTable;
  readonly permissionChecker: PermissionChecker;
  appliedThrough: Slot;
  /** Cluster time: the replicated clock, advanced by the leader, by which leases and sessions expire. */
  clusterMs: ClusterMs;
  /** Where the state was when it was loaded. It differs between replicas, so apply must not read it. */
  readonly loadedAt: { readonly revision: Revision; readonly clusterMs: ClusterMs };
  compactRevision: Revision;
  /** The compact revision of the system keyspace. It applies if it is higher than `compactRevision`. */
  systemCompactRevision: Revision;
  /** How much history to keep. */
  retention: Retention;
  isRetentionSizeLimited: boolean;
  /** The membership configuration in effect for the next slot, and all later ones. */
  configurations: readonly ConfigurationAt[];
  /** The highest ballot of any applied batch. */
  leader: LeaderBallot;
  /** A hash chain over all applied slots, which replicas compare to detect divergence. */
  readonly runningHash: Hash64;
  /** The highest cluster version that this build supports. */
  readonly supportedVersion: number;
  /** The cluster version at the slot being applied. */
  slotClusterVersion = 0;

  /** Everything in the state except the keys. */
  readonly tables: Tables;

  constructor(
    readonly store: OrderedStore,
    { head, tables, queues }: LoadedState,
    options: KvStateOptions,
  ) {
    const { sessions, leases, auth, journals } = tables;
    this.tables = tables;
    this.generation = head.generation;
    this.sessions = sessions;
    this.results = new ResultStore(tables.results, this, options.storedResultsBytesMax);
    this.idempotency = new IdempotencyTable(this.results, tables.memoryIdempotency);
    this.leases = leases;
    this.auth = auth;
    this.journals = journals;
    this.expiry = tables.expiry;
    this.erasures = tables.erasures;
    auth.accounts.erasureUsageOf = (owner) => this.erasures.usageOf(owner);
    this.permissionChecker = new PermissionChecker(auth, sessions, leases);
    this.keySpace = new KeySpace(store, head, leases, auth.accounts, options, tables.expiry);
    this.queues = queues;
    journals.readFromDisk = this.readFromDisk;
    queues.onEmpty = (prefix) => journals.onQueueEmpty(prefix);
    this.spans = new VersionSpans(options.spanRevisions, options.versionLayout);
    // The stored content hash covers keys and tables. Subtracting the tables leaves the hash of the keys alone.
    for (const { hash } of tables.all) this.keySpace.hash.subtract(hash);
    this.appliedThrough = head.appliedThrough;
    this.clusterMs = head.clusterMs;
    this.loadedAt = { revision: head.revision, clusterMs: head.clusterMs };
    this.auth.clusterMs = head.clusterMs;
    this.compactRevision = head.compactRevision;
    this.systemCompactRevision = head.systemCompactRevision;
    this.retention = head.retention;
    this.isRetentionSizeLimited = head.isRetentionSizeLimited;
    this.configurations = head.configurations;
    this.leader = head.leader;
    this.runningHash = head.runningHash.clone();
    this.supportedVersion = options.supportedVersion ?? CLUSTER_VERSION;
    queues.setClusterVersionOfReads(this.clusterVersionAt(this.appliedThrough + 1));
  }

  get revision(): Revision {
    return this.keySpace.revision;
  }

  /** An order-independent hash of all keys and tables. */
  contentHash(): Hash64 {
    return this.tables.hashWith(this.keySpace.hash);
  }

  /** Reads an on-disk record by its key without the generation prefix. */
  readonly readFromDisk = (unprefixedKey: Buffer): Buffer | undefined =>
    this.store.get(stateKey(this.generation, unprefixedKey));

  /** @throws KvdError KVD_FUTURE_REVISION, KVD_COMPACTED: the range cannot be read as of this revision */
  checkRevision(revision: Revision, range: KeyStringRange): void {
    if (revision > this.revision) {
      const message = `cannot read revision ${revision}: this replica is at ${this.revision}`;
      throw new KvdError('KVD_FUTURE_REVISION', message);
    }
    const oldest = this.compactRevisionOf(range);
    if (revision < oldest) throw compactedError(revision, oldest);
  }

  /**
   * Runs a read as of a revision. If the revision is compacted during the read, KVD_COMPACTED replaces the read's
   * result or error, because the compaction may have deleted records that the read needed.
   *
   * @throws as checkRevision()
   */
  *asOf<T>(revision: Revision, range: KeyStringRange, read: Coroutine<T>): Coroutine<T> {
    this.checkRevision(revision, range);
    try {
      return yield* read;
    } finally {
      this.checkRevision(revision, range);
    }
  }

  /** Reads of this range below the returned revision are rejected, because their results could be incomplete. */
  compactRevisionOf(range: KeyStringRange): Revision {
    const { compactRevision, systemCompactRevision } = this;
    return overlapsSystemKeys(range) ? Math.max(compactRevision, systemCompactRevision) : compactRevision;
  }

  /** True if this revision's changes to system keys may have been compacted, even though its other changes were not. */
  mayLackSystemEvents(revision: Revision): boolean {
    return revision <= this.systemCompactRevision;
  }

  /**
   * Builds the head: the metadata record that each flush writes (state-records.ts). The fields that describe the
   * on-disk history are taken from the existing head.
   */
  head({ retainedHistory, systemHistoryFrom, vacuumedRevision }: StateHead): StateHead {
    const { generation, appliedThrough, revision, clusterMs, configurations, compactRevision, retention } =
      this;
    const { user, system } = this.keySpace.meters;
    // Marks are samples of the history's size (history-meter.ts). Releases older than capability `system-history` would
    // not understand them.
    const hasMarks = supports(this.clusterVersionAt(appliedThrough + 1), 'system-history');
    const marks = {
      user: hasMarks ? [...user.marks] : [],
      system: hasMarks ? [...system.marks] : [],
    };
    return {
      generation,
      appliedThrough,
      revision,
      systemCompactRevision: this.systemCompactRevision,
      systemHistoryFrom,
      marks,
      clusterMs,
      runningHash: this.runningHash.clone(),
      contentHash: this.contentHash(),
      keys: this.keySpace.keyCount,
      configurations,
      compactRevision,
      retention,
      isRetentionSizeLimited: this.isRetentionSizeLimited,
      retainedHistory,
      vacuumedRevision,
      leader: this.leader,
    };
  }

  /** The cluster version that determines which commands take effect in a slot. */
  clusterVersionAt(slot: Slot): number {
    return Math.min(this.supportedVersion, clusterVersionAt(this.configurations, slot));
  }

  /** The cluster time to record in the history. 0 if members running earlier releases could not read it. */
  get historyClusterMs(): ClusterMs {
    return supports(this.slotClusterVersion, 'time-index') ? this.clusterMs : 0;
  }
}

/** The error for a read below the compact revision. */
export function compactedError(revision: Revision, oldest: Revision): KvdError {
  const message = `revision ${revision} is compacted, the oldest that can be read is ${oldest}`;
  return new KvdError('KVD_COMPACTED', message);
}
