/**
 * The watch hub delivers changes to the watchers of their keys: every event from the requested revision on, in order
 * and exactly once. Replica drives it (open, onRevisions after applying, tick, …); it has no timer of its own.
 *
 * The "state" is this replica's key-value state machine, and the "history" is its record of past events on disk. A
 * watcher is one open watch. Its **position** is a revision and an event index within that revision: everything before
 * it was delivered, or is not wanted. The watchers of one key range form a **group**. `dispatchedThrough` is the last
 * revision that the hub has dispatched. A watcher is
 *
 *     live     if its position is above `dispatchedThrough`. onRevisions() delivers new events to it. Its position
 *              may be far above, because a watch may request future revisions, for instance if it resumes from a
 *              replica that is further ahead.
 *     behind   otherwise. It catches up from the recent revisions in memory, or from pages of the history, until
 *              its position is above `dispatchedThrough`. Nothing is kept in memory for it alone.
 *
 * Why nothing is lost or delivered twice:
 *
 * 1. Events are delivered only by onRevisions() and by catching up. Both deliver the events from the position on, in
 *   order, and advance the position past the last one. Events below the position are skipped, so a revision that is
 *   repeated after the state was reloaded from disk is not delivered again.
 * 2. A page of the history ends at its `next` cursor, or else at the revision that the state had when the page was
 *   read. The position advances exactly there. Later events are in the next page, or arrive with onRevisions().
 * 3. While there is a watcher, the state's takeRevisions() returns every new revision, without gaps. The exception is
 *   an installed snapshot, which skips revisions. Watchers that need those revisions stop being live: they read the
 *   history, or end if it is compacted there.
 *
 * Backpressure: while more than 1 MiB is buffered for a client, its watchers with pending events are stalled, and are
 * notified of that once. They resume when the client has read half of it, and are ended if that takes more than 60 s.
 * So a slow client costs a bounded buffer, and does not affect other clients.
 */
import {
  type ErrorCode,
  hasCapacityFor,
  type HistoryPage,
  type HistoryPosition,
  UsageByOwner,
  NO_TOKEN,
  type Revision,
  type RevisionEvents,
  type TokenId,
  WATCHES_MAX,
  type WatchRequest,
} from '@kvd/store-protocol';
import type { WatchSink } from '../api.js';
import type { ErasureState, KvStateMachine } from '../ports.js';
import type { KvRequest } from '../requests/kv-request.js';
import { WatchClient, Watcher, type WatchGroup } from './watcher.js';
import { hasCode, WatchReads } from './watch-reads.js';
import {
  type PositionedEvent,
  changesOfPage,
  changesSince,
  keyOf,
  type EventChunk,
  SharedEventChunks,
} from './watch-messages.js';
import { WatchRanges } from './watch-ranges.js';
import { type CurrentRevisionResult, type CurrentRevisionError, WatchStarts } from './watch-starts.js';
import { ProgressSchedule } from './progress-schedule.js';
import { SlowClients } from './slow-clients.js';
import { RecentRevisions } from './recent-revisions.js';
import { MissedChanges } from './missed-changes.js';
import type { Trace } from '../log-events.js';

/** A watcher without events gets a progress notification at about this interval. */
const PROGRESS_MS = 5_000;

export interface WatchHubOptions {
  /** The interval at which `tick()` is called. */
  readonly tickMs?: number;
  readonly watchesMax?: number;
  /** How long watches stay open without a leader. Defaults to forever. */
  readonly leaderlessMs?: number;
  /** Asks the leader for the cluster's current revision. If absent, this replica's own revision is used. */
  readonly requestCurrentRevision?: (callback: (startRevision: CurrentRevisionResult) => void) => void;
  /** The history could not be read, so the state has failed. */
  readonly onStateFailure?: (error: Error) => void;
}

export type WatchedState = Pick<
  KvStateMachine,
  'revision' | 'compactRevisionOf' | 'takeRevisions' | 'watchRevisions' | 'history'
> & { readonly erasures: Pick<ErasureState, 'lastId'> };

interface WatchEndReason {
  readonly code: ErrorCode;
  readonly message: string;
}

