/**
 * Determines the start revision of watches "from now" (opened without a revision), for WatchHub. This replica may lag,
 * so it asks the leader for the current revision. The watch must start after every write that any replica acknowledged
 * before the watch was opened, and before every write that its client sends later.
 *
 * Rule: the request for the current revision is sent to the leader after the watch arrived, and before any write that
 *   arrived later.
 * Why it matters: a client that puts a key right after opening a watch must be notified of that put, but not of writes
 *   that were acknowledged before it opened the watch.
 *
 * A lost request is retried, for instance after the leader died. The revision in the response may then already include
 * later writes. So we wait for the results of the writes (mutations) that this replica received after the watch, and
 * start the watch just before the earliest of them. If the outcome of one stays unknown, the watch starts at the
 * revision that this replica had when the watch arrived. It may then deliver older events too, but it misses none.
 *
 * Watches share one request as long as no write arrives between them.
 */
import { type ErrorCode, type Response, type Revision, createdRevisionOf } from '@kvd/store-protocol';
import type { KvRequest } from '../requests/kv-request.js';
import type { Watcher } from './watcher.js';

/** The result of requesting the cluster's current revision. */
export type CurrentRevisionResult =
  /** The leader responded. `wasRetried` is true if the request had to be retried. */
  | { readonly type: 'revision'; readonly revision: Revision; readonly wasRetried: boolean }
  /** The request failed, and the watches end with this error. */
  | { readonly type: 'unknown'; readonly code: ErrorCode; readonly message: string };

export type CurrentRevisionError = Extract<CurrentRevisionResult, { readonly type: 'unknown' }>;

/** Watchers that share one request for the current revision. */
interface StartGroup {
  readonly watchers: Watcher[];
  /** This replica's revision when the first of the watchers arrived. */
  readonly revisionAtOpen: Revision;
  /** Writes that arrived after the watchers, and have no response yet. */
  readonly laterWrites: Set<KvRequest>;
  /** The lowest revision that a write from `laterWrites` created. Infinity if none has. */
  firstLaterRevision: Revision;
  /** The leader's response to a retried request, kept until `laterWrites` is empty. Null before the response. */
  currentRevision: Revision | null;
}

export class WatchStarts {
  private readonly groups = new Set<StartGroup>();
  /** The group that a new watcher may still join, if any. */
  private openGroup: StartGroup | null = null;

  constructor(
    private readonly localRevision: () => Revision,
    private readonly requestCurrentRevision: (callback: (result: CurrentRevisionResult) => void) => void,
    /** Starts the watches after the revision, or ends them with the error. */
    private readonly onStartRevision: (
      watchers: readonly Watcher[],
      startRevision: Revision | CurrentRevisionError,
    ) => void,
  ) {}

  add(watcher: Watcher): void {
    if (this.openGroup !== null) {
      this.openGroup.watchers.push(watcher);
      return;
    }
    const revisionAtOpen = this.localRevision();
    const group: StartGroup = {
      watchers: [watcher],
      revisionAtOpen,
      laterWrites: new Set(),
      firstLaterRevision: Number.POSITIVE_INFINITY,
      currentRevision: null,
    };
    this.openGroup = group;
    this.groups.add(group);
    this.requestCurrentRevision((result) => this.onResponse(group, result));
  }

  /** Closes the open group to new watchers, because its request may already have been sent. */
  seal(): void {
    this.openGroup = null;
  }

  /** Called when a write arrives at this replica. */
  onMutation(pending: KvRequest): void {
    this.seal();
    if (this.groups.size === 0 || pending.answered) return;
    // Only groups without a response are affected. A write that arrives after the response gets a higher revision
    // anyway.
    for (const group of this.groups) if (group.currentRevision === null) group.laterWrites.add(pending);
    pending.onFinished = (response) => this.onWriteFinished(pending, response);
  }

  private onWriteFinished(pending: KvRequest, response: Response | null): void {
    const isUnknown = response?.type === 'error' && response.outcome === 'unknown';
    for (const group of this.groups) {
      if (!group.laterWrites.delete(pending)) continue;
      // A write with an unknown outcome may have created any revision since the watch arrived.
      const revision = isUnknown ? group.revisionAtOpen + 1 : revisionIn(response);
      // Ignore a revision from before the watch: a client's retry of an old write returns the original revision.
      if (revision > group.revisionAtOpen)
        group.firstLaterRevision = Math.min(group.firstLaterRevision, revision);
      this.startIfReady(group);
    }
  }

  private onResponse(group: StartGroup, result: CurrentRevisionResult): void {
    if (this.openGroup === group) this.openGroup = null;
    if (result.type === 'unknown') return this.resolveGroup(group, result);
    if (!result.wasRetried) return this.resolveGroup(group, result.revision);
    group.currentRevision = result.revision;
    this.startIfReady(group);
  }

  private startIfReady(group: StartGroup): void {
    if (group.currentRevision !== null && group.laterWrites.size === 0)
      this.resolveGroup(group, Math.min(group.currentRevision, group.firstLaterRevision - 1));
  }

  private resolveGroup(group: StartGroup, startRevision: Revision | CurrentRevisionError): void {
    this.groups.delete(group);
    this.onStartRevision(group.watchers, startRevision);
  }
}

/** The revision that a write created, or 0 if it created none or did not report it. */
function revisionIn(response: Response | null): Revision {
  return response?.type === 'result' ? createdRevisionOf(response.result) : 0;
}
