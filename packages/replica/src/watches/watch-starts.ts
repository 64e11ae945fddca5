/**
 * Determines the start revision of watches "from now": after everything that any replica acknowledged before the watch
 * was requested, and before everything that its client requests later.
 *
 * Rule: the request for the current revision is sent to the leader after the watch arrived, and before any change that
 *   arrived later.
 * Why it matters: a client that puts a key right after opening a watch must be notified of that put, and of nothing
 *   that it knew before.
 *
 * A request that was lost, for instance because the leader died, is retried. By then later changes may have been made.
 * Those that arrived at this replica are awaited, and the watch starts before the first of them.
 *
 * Watches share one request as long as no change arrives between them.
 */
import { type ErrorCode, type Response, type Revision, createdRevisionOf } from '@kvd/protocol';
import type { PendingRequest } from '../requests/pending-request.js';
import type { Watcher } from './watcher.js';

/** The result of requesting the cluster's current revision. */
export type CurrentRevisionResult =
  | { readonly type: 'revision'; readonly revision: Revision; readonly isRepeated: boolean }
  /**
   * Used when some member's release is too old to be asked: "now" is the revision that this replica knew when the watch
   * arrived.
   */
  | { readonly type: 'not-asked' }
  | { readonly type: 'unknown'; readonly code: ErrorCode; readonly message: string };

export type CurrentRevisionError = Extract<CurrentRevisionResult, { readonly type: 'unknown' }>;

interface StartGroup {
  readonly watchers: Watcher[];
  /** This replica's revision when the first of the watchers arrived. */
  readonly openedAt: Revision;
  /** Changes that arrived later and are not answered yet. */
  readonly laterMutations: Set<PendingRequest>;
  /** The first revision that a change from `laterMutations` made. */
  firstLaterRevision: Revision;
  /** The response to a retried request, held while later changes are awaited. */
  currentRevision: Revision | null;
}

export class WatchStarts {
  private readonly groups = new Set<StartGroup>();
  private openGroup: StartGroup | null = null;

  constructor(
    private readonly revision: () => Revision,
    private readonly requestCurrentRevision: (callback: (now: CurrentRevisionResult) => void) => void,
    /** Starts the watches after the revision, or ends them with the error. */
    private readonly onStartRevision: (
      watchers: readonly Watcher[],
      now: Revision | CurrentRevisionError,
    ) => void,
  ) {}

  add(watcher: Watcher): void {
    if (this.openGroup !== null) {
      this.openGroup.watchers.push(watcher);
      return;
    }
    const openedAt = this.revision();
    const group: StartGroup = {
      watchers: [watcher],
      openedAt,
      laterMutations: new Set(),
      firstLaterRevision: Number.POSITIVE_INFINITY,
      currentRevision: null,
    };
    this.openGroup = group;
    this.groups.add(group);
    this.requestCurrentRevision((now) => this.onResponse(group, now));
  }

  /** The request may have been sent. The next watch makes a new one. */
  seal(): void {
    this.openGroup = null;
  }

  /** Called when a change arrives. */
  onMutation(pending: PendingRequest): void {
    this.seal();
    if (this.groups.size === 0 || pending.answered) return;
    // Only watches that are still waiting for "now" are affected. Changes that arrive after that are above it anyway.
    for (const group of this.groups) if (group.currentRevision === null) group.laterMutations.add(pending);
    pending.onFinished = (response) => this.onMutationFinished(pending, revisionIn(response));
  }

  private onMutationFinished(pending: PendingRequest, revision: Revision): void {
    for (const group of this.groups) {
      if (!group.laterMutations.delete(pending)) continue;
      // A retried change is answered with the revision that it made long ago.
      if (revision > group.openedAt) group.firstLaterRevision = Math.min(group.firstLaterRevision, revision);
      this.finish(group);
    }
  }

  private onResponse(group: StartGroup, now: CurrentRevisionResult): void {
    if (this.openGroup === group) this.openGroup = null;
    if (now.type === 'unknown') return this.end(group, now);
    if (now.type === 'not-asked') return this.end(group, group.openedAt);
    if (!now.isRepeated) return this.end(group, now.revision);
    group.currentRevision = now.revision;
    this.finish(group);
  }

  private finish(group: StartGroup): void {
    if (group.currentRevision !== null && group.laterMutations.size === 0)
      this.end(group, Math.min(group.currentRevision, group.firstLaterRevision - 1));
  }

  private end(group: StartGroup, now: Revision | CurrentRevisionError): void {
    this.groups.delete(group);
    this.onStartRevision(group.watchers, now);
  }
}

/** The revision that a change made, or 0 if it made none or did not report it. */
function revisionIn(response: Response | null): Revision {
  return response?.type === 'result' ? createdRevisionOf(response.result) : 0;
}