export class WatchHub {
  /** The clients that have watches. A sink is the connection on which a client receives its watch messages. */
  private readonly clients = new Map<WatchSink, WatchClient>();
  private readonly slowClients: SlowClients;
  /** Watchers whose read of the history failed temporarily, and is retried at the next tick. */
  private readonly retrying = new Set<Watcher>();
  private readonly ranges = new WatchRanges();
  private readonly recentRevisions = new RecentRevisions(() => this.state.erasures.lastId);
  private readonly historyReads: WatchReads;
  /** Decides which watchers are due for a progress notification. */
  private readonly progress: ProgressSchedule;
  /** Determines the start revision of watches that were opened without one. */
  private readonly starts: WatchStarts;
  /** Set only during `onStartRevision()`: the changes since the revision at which several watchers start together. */
  private sharedMissedChanges: MissedChanges | null = null;
  private readonly watchesMax: number;
  private readonly leaderlessTicksMax: number;
  private readonly onStateFailure: (error: Error) => void;
  /** The last revision that was dispatched to the live watchers. */
  private dispatchedThrough: Revision = 0;
  private watchCount = 0;
  /** Counts the watches of each auth token. */
  private readonly watchesByToken = new UsageByOwner();
  private leaderlessTicks = 0;
  private stopped = false;

  constructor(
    private readonly state: WatchedState,
    private readonly tracer: Trace,
    {
      tickMs = 20,
      watchesMax = WATCHES_MAX,
      leaderlessMs = Number.POSITIVE_INFINITY,
      requestCurrentRevision = (callback) =>
        callback({ type: 'revision', revision: state.revision, wasRetried: false }),
      onStateFailure = () => {},
    }: WatchHubOptions = {},
  ) {
    this.watchesMax = watchesMax;
    this.leaderlessTicksMax = Math.ceil(leaderlessMs / tickMs);
    this.onStateFailure = onStateFailure;
    this.starts = new WatchStarts(
      () => state.revision,
      requestCurrentRevision,
      (watchers, startRevision) => this.onStartRevision(watchers, startRevision),
    );
    this.progress = new ProgressSchedule(Math.ceil(PROGRESS_MS / tickMs));
    this.slowClients = new SlowClients(tickMs, {
      resume: (watcher) => this.advance(watcher),
      onWait: (watcher) => this.endIfCompacted(watcher),
      onBehind: notifyBehind,
      onTooSlow: ({ stalled }, message) => {
        this.tracer.event('warn', 'watch-too-slow', { watches: stalled.size, message });
        for (const watcher of stalled) this.end(watcher, { code: 'KVD_WATCH_TOO_SLOW', message });
      },
    });
    this.historyReads = new WatchReads(state, {
      mayRead: (watcher) => this.mayRead(watcher),
      onPage: (watchers, page) => this.onPage(watchers, page),
      onReadFailed: (watchers, error) => this.onReadFailed(watchers, error),
    });
  }

  /** The number of open watches. */
  get size(): number {
    return this.watchCount;
  }

  /** Opens a watch. A `fromRevision` of 0 means "from now": the start is then determined later (watch-starts.ts). */
  open(sink: WatchSink, watchId: number, request: WatchRequest): void {
    const fromRevision = request.fromRevision === 0 ? this.state.revision + 1 : request.fromRevision;
    const duplicate = this.clients.get(sink)?.watches.get(watchId);
    if (duplicate !== undefined) {
      // The messages of two watches with the same id could not be distinguished.
      this.end(duplicate, {
        code: 'KVD_BAD_REQUEST',
        message: `watch id ${watchId} is already in use: both watches are canceled`,
      });
      return;
    }
    const refusal = this.whyRefused(sink, request, fromRevision);
    if (refusal !== null) {
      const resumeRevision = Math.max(fromRevision, this.state.compactRevisionOf(request) + 1);
      sink.notify(watchId, { type: 'ended', ...refusal, resumeRevision });
      return;
    }
    if (this.watchCount === 0) this.startCollectingRevisions();
    const client = this.clients.get(sink) ?? new WatchClient(sink);
    const group = this.ranges.join(request.from, request.to);
    const watcher = new Watcher(client, watchId, group, request.previous, fromRevision);
    this.clients.set(sink, client);
    client.watches.set(watchId, watcher);
    this.watchCount += 1;
    this.watchesByToken.add(tokenOf(sink), 1);
    client.addStarting(watcher);
    if (request.fromRevision === 0) this.starts.add(watcher);
    else {
      watcher.isReady = true;
      this.startReadyWatchers(client);
    }
  }

