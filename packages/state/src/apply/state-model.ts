/**
 * The replicated state as it is held in memory: the keyspace, the tables, the queue indexes and the position in the log.
 * slot-applier.ts changes it, the read requests of each feature query it, and kv-state.ts flushes it.
 */
import type { ConfigurationAt, Slot } from '@kvd/paxos';
import {
  type ClusterMs,
  HISTORY_LEVEL,
  KvdError,
  LEVEL,
  overlapsSystemKeys,
  type Revision,
  TIMES_LEVEL,
} from '@kvd/protocol';
import type { LeaderBallot } from '@kvd/replica';
import type { Hash64, OrderedStore, Steps } from '@kvd/storage';
import type { RightsTable } from '../auth/auth-table.js';
import { PermissionChecker } from '../auth/permission-checker.js';
import { CompactedRevision } from '../history/compacted-revision.js';
import { VersionSpans } from '../history/version-spans.js';
import type { JournalTable } from '../journal/journal-table.js';
import type { KeyStringRange } from '../kv/key-range.js';
import { KeySpace } from '../kv/key-space.js';
import type { KvStateOptions } from '../kv-state-options.js';
import type { LeaseTable } from '../lease/lease-table.js';
import type { LoadedState, Tables } from '../persistence/state-loader.js';
import { type Retention, type StateHead, stateKey } from '../persistence/state-records.js';
import type { QueueTable } from '../queue/queue-table.js';
import type { IdempotencyTable } from '../session/idempotency-table.js';
import type { SessionTable } from '../session/session-table.js';
import { levelAt } from './configurations.js';

export class StateModel {
  readonly generation: number;
  readonly space: KeySpace;
  /** Where earlier versions are stored on disk. */
  readonly spans: VersionSpans;
  readonly compactedRevision = new CompactedRevision();
  readonly sessions: SessionTable;
  readonly idempotency: IdempotencyTable;
  readonly leases: LeaseTable;
  readonly rights: RightsTable;
  readonly journals: JournalTable;
  readonly queues: QueueTable;
  readonly judge: PermissionChecker;
  appliedThrough: Slot;
  clusterMs: ClusterMs;
  compactRevision: Revision;
  /** The compact revision of the system keyspace. It applies if it is higher than `compactRevision`. */
  programsCompactRevision: Revision;
  retention: Retention;
  configurations: readonly ConfigurationAt[];
  /** The highest ballot of any applied batch. */
  leader: LeaderBallot;
  readonly runningHash: Hash64;
  /** The highest cluster version that this build supports. */
  readonly level: number;
  /** The cluster version at the slot being applied. */
  slotLevel = 0;

  /** Everything in the state except the keys. */
  readonly tables: Tables;

  constructor(
    readonly store: OrderedStore,
    { head, tables, queues }: LoadedState,
    options: KvStateOptions,
  ) {
    const { sessions, idempotency, leases, rights, journals } = tables;
    this.tables = tables;
    this.generation = head.generation;
    this.sessions = sessions;
    this.idempotency = idempotency;
    this.leases = leases;
    this.rights = rights;
    this.journals = journals;
    this.judge = new PermissionChecker(rights, sessions, leases);
    this.space = new KeySpace(store, head, leases, rights.accounts, options);
    this.queues = queues;
    this.spans = new VersionSpans(options.spanRevisions, options.versions);
    for (const { hash } of tables.all) this.space.hash.subtract(hash);
    this.appliedThrough = head.appliedThrough;
    this.clusterMs = head.clusterMs;
    this.rights.clusterMs = head.clusterMs;
    this.compactRevision = head.compactRevision;
    this.programsCompactRevision = head.programsCompactRevision;
    this.retention = head.retention;
    this.configurations = head.configurations;
    this.leader = head.leader;
    this.runningHash = head.runningHash.clone();
    this.level = options.level ?? LEVEL;
  }

  get revision(): Revision {
    return this.space.revision;
  }

  contentHash(): Hash64 {
    return this.tables.hashWith(this.space.hash);
  }

  /** Reads the on-disk record under a logical key. */
  readonly onDisk = (logical: Buffer): Buffer | undefined =>
    this.store.get(stateKey(this.generation, logical));

  /** @throws KvdError KVD_FUTURE_REVISION, KVD_COMPACTED: the range cannot be read as of this revision */
  checkRevision(revision: Revision, range: KeyStringRange): void {
    if (revision > this.revision) {
      const message = `revision ${revision} was asked for, but this replica is at ${this.revision}`;
      throw new KvdError('KVD_FUTURE_REVISION', message);
    }
    const oldest = this.compactRevisionOf(range);
    if (revision < oldest) throw compacted(revision, oldest);
  }

  /**
   * Runs a read as of a revision. If the revision is compacted during the read, that error replaces any other, since it
   * explains them.
   * @throws as checkRevision()
   */
  *asOf<T>(revision: Revision, range: KeyStringRange, read: Steps<T>): Steps<T> {
    this.checkRevision(revision, range);
    try {
      return yield* read;
    } finally {
      this.checkRevision(revision, range);
    }
  }

  /** Reads of this range below the returned revision are rejected, because their results could be incomplete. */
  compactRevisionOf(range: KeyStringRange): Revision {
    const { compactRevision, programsCompactRevision } = this;
    return overlapsSystemKeys(range) ? Math.max(compactRevision, programsCompactRevision) : compactRevision;
  }

  /** True if this revision's changes to system keys may have been compacted, even though its other changes were not. */
  mayLack(revision: Revision): boolean {
    return revision <= this.programsCompactRevision;
  }

  /**
   * Returns the current head of the state. The fields that describe the on-disk history are taken from the existing
   * head.
   */
  head({ kept, programsFrom }: StateHead): StateHead {
    const { generation, appliedThrough, revision, clusterMs, configurations, compactRevision, retention } =
      this;
    const { others, programs } = this.space.meters;
    // Members on a lower cluster version would not understand the marks.
    const hasMarks = this.levelAt(appliedThrough + 1) >= HISTORY_LEVEL;
    const marks = {
      others: hasMarks ? [...others.marks] : [],
      programs: hasMarks ? [...programs.marks] : [],
    };
    return {
      generation,
      appliedThrough,
      revision,
      programsCompactRevision: this.programsCompactRevision,
      programsFrom,
      marks,
      clusterMs,
      runningHash: this.runningHash.clone(),
      contentHash: this.contentHash(),
      keys: this.space.keys,
      configurations,
      compactRevision,
      retention,
      kept,
      leader: this.leader,
    };
  }

  /** The cluster version that determines which commands take effect in a slot. */
  levelAt(slot: Slot): number {
    return Math.min(this.level, levelAt(this.configurations, slot));
  }

  /** The cluster time to record in the history. 0 if members running earlier releases could not read it. */
  get historyClusterMs(): ClusterMs {
    return this.slotLevel >= TIMES_LEVEL ? this.clusterMs : 0;
  }
}

/** The error for a read below the compact revision. */
export function compacted(revision: Revision, oldest: Revision): KvdError {
  const message = `revision ${revision} is compacted, the oldest that can be read is ${oldest}`;
  return new KvdError('KVD_COMPACTED', message);
}
