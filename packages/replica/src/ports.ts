/**
 * What a replica needs: a log, a state machine, a network and a trace. Each port has two implementations, for
 * kvd (LevelDB, ws, pino) and for the simulator (virtual disk, virtual network, trace).
 *
 * A port completes through a callback, never through a promise, and before its call returned only where it says so.
 * The completion becomes an input of the replica. A replica has no clock, no timer and no randomness of its own.
 */
import type {
  ClusterId,
  ConfigurationAt,
  Identity,
  LogEntry,
  MarkerNumber,
  Persist,
  RecoveredLog,
  ReplicaId,
  Slot,
  Value,
} from '@kvd/paxos';
import type {
  AuthReport,
  ClusterMs,
  CommandResult,
  Entry,
  GetRequest,
  HistoryBackRequest,
  HistoryPage,
  HistoryRequest,
  JobsPage,
  JobsRequest,
  JournalPage,
  JournalRequest,
  JournalsPage,
  JournalsRequest,
  LeaseId,
  LeasesPage,
  LeasesRequest,
  Need,
  Refusal,
  Revision,
  RevisionAt,
  RevisionAtRequest,
  RevisionEvents,
  RightsChange,
  ScanPage,
  ScanRequest,
  ScheduleTime,
  Timetable,
  TokenId,
} from '@kvd/protocol';
import type { SlotStage, Step } from './steps/step.js';
import type { LeaderBallot } from './wire/batch.js';

export type Done<T> = (error: Error | null, result: T) => void;

/** The acceptor's log. Every write is synced. One write is under way at a time. */
export interface LogStore {
  /** What the last opening or reload found. */
  readonly recovered: RecoveredLog;
  /**
   * Writes a batch atomically, syncs it, and answers with the number of its marker. It is called again only
   * after `done`. After an error, every write fails with the same error until reload.
   */
  write(batch: Persist, done: Done<MarkerNumber>): void;
  /**
   * Reads entries from `fromSlot` through `throughSlot`, ascending and without gaps: as many as fit into
   * `bytesMax`, but at least one, and fewer or none where the log ends. A damaged record is an error.
   */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<LogEntry[]>): void;
  /** Reads everything from disk again, as a new process would. Waits for a write that is under way. */
  reload(done: Done<RecoveredLog>): void;
  close(done: Done<void>): void;
}

/** The tokens in the state. */
export interface Rights {
  readonly enabled: boolean;
  /** Changes whenever a token or `enabled` does. */
  readonly version: number;
  /** How many commands have changed tokens, roles or `enabled`. The same on all replicas. */
  readonly changes: number;
  /** How often the token may ask in a second; 0: there is no limit. */
  rateOf(token: TokenId): number;
  /** The same for the bytes that it writes. */
  rateBytesOf(token: TokenId): number;
  /** Empty: there is no such token. */
  nameOf(token: TokenId): string;
  /** The cluster's time at which the next token ends; null: none does. */
  readonly nextEndMs: ClusterMs | null;
  /** What has changed since the last call. */
  takeNews(): readonly RightsChange[];
}

/** The key-value state, or whatever else commands act on. */
export interface StateMachine {
  /** The last slot applied in memory; 0: the state is empty. */
  readonly appliedThrough: Slot;
  /** The last slot whose effects are on disk. */
  readonly durableThrough: Slot;
  readonly revision: Revision;
  readonly clusterMs: ClusterMs;
  /** The highest ballot of the batches applied. A batch of a lower ballot does nothing. */
  readonly leader: LeaderBallot;
  /** Running hash of what was applied, 16 hex digits. */
  readonly stateHash: string;
  /** The applied configurations that S9 asks for at appliedThrough, ascending. */
  readonly configurations: readonly ConfigurationAt[];
  /** How many changed keys wait for a flush. */
  readonly dirtyKeys: number;
  /** About how many bytes the next flush writes. */
  readonly dirtyBytes: number;

  /**
   * Loads what apply() will read and cannot read synchronously (ranges). True: apply() may be called at once.
   * False: it may be called after `done`, and no other slot before. `done` may be called at once.
   */
  prepare(value: Value, done: Done<void>): boolean;
  /** Would prepare() have to load so much that it is better done before the command is proposed? */
  readsRanges(command: Uint8Array): boolean;
  /**
   * Loads it now, for a later prepare(). `done` gets an error result if the command would delete too much now;
   * null: it would not.
   */
  foresee(command: Uint8Array, done: (refusal: CommandResult | null) => void): void;
  /**
   * Applies the next slot; any other throws S6. It reads nothing but the state and the value, and gives the
   * same results on every replica. A command that it cannot read gets an error result.
   *
   * Returns one result for each command of a batch, in order; none if the batch did nothing because its
   * leader was overtaken.
   *
   * An ApplyError, from here or from prepare(), means a bug in the state machine. Any other error means that its disk
   * failed. After either, the state must be reloaded.
   */
  apply(slot: Slot, value: Value): readonly CommandResult[];