  /** Records an incoming mutation, which affects where watches "from now" start (watch-starts.ts). */
  onMutation(pending: KvRequest): void {
    this.starts.onMutation(pending);
  }

  /**
   * Called when the request for the current revision may have been sent to the leader. Watches that are opened later
   * can no longer share that request.
   */
  sealStarts(): void {
    this.starts.seal();
  }

  /**
   * Starts watches "from now" after the revision `startRevision`, or ends them if that revision could not be
   * determined.
   */
  private onStartRevision(
    watchers: readonly Watcher[],
    startRevision: Revision | CurrentRevisionError,
  ): void {
    for (const watcher of watchers) {
      if (watcher.mode !== 'starting') continue;
      if (typeof startRevision === 'number') watcher.beginAfter(startRevision);
      else this.end(watcher, startRevision);
    }
    // Scan the recent revisions once for all these watchers, instead of once for each.
    const isShared =
      typeof startRevision === 'number' && watchers.length > 1 && this.recentRevisions.has(startRevision + 1);
    if (isShared)
      this.sharedMissedChanges = new MissedChanges(
        startRevision + 1,
        this.recentRevisions.since(startRevision + 1),
        this.ranges,
      );
    for (const client of new Set(watchers.map((watcher) => watcher.client))) this.startReadyWatchers(client);
    this.sharedMissedChanges = null;
  }

  /** Sends `created` for the client's watchers whose start revision is known, and starts delivering to them. */
  private startReadyWatchers(client: WatchClient): void {
    for (const watcher of client.takeReady()) {
      // `moving` means between two modes: advance() picks the next one.
      watcher.mode = 'moving';
      watcher.notify({ type: 'created', revision: watcher.position.revision - 1 });
      this.progress.add(watcher);
      this.advance(watcher);
    }
    this.historyReads.pump();
  }

  /** Ends a watch without a message. */
  close(sink: WatchSink, watchId: number): void {
    const watcher = this.clients.get(sink)?.watches.get(watchId);
    if (watcher !== undefined) this.remove(watcher);
  }

  /** Called when the sink is gone. Its watches end. */
  dropWatches(sink: WatchSink): void {
    for (const watcher of this.clients.get(sink)?.watches.values() ?? []) this.remove(watcher);
  }

  /**
   * The revision through which all events were delivered to all watches of the sink, or null if one of them is behind.
   * For a sink without watches, the current revision.
   */
  deliveredThrough(sink: WatchSink): Revision | null {
    const watches = [...(this.clients.get(sink)?.watches.values() ?? [])];
    if (watches.length === 0) return this.state.revision;
    return watches.every(({ mode }) => mode === 'live') ? this.dispatchedThrough : null;
  }

  /** Called after log slots were applied. Delivers the new revisions to the live watchers. */
  onRevisions(): void {
    if (this.watchCount === 0) return;
    // The changes to deliver, for each group of watchers that watch the same range.
    let changesByGroup = new Map<WatchGroup, PositionedEvent[]>();
    const deliver = (): void => {
      for (const [group, changes] of changesByGroup) this.deliverLive(group, changes);
      changesByGroup = new Map();
    };
    for (const revision of this.state.takeRevisions()) {
      if (revision.revision <= this.dispatchedThrough) continue;
      if (revision.revision > this.dispatchedThrough + 1) break;
      // `overflowRange` is set if the revision has too many changes to be delivered at once.
      if (revision.overflowRange === undefined) {
        this.recentRevisions.push(revision);
        this.dispatchedThrough = revision.revision;
        this.groupEventsByRange(revision, changesByGroup);
      } else {
        deliver();
        this.deliverFromHistory(revision.revision, revision.overflowRange);
      }
    }
    deliver();
    // If the state is still ahead, revisions were missing. Recover as after a snapshot.
    if (this.state.revision <= this.dispatchedThrough) return;
    this.tracer.event('warn', 'watch-gap', { live: this.dispatchedThrough, revision: this.state.revision });
    this.onStateReplaced();
  }

