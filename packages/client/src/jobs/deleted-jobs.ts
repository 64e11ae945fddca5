/**
 * Finds out how a deleted job ended, from the revision that deleted it. That revision records a completion (rule J10). If it
 * deleted a `done` or `failed` key, the job had ended earlier. Any other job was canceled.
 *
 * A client may ask about thousands of jobs at once, and one revision often deletes many of them. So only a few lookups run at
 * a time, and they share the revisions that they read.
 */
import { cancellationReason, CANCELLED, KvdError, parseRecordJson, type QueueKeys } from '@kvd/protocol';
import type { HistoryRevision, Reads } from '../reads.js';
import { wasCompletedWithoutRecord } from './legacy/completion.js';
import { LINEARIZABLE } from './retry.js';

export type DeletedJobOutcome =
  | { readonly type: 'completed' }
  | { readonly type: 'canceled'; readonly reason: string }
  | { readonly type: 'unknown' };

/** What one revision changed in one queue. */
interface Changes {
  /** The deleted keys in order. Those of running jobs have their last value. */
  readonly deleted: ReadonlyMap<string, string>;
  /** By the key of a worker's record: the sequence numbers of the jobs that it completed. */
  readonly completed: ReadonlyMap<string, unknown>;
}

const LOOKUPS_MAX = 16;
const SHARED_REVISIONS_MAX = 128;
/** result() has a deadline of its own, so the client's default timeout does not apply. */
const READ = { ...LINEARIZABLE, timeoutMs: 30_000 };
const COMPLETED = { type: 'completed' } as const;
const UNKNOWN = { type: 'unknown' } as const;

export class DeletedJobs {
  private running = 0;
  private readonly waiting: (() => void)[] = [];
  /** Emptied when the last lookup ends. */
  private readonly revisions = new Map<string, Promise<Changes | undefined>>();

  constructor(private readonly reads: Pick<Reads, 'history' | 'lastChangeOf'>) {}

  /**
   * @param revision one at which the job did not exist. A later job with the same id is ignored.
   * @param isWanted false once nobody waits for the outcome
   */
  async outcomeOf(
    keys: QueueKeys,
    id: string,
    revision: number,
    isWanted: () => boolean,
  ): Promise<DeletedJobOutcome> {
    if (this.running < LOOKUPS_MAX) this.running += 1;
    else await new Promise<void>((resolve) => this.waiting.push(resolve));
    try {
      while (isWanted()) {
        try {
          return await this.lookUp(keys, id, revision);
        } catch (error) {
          if (error instanceof KvdError && error.code === 'KVD_COMPACTED') break;
          if (!(error instanceof KvdError && error.code === 'KVD_TIMEOUT')) throw error;
        }
      }
      return UNKNOWN;
    } finally {
      const next = this.waiting.shift();
      if (next === undefined) this.running -= 1;
      else next();
      if (this.running === 0) this.revisions.clear();
    }
  }

  private async lookUp(keys: QueueKeys, id: string, revision: number): Promise<DeletedJobOutcome> {
    const deletion = await this.reads.lastChangeOf(keys.keyOf('job', id), revision, READ);
    if (!deletion?.events.some(({ type }) => type === 'delete')) return UNKNOWN;
    const { reason, events } = deletion;
    // An erasure leaves no previous value in the history.
    if (!reason.startsWith(CANCELLED) && events.some(({ previous }) => previous === undefined))
      return UNKNOWN;
    const changes = await this.changesAt(keys, deletion.revision);
    if (changes === undefined) return UNKNOWN;
    if (isRecordedAsCompleted(keys, changes, id)) return COMPLETED;
    if (reason.startsWith(CANCELLED)) return { type: 'canceled', reason };
    const { deleted } = changes;
    if (wasCompletedWithoutRecord(keys, [...deleted.keys()], id)) return COMPLETED;
    if (deleted.has(keys.keyOf('done', id)) || deleted.has(keys.keyOf('failed', id))) return UNKNOWN;
    return { type: 'canceled', reason: cancellationReason(reason) };
  }

  private changesAt(keys: QueueKeys, revision: number): Promise<Changes | undefined> {
    const { revisions } = this;
    const name = `${keys.prefix}${revision}`;
    let changes = revisions.get(name);
    if (changes === undefined) {
      if (revisions.size >= SHARED_REVISIONS_MAX) revisions.clear();
      changes = this.readChanges(keys, revision);
      revisions.set(name, changes);
      changes.catch(() => revisions.delete(name));
    }
    return changes;
  }

  private async readChanges(keys: QueueKeys, fromRevision: number): Promise<Changes | undefined> {
    for await (const { events } of this.reads.history({
      ...READ,
      prefix: keys.prefix,
      fromRevision,
      limit: 1,
    }))
      return changesOf(keys, events);
    return undefined;
  }
}

function changesOf(keys: QueueKeys, events: HistoryRevision['events']): Changes {
  const deleted = new Map<string, string>();
  const completed = new Map<string, unknown>();
  for (const event of events) {
    const key = event.keyText();
    if (event.type === 'delete')
      deleted.set(key, key.startsWith(keys.keyOf('running')) ? (event.previous?.text() ?? '') : '');
    else if (key.startsWith(keys.keyOf('completed'))) completed.set(key, parseRecordJson(event.text()));
  }
  return { deleted, completed };
}

/** True if the job's sequence number is among those that the revision lists as completed by its worker. */
function isRecordedAsCompleted(keys: QueueKeys, { deleted, completed }: Changes, id: string): boolean {
  const running = parseRecordJson(deleted.get(keys.keyOf('running', id)) ?? '');
  const { worker, place } = (running ?? {}) as Record<string, unknown>;
  const places = typeof worker === 'string' && completed.get(keys.keyOf('completed', worker));
  return Array.isArray(places) && places.includes(place);
}