  /** Reads below this revision are refused. Above it, every change is known, but for the keys of programs. */
  readonly compactRevision: Revision;
  /** The same for these keys, whatever they are. An empty `to` means no upper bound. */
  compactRevisionOf(range: { readonly from: Uint8Array; readonly to: Uint8Array }): Revision;
  readonly marks: HistoryMarks;
  /** How much history is kept; 0: this bound does not apply. */
  readonly retention: { readonly keepRevisions: number; readonly keepMs: number };
  /**
   * What each slot since the last call did, in order. Empty unless `watchRevisions(true)` was called. After a
   * reload, revisions may come again.
   */
  takeRevisions(): readonly TakenRevision[];
  watchRevisions(wanted: boolean): void;
  readonly rights: Rights;
  /**
   * Why the token may not do something with these needs, as of the last applied slot; null: it may. `needs` is
   * not called while rights are off, or for an admin.
   */
  refusalOf(needs: () => readonly Need[], token: TokenId, wallMs: number): Refusal | null;
  auth(token: TokenId, wallMs: number, list: boolean): AuthReport;
  readonly hasLeases: boolean;
  /** Leases that have ended by `nowMs`, at most `max`. Their owners take turns. */
  dueLeases(nowMs: ClusterMs, max: number): readonly LeaseId[];

  /** Reads from memory or disk; throws if the record is damaged. */
  get(key: Uint8Array): Entry | null;
  /**
   * Reads of the past. Later changes do not show in them. KVD_COMPACTED and KVD_FUTURE_REVISION are the
   * reader's errors; any other means that the state failed.
   */
  getAt(request: GetRequest, done: Done<Entry | null>): void;
  /** One page, of now or of a revision. */
  scan(request: ScanRequest, done: Done<ScanPage>): void;
  history(request: HistoryQuery, done: Done<HistoryPage>): void;
  historyBack(request: HistoryBackQuery, done: Done<HistoryPage>): void;
  /** @param now what the clocks show now */
  revisionAt(request: RevisionAtRequest, now: Moment, done: Done<RevisionAt>): void;
  leases(request: LeasesRequest): LeasesPage;
  journal(request: JournalRequest, done: Done<JournalPage>): void;
  journals(request: JournalsRequest): JournalsPage;
  /** Null: there is none yet that the request waits for. takeJobNews() tells when to ask again. */
  jobs(request: JobsRequest): JobsPage | null;
  /**
   * What has happened since the last call to the workers and jobs that requests wait for, as waitsFor() names them.
   * Null: that is not known, because nobody waited, or the state was replaced. `isWanted`: does any request wait?
   */
  takeJobNews(isWanted: boolean): Iterable<string> | null;
  presenceOf(queue: string, worker: string): Presence;
  /** Queues that have work at this time without a change of their keys: a bounded amount, shared fairly among them. */
  queuesToTend(moment: Moment, isWanted?: ScheduleFilter): QueuesToTend;
  /** What the retention of journals does not cover at this time. `prefixes`: only that of these journals. */
  surplusOfJournals(nowMs: ClusterMs, prefixes?: readonly string[]): Iterable<Surplus>;

  /**
   * Freezes what is to be flushed, as of the last applied slot, and returns that slot. writeFrozen() writes
   * it.
   */
  freeze(): Slot;
  /** Writes what was frozen, with its appliedThrough, as one atomic, synced batch. One at a time. */
  writeFrozen(done: Done<void>): void;

  /**
   * Opens a reader of the state as it is on disk. Nothing is flushed for it: a copied state must not be ahead
   * of its log, because such a state counts as an installed snapshot.
   */
  openSnapshot(done: Done<SnapshotReader>): void;
  /** Opens a writer beside the present state, which stays in use until finish(). (S10) */
  createInstaller(): SnapshotInstaller;
  /** Drops what is in memory and reads everything from disk again, as a new process would. */
  reload(done: Done<void>): void;
  close(done: Done<void>): void;
}

export interface Moment {
  readonly clusterMs: ClusterMs;
  readonly wallMs: number;
}

export interface QueuesToTend {
  readonly queues: readonly string[];
  readonly schedules: readonly DueSchedule[];
}

/** A schedule that is due, or a new one, whose `atMs` is 0. */
export interface DueSchedule extends Omit<ScheduleTime, 'nextMs'> {
  readonly timetable: Timetable;
}

export type ScheduleFilter = (schedule: DueSchedule) => boolean;

/** Of a job worker. `absent`: it takes no jobs in any case, or the cluster version is too low to mark it as offline. */
export type Presence = 'online' | 'offline' | 'absent';

/** How far the history was at a moment. */
export interface HistoryMark {
  readonly revision: Revision;
  readonly clusterMs: ClusterMs;
  /** How many revisions there had been, and about how many bytes they take. Those that are compacted count, too. */
  readonly revisions: number;
  readonly bytes: number;
}

/** The marks for the keys of programs and for all others, ascending. The last one is of the latest change. */
export interface HistoryMarks {
  readonly others: readonly HistoryMark[];
  readonly programs: readonly HistoryMark[];
}

/** The entries of a journal below a number. */
export interface Surplus {
  /** The prefix of their keys. */
  readonly prefix: string;
  readonly before: number;
}