  tick(hasLeader: boolean): void {
    this.leaderlessTicks = hasLeader ? 0 : this.leaderlessTicks + 1;
    if (this.leaderlessTicks >= this.leaderlessTicksMax) this.endLeaderlessWatches();
    this.slowClients.tick();
    for (const watcher of this.retrying) this.advance(watcher);
    for (const watcher of this.progress.tick()) this.sendProgress(watcher);
    this.historyReads.pump();
  }

  /** Called when the state was replaced by a snapshot, or reloaded from disk. */
  onStateReplaced(): void {
    if (this.watchCount === 0) return;
    const deliveredThrough = this.dispatchedThrough;
    // Drops the pending events. They are in the history, or are repeated when their slots are applied again.
    this.startCollectingRevisions();
    this.recentRevisions.clear();
    this.historyReads.abandon();
    for (const watcher of this.allWatchers()) {
      if (watcher.mode === 'live') watcher.advanceTo(deliveredThrough + 1);
      if (watcher.mode === 'stalled' || watcher.mode === 'starting') continue;
      this.advance(watcher);
    }
    this.historyReads.pump();
  }

  /**
   * Ends watches so that their clients move to another replica. Without a leader, this replica may never learn new
   * slots, because it is partitioned, or was removed and its peers are gone. Its watchers would see an idle cluster.
   * The timeout restarts, for clients that find no better replica and return.
   */
  private endLeaderlessWatches(): void {
    this.leaderlessTicks = 0;
    const countBefore = this.watchCount;
    const reason = {
      code: 'KVD_UNAVAILABLE',
      message: 'this replica has had no leader for too long',
    } as const;
    this.endWhere((sink) => (sink.staysWithoutLeader ? null : reason));
    if (this.watchCount < countBefore)
      this.tracer.event('warn', 'watches-sent-elsewhere', { watches: countBefore - this.watchCount });
  }

  /** Ends all watches, and sends each the revision from which to resume elsewhere. */
  endAll(code: ErrorCode, message: string): void {
    for (const watcher of this.allWatchers()) this.end(watcher, { code, message });
  }

  /** Ends the watches for which `reasonFor` returns a reason. */
  endWhere(
    reasonFor: (sink: WatchSink, range: Pick<WatchGroup, 'from' | 'to'>) => WatchEndReason | null,
  ): void {
    for (const watcher of this.allWatchers()) {
      const reason = reasonFor(watcher.client.sink, watcher.group);
      if (reason !== null) this.end(watcher, reason);
    }
  }

  /** Ends all watches, and accepts no more. */
  stop(): void {
    this.stopped = true;
    this.endAll('KVD_UNAVAILABLE', 'this replica is stopping');
  }

  // Live watchers

  /**
   * Makes the state collect the events of each revision from now on, and discards any that it has already collected.
   */
  private startCollectingRevisions(): void {
    this.state.watchRevisions(true);
    this.state.takeRevisions();
    this.dispatchedThrough = this.state.revision;
  }

  /**
   * Called for a revision that has too many changes to be delivered at once. The watchers of these keys read it from
   * the history.
   */
  private deliverFromHistory(revision: Revision, { from, to }: Pick<WatchGroup, 'from' | 'to'>): void {
    this.dispatchedThrough = revision;
    this.recentRevisions.clear();
    for (const group of this.ranges.overlapping(from, to)) {
      for (const watcher of group.live) {
        watcher.advanceTo(revision);
        if (watcher.position.revision > revision) continue;
        this.advance(watcher);
      }
    }
    this.historyReads.pump();
  }

  /** Adds each event to `changesByGroup`, under every group that watches its key and has live watchers. */
  private groupEventsByRange(
    { revision, events }: RevisionEvents,
    changesByGroup: Map<WatchGroup, PositionedEvent[]>,
  ): void {
    for (const [index, event] of events.entries()) {
      this.ranges.find(keyOf(event), (group) => {
        if (group.live.size === 0) return;
        const change = { revision, index, event };
        const changes = changesByGroup.get(group);
        if (changes === undefined) changesByGroup.set(group, [change]);
        else changes.push(change);
      });
    }
  }

  private deliverLive(group: WatchGroup, changes: readonly PositionedEvent[]): void {
    const chunks = new SharedEventChunks({ revision: this.dispatchedThrough + 1, index: 0 });
    const [first] = changes;
    if (first === undefined) return;
    for (const watcher of group.live) {
      const { position } = watcher;
      const wanted = isBefore(first, position)
        ? changes.filter((change) => !isBefore(change, position))
        : changes;
      this.deliverChunks(watcher, wanted, chunks.chunksFor(wanted, watcher));
    }
  }

