/**
 * The ports: the interfaces through which a replica reaches its log, state machine, network and trace. The host (the
 * program that runs the replica) implements them: the kvd daemon with LevelDB, WebSockets and pino, the simulator with
 * a virtual disk and network. References such as S6 are safety rules of PROTOCOL.md.
 *
 * A port completes through a callback, never through a promise, and completes synchronously only where that is
 * documented. The completion becomes an input of the replica. A replica has no clock, timer or randomness of its own.
 */
import type {
  ClusterId,
  ConfigurationAt,
  Identity,
  SlotEntry,
  WriteNumber,
  Persist,
  RecoveredLog,
  ReplicaId,
  Slot,
  Value,
} from '@kvd/paxos';
import type { ClusterMs } from '@kvd/protocol';
import type { Divergence, StateDigest } from './state/digest-voting.js';
import type { LogEvent } from './log-events.js';
import type { LeaderBallot } from './wire/batch.js';
import type { SlotStage, Step } from './step.js';

/**
 * The longest delay of `Transport.sendDelayed()`. It is also the most that a write is held up when a follower that the
 * leader relies on stalls.
 */
export const SEND_DELAY_MS = 10;

export type Done<T> = (error: Error | null, result: T) => void;

/** The acceptor's log. Every write is synced. At most one write is in flight at a time. */
export interface LogStore {
  /** What the last opening or reload found. */
  readonly recovered: RecoveredLog;
  /**
   * Writes a batch atomically, syncs it, and completes with its write number. It is called
   * again only after `done`. After an error, every write fails with the same error until reload().
   */
  write(batch: Persist, done: Done<WriteNumber>): void;
  /**
   * Reads entries from `fromSlot` through `throughSlot`, ascending and without gaps: as many as fit into
   * `bytesMax`, but at least one, and fewer or none where the log ends. It may also stop early, and does so before a
   * damaged entry. If the first one is damaged, that is an error.
   */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<SlotEntry[]>): void;
  /** Reads everything from disk again, as a new process would. Waits for a write that is in flight. */
  reload(done: Done<RecoveredLog>): void;
  close(done: Done<void>): void;
  /** If absent, damage is not repaired. */
  readonly maintenance?: LogMaintenance | undefined;
}

/** Checks and repairs the chosen slots of the log (WAL.md, "History"). */
export interface LogMaintenance {
  /** Like `LogStore.read()`, but it continues after damaged slots. A gap is a page of its own, without any slots. */
  scan(
    fromSlot: Slot,
    throughSlot: Slot,
    bytesMax: number,
    done: Done<ScannedPage>,
    source?: ReadSource,
  ): void;
  /** Replaces damaged slots by these copies, which are in ascending order. Those that are truncated are left out. */
  repair(copies: readonly SlotEntry[], done: Done<void>): void;
  /** Records soon that Paxos no longer needs the slots through this one, so that a start need not verify them. (L9) */
  markHistory(throughSlot: Slot): void;
}

/** `disk` bypasses the operating system's page cache, which hides damage on the medium. */
export type ReadSource = 'cache' | 'disk';

/** Remembers across restarts through which slot an unfinished pass of the scrubber has come. Both throw if the disk fails. */
export interface ScrubPosition {
  /** 0 if no pass is unfinished. */
  read(): Slot;
  write(slot: Slot): void;
}

export interface ScannedPage {
  /** The last slot that was looked at. If there was none, the one before the first. */
  readonly throughSlot: Slot;
  readonly entries: readonly SlotEntry[];
  readonly damaged: readonly DamagedSlot[];
  /** For a page of a sealed segment, which each repair writes anew: the last slot of that segment. */
  readonly segmentThrough?: Slot;
}

export interface DamagedSlot {
  readonly slot: Slot;
  /** The `checksumOfValue()` that a copy must have, or 0 if that is unknown too. */
  readonly checksum: number;
  readonly reason: string;
}

/**
 * The state that chosen commands are applied to. Its commands, results and snapshots are opaque to the log. Every state
 * machine applies slots and takes snapshots. The members of the other two groups are optional.
 */
export interface StateMachine extends Snapshotting, ApplyPacing, DivergenceDetails {
  /**
   * Applies the next slot; any other slot violates rule S6 and throws. It reads nothing but the state and the value,
   * and gives the same results on every replica.
   *
   * Returns one result for each command of a batch, in order, or none if the batch had no effect because its leader was
   * superseded. Returns null to yield to the event loop, and is then called with the same slot again.
   *
   * An ApplyError, from here or from prepare(), means a bug in the state machine. Any other error means that its disk
   * failed. After either, the state must be reloaded.
   */
  apply(slot: Slot, value: Value): readonly unknown[] | null;
  /** The last slot applied in memory; 0: the state is empty. */
  readonly appliedThrough: Slot;
  /** Cluster time (cluster-clock.ts). It advances with the timestamps of the applied batches. */
  readonly clusterMs: ClusterMs;
  /** The highest ballot of the applied batches. A batch of a lower ballot has no effect. */
  readonly leader: LeaderBallot;
  /** The applied configurations (member lists) that still govern later slots, ascending. (S9) */
  readonly configurations: readonly ConfigurationAt[];
  /**
   * A hash chain over all slots that were applied, 16 hex digits. The log compares it between replicas (S12), so it must
   * differ for good once two replicas have applied different values.
   */
  readonly stateHash: string;
}

