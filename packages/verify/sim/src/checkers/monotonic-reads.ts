/**
 * The simulator's invariant checker for monotonic reads: a replica never reports an older revision than it has reported
 * before. This holds for every read, including stale reads, and for the start revision of a watch. A revision that the
 * replica reported as compacted stays compacted.
 *
 * The guarantee starts over whenever the replica loads its state from disk or from a snapshot. An epoch is the period
 * between two such loads. "Progress" is a revision together with a compact revision. System keys (those below `kvd/`)
 * have their own compact revision.
 *
 * The checker observes requests and responses at the replica, not at the client, because a nearby client's next request
 * may immediately follow the response. It does not distinguish clients, since a client may use several connections.
 */
import type { Identity } from '@kvd/paxos';
import {
  type CommandResult,
  overlapsSystemKeys,
  type Request,
  type Response,
  type WatchMessage,
  type WatchRequest,
} from '@kvd/store-protocol';
import { requestedRange } from '../reference/txn-model.js';
import { requestedRevision } from './responses.js';
import { WatchStartChecker } from './watch-starts.js';
import type { StateProgress } from './state-machines.js';
import { safety } from './violation.js';

/** The checker's view of the log and the replicas. */
export interface StatesView {
  /** The revision and compact revision after the log produced this result for the command, or null if it never did. */
  progressAfter(command: Uint8Array, result: CommandResult): StateProgress | null;
  loadCountOf(identity: Identity): number;
}

/** The checker's view of the run: the time, the releases and the network. */
export interface MonotonicReadContext {
  nowMs(): number;
  /** The rate of the fastest replica's clock, where 1 is accurate. */
  readonly fastestClockRate: number;
  readonly tickMs: number;
  /** False if messages between replicas may be reordered, which no real connection allows. */
  readonly isInOrder: boolean;
}

const NO_PROGRESS: StateProgress = { revision: 0, compactRevision: 0 };

export class MonotonicReadChecker {
  /**
   * The newest revisions that each replica has reported since it last loaded its state, tracked separately for requests
   * that include system keys and for all others.
   */
  private readonly reportedByEpoch = new Map<string, StateProgress>();
  /** Checks that watches "from now" (`fromRevision` 0) start at the right revision. */
  private readonly watchStarts = new WatchStartChecker();

  constructor(
    private readonly states: StatesView,
    private readonly context: MonotonicReadContext,
  ) {}

  /** Called when a request reaches the replica. Returns a function that checks the response as it is sent. */
  onRequest(replica: Identity, request: Request): (response: Response) => void {
    const onResult =
      request.type === 'mutate' ? this.watchStarts.onCommand(replica.replicaId, request.command) : null;
    const epoch = this.epochOf(replica);
    const readsSystemKeys = includesSystemKeys(request);
    const reportedBefore = this.reportedIn(epoch, readsSystemKeys);
    const requestedMs = this.context.nowMs();
    return (response) => {
      if (this.epochOf(replica) === epoch) checkResponse(replica, request, response, reportedBefore);
      // The watch checker assumes that writes take effect in arrival order, which a reordering network breaks.
      if (response.type === 'result' && this.context.isInOrder) onResult?.(response.result);
      const reported = this.progressIn(request, response);
      this.watchStarts.onRevisionReported(reported.revision);
      // At its deadline, a write is answered with the leader's result even if this replica has not applied it yet. Such
      // a response says nothing about this replica's state.
      if (this.epochOf(replica) === epoch && !this.isAtDeadline(request, requestedMs))
        this.recordReported(epoch, reported, readsSystemKeys);
    };
  }

  /**
   * Called when a watch is requested at the replica. Returns a function that checks each message sent to the watcher.
   */
  onWatch(replica: Identity, request: WatchRequest): (message: WatchMessage) => void {
    const { fromRevision } = request;
    const epoch = this.epochOf(replica);
    const readsSystemKeys = includesSystemKeys(request);
    const reportedBefore = this.reportedIn(epoch, readsSystemKeys);
    const onStart = fromRevision === 0 ? this.watchStarts.onWatch(replica.replicaId) : null;
    return (message) => {
      if (message.type === 'created') {
        if (this.epochOf(replica) === epoch)
          checkWatchStart(replica, fromRevision, message.revision, reportedBefore);
        onStart?.(message.revision);
      }
      const currentEpoch = this.epochOf(replica);
      const reported = progressInWatchMessage(
        message,
        currentEpoch === epoch ? fromRevision : Number.POSITIVE_INFINITY,
      );
      this.watchStarts.onRevisionReported(reported.revision);
      this.recordReported(currentEpoch, reported, readsSystemKeys);
    };
  }

  /** Identifies the replica's current epoch: its data directory (incarnation), and how often it has loaded a state. */
  private epochOf(replica: Identity): string {
    return `${replica.incarnation} ${this.states.loadCountOf(replica)}`;
  }

  private reportedIn(epoch: string, readsSystemKeys: boolean): StateProgress {
    return this.reportedByEpoch.get(`${epoch} ${readsSystemKeys}`) ?? NO_PROGRESS;
  }