  /** Sends the messages until the client's buffer is full. Returns false if the watcher was stalled. */
  private deliverChunks(
    watcher: Watcher,
    changes: readonly PositionedEvent[],
    chunks: readonly EventChunk[],
  ): boolean {
    const [first] = changes;
    if (first !== undefined) watcher.position = { revision: first.revision, index: first.index };
    for (const chunk of chunks) {
      if (!watcher.client.mayTake(chunk.bytes)) {
        this.stall(watcher);
        return false;
      }
      watcher.sendChunk(chunk);
    }
    return true;
  }

  // Mode transitions

  /**
   * Moves a watcher to its next mode (see `WatcherMode`). This may queue a read of the history, so the caller must call
   * `historyReads.pump()` afterwards, which starts queued reads.
   */
  advance(watcher: Watcher): void {
    this.detach(watcher);
    const { position, client } = watcher;
    if (position.revision > this.dispatchedThrough) this.goLive(watcher);
    else if (client.isCongested) this.stall(watcher);
    else if (this.recentRevisions.has(position.revision)) this.catchUp(watcher);
    else if (position.revision <= this.state.compactRevisionOf(watcher.group)) this.endCompacted(watcher);
    else this.historyReads.add(watcher);
  }

  private goLive(watcher: Watcher): void {
    watcher.mode = 'live';
    watcher.group.live.add(watcher);
    if (!watcher.reportedBehind) return;
    watcher.reportedBehind = false;
    watcher.notify({ type: 'progress', revision: this.resumeRevisionOf(watcher) - 1, behind: false });
  }

  /**
   * Delivers what the watcher missed from the in-memory cache, and makes it live unless its client's buffer fills up.
   */
  private catchUp(watcher: Watcher): void {
    const { group, position } = watcher;
    const changes =
      this.sharedMissedChanges?.from === position.revision
        ? this.sharedMissedChanges.forGroup(group)
        : changesSince(position, this.recentRevisions.since(position.revision), group);
    const chunks = new SharedEventChunks({ revision: this.dispatchedThrough + 1, index: 0 }).chunksFor(
      changes,
      watcher,
    );
    if (!this.deliverChunks(watcher, changes, chunks)) return;
    watcher.advanceTo(this.dispatchedThrough + 1);
    this.goLive(watcher);
  }

  private stall(watcher: Watcher): void {
    const wasLive = watcher.mode === 'live';
    this.detach(watcher);
    watcher.mode = 'stalled';
    this.slowClients.add(watcher);
    if (wasLive) notifyBehind(watcher);
  }

  /** Removes the watcher from the collection for its current mode. */
  private detach(watcher: Watcher): void {
    const { mode } = watcher;
    if (mode === 'live') watcher.group.live.delete(watcher);
    else if (mode === 'waiting') this.historyReads.remove(watcher);
    else if (mode === 'stalled') this.slowClients.remove(watcher);
    else if (mode === 'retrying') this.retrying.delete(watcher);
    watcher.mode = 'moving';
  }

  // Watchers that are behind

  private mayRead(watcher: Watcher): boolean {
    if (!watcher.client.isCongested) return true;
    this.stall(watcher);
    return false;
  }

  private onPage(watchers: Iterable<Watcher>, page: HistoryPage): void {
    const end = page.next ?? { revision: page.revision + 1, index: 0 };
    const chunks = new SharedEventChunks(end);
    const changes = changesOfPage(page.revisions);
    for (const watcher of watchers) {
      for (const chunk of chunks.chunksFor(changes, watcher)) watcher.sendChunk(chunk);
      watcher.position = end;
      this.advance(watcher);
    }
  }

  private onReadFailed(watchers: Iterable<Watcher>, error: Error): void {
    if (hasCode(error, 'KVD_COMPACTED')) {
      for (const watcher of watchers) this.endCompacted(watcher);
      return;
    }
    if (hasCode(error, 'KVD_FUTURE_REVISION') || hasCode(error, 'KVD_UNAVAILABLE')) {
      // The state is being reloaded from disk or was replaced, and onStateReplaced() will follow.
      for (const watcher of watchers) {
        watcher.mode = 'retrying';
        this.retrying.add(watcher);
      }
      return;
    }
    const message = `this replica could not read its history: ${error.message}`;
    for (const watcher of watchers) this.end(watcher, { code: 'KVD_STORAGE', message });
    this.onStateFailure(error);
  }