/**
 * A snapshot is the state on disk at some slot. The log can be truncated through that slot, and a lagging peer gets the
 * snapshot instead. It may be incremental: a state in a database writes only what has changed since the last one.
 */
export interface Snapshotting {
  /** The slot of the latest snapshot that is on disk. */
  readonly durableThrough: Slot;
  /** Captures the state at the last applied slot for persistSnapshot(), and returns that slot. Applying continues. */
  captureSnapshot(): Slot;
  /** Writes what was captured, with its appliedThrough, in one atomic, synced step. One at a time. */
  persistSnapshot(done: Done<void>): void;
  /**
   * Opens a reader of the snapshot on disk, to send it to a peer. It takes no new one first, because that could put the
   * state on disk ahead of the log, which would be mistaken for an installed snapshot.
   */
  openSnapshot(done: Done<SnapshotReader>): void;
  /** Opens a writer for a peer's snapshot. The current state stays in use until finish() replaces it. (S10) */
  createInstaller(): SnapshotInstaller;
  /** Drops what is in memory and reads everything from disk again, as a new process would. */
  reload(done: Done<void>): void;
  /** True if so much has changed that the next snapshot should not wait for its timer. Read after each slot and tick. */
  readonly isSnapshotDue?: boolean;
  /** True if the state cannot continue from the log. */
  readonly needsPeerSnapshot?: boolean;
}

/** For a state that uses a disk while it applies. */
export interface ApplyPacing {
  /**
   * Loads the data that apply() will need and cannot read synchronously. If it returns true, apply() may be
   * called immediately. If it returns false, apply() may be called after `done`, and for no other slot before that.
   * `done` may be called synchronously.
   */
  prepare?(value: Value, done: Done<void>): boolean;
  /** How many changed records wait for a snapshot. Its growth measures the work of a slot. */
  readonly dirtyRecords?: number;
  /** True if apply() itself may write to disk. It then gets only slots that the log on disk records as chosen. */
  readonly persistsOnApply?: boolean;
}

/** Helps to find and describe a state that differs from those of other replicas. */
export interface DivergenceDetails {
  /**
   * For a state whose `stateHash` does not cover its contents: a hash of those. It is called about once a second, between
   * two slots. `isLatestSlot`: the log knows no later slot to be chosen.
   */
  hashContents?(isLatestSlot: boolean): ContentHash;
  /** A majority has had this state's digest after the slot. It may be called again for the same slot. */
  onAgreed?(slot: Slot, index: number, digest: StateDigest): void;
  /** The service's own number for the state, by which it describes a divergence. */
  readonly index?: number;
}

export interface SnapshotReader {
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];
  /** Reads the next chunk, or null after the last. */
  next(bytesMax: number, done: Done<Uint8Array | null>): void;
  close(): void;
}

export interface SnapshotInstaller {
  /** Fails with a SnapshotRefusedError if the snapshot is intact but unsuitable. */
  write(records: Uint8Array, done: Done<void>): void;
  /**
   * Checks the hash of the contents, then replaces the whole state in one synced step. After an error (damaged or
   * incomplete contents) the current state is kept. Otherwise appliedThrough and durableThrough are `slot`.
   *
   * A state that takes long to load calls `onStored` after the synced step, so that the log can continue meanwhile.
   * With a `divergence`, the current state is wrong, and no part of it may be kept because it seems to be up to date.
   */
  finish(slot: Slot, done: Done<void>, onStored?: () => void, divergence?: Divergence | null): void;
  abort(): void;
}

/**
 * What the table in state/state-trust.ts must remember across a restart:
 * - `state-copied`: the state is a copy of a peer's, on which no majority has agreed yet.
 * - `state-contested`: states differ, and no majority has decided yet.
 * - `contents-contested`: only hashes of the contents can decide that contest.
 * - `state-overruled`: the state is wrong, although its digest may match the majority's.
 * - `log-diverged`: the log has slots that are not the cluster's, and must be deleted.
 */
export type StateFlag =
  'state-copied' | 'state-contested' | 'contents-contested' | 'state-overruled' | 'log-diverged';

export interface StateFlags {
  has(flag: StateFlag): boolean;
  /** Synced. @throws if the disk fails */
  set(flag: StateFlag, value: boolean): void;
}

/** A replica to stay connected with. */
export interface PeerAddresses {
  readonly id: ReplicaId;
  /** HOST:PORT. */
  readonly address: string;
  /** Fallback addresses, tried in turn while the replica is not found. */
  readonly fallbacks?: readonly string[];
}