  private recordReported(
    epoch: string,
    { revision, compactRevision }: StateProgress,
    readsSystemKeys: boolean,
  ): void {
    // Update both records: the one for requests that include system keys (true), and the one for all others.
    for (const forSystemKeys of [true, false]) {
      const reportedBefore = this.reportedIn(epoch, forSystemKeys);
      // System keys may be compacted further than other keys, but never less far. So a compact revision that was
      // reported for system keys says nothing about the others.
      const appliesToRecord = forSystemKeys || !readsSystemKeys;
      this.reportedByEpoch.set(`${epoch} ${forSystemKeys}`, {
        revision: Math.max(reportedBefore.revision, revision),
        compactRevision: Math.max(reportedBefore.compactRevision, appliesToRecord ? compactRevision : 0),
      });
    }
  }

  /** True if the request's timeout may have expired by the fastest replica's clock, with two timer ticks of slack. */
  private isAtDeadline({ timeoutMs }: Request, requestedMs: number): boolean {
    const { fastestClockRate, tickMs } = this.context;
    return (this.context.nowMs() - requestedMs) * fastestClockRate + 2 * tickMs >= timeoutMs;
  }

  private progressIn(request: Request, response: Response): StateProgress {
    if (response.type === 'result')
      return request.type === 'mutate'
        ? (this.states.progressAfter(request.command, response.result) ?? NO_PROGRESS)
        : NO_PROGRESS;
    if (response.type === 'error') return progressInError(request, response);
    return {
      revision: 'revision' in response ? response.revision : 0,
      compactRevision: 'compactRevision' in response ? response.compactRevision : 0,
    };
  }
}

/** True if the range of a read or a watch includes system keys, possibly among others. */
function includesSystemKeys(request: Request | WatchRequest): boolean {
  const range = requestedRange(request);
  return range !== null && overlapsSystemKeys(range);
}

/**
 * Extracts the state's progress from an error message. The message contains the requested revision, and either the
 * current revision or the oldest readable one.
 */
function progressInError(
  request: Request,
  { code, message }: Extract<Response, { type: 'error' }>,
): StateProgress {
  if (code !== 'KVD_COMPACTED' && code !== 'KVD_FUTURE_REVISION') return NO_PROGRESS;
  const requested = requestedRevision(request);
  const [revisionInMessage = 0] = (message.match(/\d+/g) ?? [])
    .map(Number)
    .filter((number) => number !== requested);
  if (code === 'KVD_FUTURE_REVISION') return { revision: revisionInMessage, compactRevision: 0 };
  // The events of the compact revision are gone, but the keys' values as of that revision remain readable.
  const compactRevision = request.type === 'history' ? Math.max(0, revisionInMessage - 1) : revisionInMessage;
  return { revision: compactRevision, compactRevision };
}

/**
 * The revisions that a watch message reveals about the replica's state. Except in an `events` message, a revision below
 * `position` is ignored: it may merely echo the watch's own position. `position` is the requested start revision, or
 * Infinity if the state was replaced after the watch was opened.
 */
function progressInWatchMessage(message: WatchMessage, position: number): StateProgress {
  if (message.type === 'ended')
    return {
      revision: 0,
      compactRevision: message.code === 'KVD_COMPACTED' ? message.resumeRevision - 1 : 0,
    };
  const mayEchoPosition = message.type !== 'events' && message.revision < position;
  return { revision: mayEchoPosition ? 0 : message.revision, compactRevision: 0 };
}

function checkResponse(
  { replicaId }: Identity,
  request: Request,
  response: Response,
  { revision, compactRevision }: StateProgress,
): void {
  if (request.type === 'mutate') return;
  const requested = requestedRevision(request);
  const violation = (what: string): Error => {
    const consistencyText = 'consistency' in request ? `${request.consistency} ` : '';
    return safety('older', `replica ${replicaId} answered a ${consistencyText}${request.type} ${what}`);
  };
  if (response.type === 'error') {
    if (response.code === 'KVD_FUTURE_REVISION' && requested <= revision)
      throw violation(
        `that revision ${requested} is in the future; it had already reported revision ${revision}`,
      );
    return;
  }
  if ('compactRevision' in response && response.compactRevision < compactRevision)
    throw violation(
      `that ${response.compactRevision} is compacted; it had already reported ${compactRevision} as compacted`,
    );
  const oldestReadable = request.type === 'history' ? compactRevision + 1 : compactRevision;
  if (requested > 0 && requested < oldestReadable)
    throw violation(`as of revision ${requested}; it had already reported ${compactRevision} as compacted`);
  const readsCurrent = requested === 0 || request.type === 'history';
  if (readsCurrent && 'revision' in response && response.revision < revision)
    throw violation(`as of revision ${response.revision}; it had already reported revision ${revision}`);
}

function checkWatchStart(
  { replicaId }: Identity,
  fromRevision: number,
  startRevision: number,
  { revision, compactRevision }: StateProgress,
): void {
  const violation = (what: string): Error =>
    safety('older', `replica ${replicaId} began a watch after revision ${startRevision}; ${what}`);
  if (startRevision < compactRevision)
    throw violation(`it had already reported ${compactRevision} as compacted`);
  if (fromRevision === 0 && startRevision < revision)
    throw violation(`it had already reported revision ${revision}`);
}