  private endIfCompacted(watcher: Watcher): void {
    const { revision } = watcher.position;
    const isCompacted = revision <= this.state.compactRevisionOf(watcher.group);
    if (isCompacted && !this.recentRevisions.has(revision)) this.endCompacted(watcher);
  }

  private sendProgress(watcher: Watcher): void {
    if (!watcher.sentSinceProgress && !watcher.client.isCongested) {
      const revision = this.resumeRevisionOf(watcher) - 1;
      watcher.notify({ type: 'progress', revision, behind: watcher.reportedBehind });
    }
    watcher.sentSinceProgress = false;
  }

  // Refusing and ending watches

  private whyRefused(sink: WatchSink, request: WatchRequest, fromRevision: Revision): WatchEndReason | null {
    const { from, to } = request;
    if (this.stopped) return { code: 'KVD_UNAVAILABLE', message: 'this replica is stopping' };
    if (to.length > 0 && Buffer.compare(from, to) >= 0)
      return { code: 'KVD_BAD_REQUEST', message: 'the range to watch is empty' };
    // The limit depends on how many of the watches belong to this client's auth token.
    if (!hasCapacityFor(this.watchesByToken.get(tokenOf(sink)), this.watchCount, this.watchesMax))
      return { code: 'KVD_OVERLOADED', message: `too many watches on this replica (${this.watchCount})` };
    const compactRevision = this.state.compactRevisionOf(request);
    return fromRevision <= compactRevision ? compactedReason(fromRevision, compactRevision + 1) : null;
  }

  private endCompacted(watcher: Watcher): void {
    const restartRevision = this.state.compactRevisionOf(watcher.group) + 1;
    this.end(watcher, compactedReason(watcher.position.revision, restartRevision), restartRevision);
  }

  /** Ends a watch, and tells the client the revision to resume from, which is no lower than `resumeRevisionMin`. */
  private end(watcher: Watcher, { code, message }: WatchEndReason, resumeRevisionMin: Revision = 0): void {
    const resumeRevision = Math.max(resumeRevisionMin, this.resumeRevisionOf(watcher));
    this.remove(watcher);
    watcher.notify({ type: 'ended', code, message, resumeRevision });
  }

  /** The revision from which the watcher would resume elsewhere. Everything below it was delivered. */
  private resumeRevisionOf({ mode, position }: Watcher): Revision {
    return mode === 'live' ? Math.max(position.revision, this.dispatchedThrough + 1) : position.revision;
  }

  private remove(watcher: Watcher): void {
    const { client, group } = watcher;
    this.detach(watcher);
    watcher.mode = 'over';
    client.watches.delete(watcher.watchId);
    if (client.watches.size === 0) this.clients.delete(client.sink);
    this.ranges.leave(group);
    this.progress.remove(watcher);
    this.watchCount -= 1;
    this.watchesByToken.add(tokenOf(client.sink), -1);
    if (this.watchCount > 0) return;
    this.state.watchRevisions(false);
    this.recentRevisions.clear();
  }

  private *allWatchers(): Generator<Watcher> {
    for (const client of this.clients.values()) yield* client.watches.values();
  }
}

function compactedReason(revision: Revision, restartRevision: Revision): WatchEndReason {
  return {
    code: 'KVD_COMPACTED',
    message: `revision ${revision} is compacted, restart at ${restartRevision}`,
  };
}

/**
 * Compares the revision, and then the index of the event within the revision. The index matters after a reload from
 * disk, when the state may repeat a revision that was partly delivered.
 */
function isBefore(a: HistoryPosition, b: HistoryPosition): boolean {
  return a.revision < b.revision || (a.revision === b.revision && a.index < b.index);
}

const tokenOf = ({ token = NO_TOKEN }: WatchSink): TokenId => token;

function notifyBehind(watcher: Watcher): void {
  if (watcher.reportedBehind) return;
  watcher.reportedBehind = true;
  watcher.notify({ type: 'progress', revision: watcher.position.revision - 1, behind: true });
}