/** The network. Sending never blocks and may fail silently. Messages sent with send() arrive in order. */
export interface Transport {
  /**
   * Sends one or more encoded peer messages (peer-codec). Returns false if they were definitely not sent, because there
   * is no connection or too much is queued. True does not mean that they arrive. If `bytes` are pooled, the
   * transport retains them until it has written them, or copies them (BUFFERS.md). With `willFlush`, the caller
   * calls flush() before it returns, so nothing has to be scheduled for the end of the turn.
   */
  send(to: ReplicaId, bytes: Uint8Array, willFlush?: boolean): boolean;
  /**
   * Like send(), but the message may wait for up to SEND_DELAY_MS, to travel together with later ones. The order is
   * kept: the next send() to the same peer releases it.
   */
  sendDelayed(to: ReplicaId, bytes: Uint8Array): boolean;
  /** Sends now what send() has queued, and not at the end of this turn of the event loop. If absent, nothing is queued. */
  flush?(): void;
  /**
   * True if so much is in flight to this peer that further messages must queue. Always false for a peer whose release
   * does not support sendPriority().
   */
  isBacklogged(to: ReplicaId): boolean;
  /**
   * Sends an urgent message ahead of everything in flight. Returns false if it was not sent, for instance when nothing
   * else is in flight.
   */
  sendPriority(to: ReplicaId, bytes: Uint8Array): boolean;
  /** The peers from which a frame has begun to arrive since the last call, and is not complete. */
  peersWithPartialFrames(): readonly ReplicaId[];
  /** Sets the replicas to stay connected with. Called again when the configuration changes. */
  setPeers(peers: readonly PeerAddresses[]): void;
  /**
   * From now on, the handshake identifies this cluster, and requires that a peer belongs to it and supports its cluster
   * version.
   */
  setCluster(clusterId: ClusterId, clusterVersion: number): void;
  /**
   * True if a replica of another cluster was found at the peer's address, and the peer has not been found since. If
   * absent, always false.
   */
  isReplaced?(id: ReplicaId): boolean;
  /** Why peers ignore this replica, or '' if they do not. If absent, they never do. */
  whyMuted?(): string;
  /** Why there is no connection with the peer in both directions, as the end of "replica 2 …". Otherwise ''. */
  whyUnreachable?(id: ReplicaId): string;
  /** The address of a running member whose id this replica has too, or ''. */
  readonly duplicateIdAddress?: string;
}

/** What a transport reports to the replica. */
export interface TransportHandler {
  /**
   * Handles a frame and returns the number of messages in it. Throws KvdError(KVD_BAD_FRAME) if the bytes are not a
   * valid frame; the connection is then closed.
   */
  onPeerFrame(from: Identity, bytes: Uint8Array): number;
  /**
   * `clusterId` is the cluster that the peer knows, or '' if it knows none yet. `supportedVersion` is the highest
   * cluster version that it supports. `holdsUpgrade` is true if it was started with --hold-upgrade.
   */
  onPeerConnected(
    from: Identity,
    address: string,
    clusterId: ClusterId,
    supportedVersion: number,
    holdsUpgrade?: boolean,
  ): void;
  onPeerDisconnected(from: Identity): void;
  /** Does this replica lead, with a responsive quorum? */
  isLeading(): boolean;
  /**
   * Called when two processes have run on copies of the peer's data directory, and only one is left. The survivor does
   * not know what the other promised, so its votes must no longer count. (S5)
   */
  onDuplicateGone(from: Identity): void;
}

/** Records events, for operators and for the simulator. It never influences behavior. */
export interface Trace<Event extends string = LogEvent> {
  event(
    level: 'debug' | 'info' | 'warn' | 'error',
    name: Event,
    fields: Readonly<Record<string, unknown>>,
  ): void;
}

/**
 * Records the steps of the replica's work for observers. Unlike the replica, it has a clock. It never influences
 * behavior.
 */
export interface Recorder {
  /** True while there is an observer. Otherwise step() receives only elections, which are rare. */
  readonly isRecording: boolean;
  /** Sampling: should the steps of the next request be recorded? Called once for each request while isRecording. */
  shouldSampleRequest(): boolean;
  step(step: Step): void;
  /**
   * Records that a slot has reached this stage. It is called for every slot at all times, so it must be cheap.
   *
   * @param atMs the time of the event, if that is not now
   */
  mark(stage: SlotStage, slot: Slot, atMs?: number): void;
  /** Records the votes, besides its own, that this replica had counted when the slot was chosen. */
  recordVotes(slot: Slot, votes: readonly ReplicaId[]): void;
  nowMs(): number;
}

/** Returns numbers from 0 (inclusive) to 1. The host seeds the generator. */
export type Random = () => number;

export type ContentHash =
  /** `hex` has 16 digits. */
  | { readonly type: 'computed'; readonly hex: string }
  /** The state has no such hash. */
  | { readonly type: 'none' }
  /** The state has one, which has failed or cannot be computed now. */
  | { readonly type: 'unavailable' };