/** The changes of a revision, as watchers need them. */
export interface TakenRevision extends RevisionEvents {
  /**
   * Set if the revision did too much to be told at once. Then `events` is empty, and its changes within these
   * keys are read from the history.
   */
  readonly untold?: { readonly from: Uint8Array; readonly to: Uint8Array } | undefined;
}

/** A read of the history, the newest first. Each event has what the key held before. */
export type HistoryBackQuery = Pick<HistoryBackRequest, 'from' | 'to' | 'before' | 'limit'>;

export type HistoryQuery = Pick<HistoryRequest, 'from' | 'to' | 'start' | 'limit'> & {
  /** Adds to each event what the key had before. */
  readonly previous: boolean;
};

export interface SnapshotReader {
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];
  /** Gives the next chunk; null after the last. */
  next(bytesMax: number, done: Done<Uint8Array | null>): void;
  close(): void;
}

export interface SnapshotInstaller {
  write(records: Uint8Array, done: Done<void>): void;
  /**
   * Checks the hash of the contents, then replaces the whole state in one synced step. After an error
   * (damaged or incomplete contents) the present state stays. Otherwise appliedThrough and durableThrough are
   * `slot`.
   */
  finish(slot: Slot, done: Done<void>): void;
  abort(): void;
}

/** A replica to stay connected with. */
export interface PeerPlaces {
  readonly id: ReplicaId;
  /** HOST:PORT. */
  readonly address: string;
  /** Where else it may be. These are tried in turn while it is not found. */
  readonly others?: readonly string[];
}

/** The network. Sending never blocks and may fail silently. What send() sends arrives in this order. */
export interface Transport {
  /**
   * Sends one or more encoded peer messages (peer-codec). Returns false if they certainly did not leave, because
   * there is no connection or too much waits. True does not mean that they arrive.
   */
  send(to: ReplicaId, bytes: Uint8Array): boolean;
  /**
   * True if so much is on its way to this peer that more has to wait. False also for a peer of an early release,
   * to which nothing can be sent ahead.
   */
  isLate(to: ReplicaId): boolean;
  /**
   * Sends an urgent message past everything that is on its way. Returns false if it was not sent, as when
   * nothing else is on its way.
   */
  sendAhead(to: ReplicaId, bytes: Uint8Array): boolean;
  /** The peers from which a frame has begun to arrive since the last call, and is not complete. */
  arriving(): readonly ReplicaId[];
  /** Sets the replicas to stay connected with. Called again when the configuration changes. */
  setPeers(peers: readonly PeerPlaces[]): void;
  /**
   * From now on, the handshake names this cluster, and demands a peer that belongs to it and understands its
   * level.
   */
  setCluster(clusterId: ClusterId, level: number): void;
  /** Was a replica of another cluster found where the peer should be, and not yet the peer? Absent: never. */
  isReplaced?(id: ReplicaId): boolean;
  /** Why peers do not listen to this replica; empty: they do. Absent: they always do. */
  whyMuted?(): string;
}

/** What a transport reports to the replica. */
export interface TransportHandler {
  /**
   * Takes a frame and returns how many messages were in it. Throws KvdError(KVD_BAD_FRAME) if the bytes are
   * no frame; then the connection is closed.
   */
  onPeerFrame(from: Identity, bytes: Uint8Array): number;
  /**
   * `clusterId` is the cluster that the peer knows; empty: none yet. `level` is the level of the log that it
   * understands.
   */
  onPeerConnected(from: Identity, address: string, clusterId: ClusterId, level: number): void;
  onPeerDisconnected(from: Identity): void;
  /** Does this replica lead, with a quorum that answers? */
  isLeading(): boolean;
  /**
   * Two processes ran on copies of the peer's directory, and one is left. It lacks what the other has promised, so
   * its directory counts as lost. (S5)
   */
  onTwinGone(from: Identity): void;
}

/** Records what happens, for people and for the simulator. It never influences anything. */
export interface Trace {
  event(
    level: 'debug' | 'info' | 'warn' | 'error',
    name: string,
    fields: Readonly<Record<string, unknown>>,
  ): void;
}

/**
 * Records the steps of the replica's work, for those who watch it. It has the time, which a replica has not. It
 * never influences anything.
 */
export interface Recorder {
  /** Is anybody watching? If not, step() gets only elections, which are rare. */
  readonly isOn: boolean;
  /** May the steps of the next request be told? Asked once for each request while isOn. */
  wantsRequest(): boolean;
  step(step: Step): void;
  /**
   * Notes that a slot has reached this stage. It is called for every slot at all times, so it has to be cheap.
   *
   * @param revision that of the state, once the slot is applied
   * @param atMs when it was, if that is not now
   */
  mark(stage: SlotStage, slot: Slot, revision?: Revision, atMs?: number): void;
  /** Notes the votes, besides its own, that this replica had counted when the slot was chosen. */
  decided(slot: Slot, votes: readonly ReplicaId[]): void;
  nowMs(): number;
}

/** Returns numbers from 0 (inclusive) to 1. The owner seeds the generator. */
export type Random = () => number;
