/**
 * Finds out how a deleted job ended, from the revision that deleted it. That revision records a completion (rule J10). If it
 * deleted a `done` or `failed` key, the job had ended earlier. Any other job was canceled.
 *
 * A client may ask about thousands of jobs at once, and one revision often deletes many of them. So the lookups of a queue run in
 * batches, which share their reads.
 */
import {
  cancellationReason,
  CANCELLED,
  KvdError,
  parseRecordJson,
  type QueueKeys,
} from '@kvd/store-protocol';
import type { HistoryRevision, Reads } from '../reads.js';
import { wasCompletedWithoutRecord } from './unrecorded-completion.js';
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

/** The last change of a job's key. An erasure leaves no previous value in the history. */
interface LastChange {
  readonly type: 'put' | 'deleted' | 'erased';
  readonly revision: number;
  readonly reason: string;
}

interface Lookup {
  readonly id: string;
  readonly revision: number;
  readonly isWanted: () => boolean;
  readonly resolve: (outcome: DeletedJobOutcome) => void;
  readonly reject: (error: unknown) => void;
  lastChange?: LastChange | undefined;
}

type HistoryReads = Pick<Reads, 'history' | 'pagesBack'>;

const CONCURRENT_LOOKUPS = 16;
/** A smaller batch looks up each job by its key. */
const SCAN_BATCH_MIN = 8;
/** Scanning this many changes costs less than the lookup of one key. */
const SCAN_EVENTS_PER_LOOKUP = 16;
const SHARED_REVISIONS_MAX = 128;
/** result() has a deadline of its own, so the client's default timeout does not apply. */
const READ = { ...LINEARIZABLE, timeoutMs: 30_000 };
const COMPLETED = { type: 'completed' } as const;
const UNKNOWN = { type: 'unknown' } as const;

export class DeletedJobs {
  /** The queues that have lookups in progress. */
  private readonly queues = new Map<string, QueueLookups>();

  constructor(private readonly reads: HistoryReads) {}

  /**
   * @param revision one at which the job did not exist. A later job with the same id is ignored.
   * @param isWanted false once nobody waits for the outcome
   */
  outcomeOf(
    keys: QueueKeys,
    id: string,
    revision: number,
    isWanted: () => boolean,
  ): Promise<DeletedJobOutcome> {
    return new Promise((resolve, reject) => {
      const lookups = this.queues.get(keys.queue) ?? new QueueLookups(this.reads, keys);
      lookups.waiting.push({ id, revision, isWanted, resolve, reject });
      if (!this.queues.has(keys.queue)) void this.drain(keys.queue, lookups);
    });
  }

  private async drain(queue: string, lookups: QueueLookups): Promise<void> {
    this.queues.set(queue, lookups);
    while (lookups.waiting.length > 0) await lookups.runBatch();
    this.queues.delete(queue);
  }
}

class QueueLookups {
  readonly waiting: Lookup[] = [];
  private readonly revisions = new Map<number, Promise<Changes | undefined>>();

  constructor(
    private readonly reads: HistoryReads,
    private readonly keys: QueueKeys,
  ) {}

  async runBatch(): Promise<void> {
    const batch = this.waiting.splice(0);
    // The scan only saves reads. If its error lasts, each lookup reports it.
    if (batch.length >= SCAN_BATCH_MIN) await this.scanRecentChanges(batch).catch(() => undefined);
    batch.sort((a, b) => (b.lastChange?.revision ?? 0) - (a.lastChange?.revision ?? 0));
    for (let start = 0; start < batch.length; start += CONCURRENT_LOOKUPS)
      await Promise.all(batch.slice(start, start + CONCURRENT_LOOKUPS).map((lookup) => this.settle(lookup)));
  }

  /** Sets `lastChange` for the jobs that are among the latest changes of the queue. */
  private async scanRecentChanges(batch: readonly Lookup[]): Promise<void> {
    const { keys } = this;
    const missing = new Map(batch.map((lookup) => [keys.keyOf('job', lookup.id), lookup]));
    const newest = batch.reduce((max, { revision }) => Math.max(max, revision), 0);
    let scanned = 0;
    for await (const page of this.reads.pagesBack({ prefix: keys.keyOf('job') }, newest, READ)) {
      for (const change of page)
        for (const event of change.events) {
          scanned += 1;
          const lookup = missing.get(event.keyText());
          if (lookup === undefined || change.revision > lookup.revision) continue;
          lookup.lastChange = lastChangeOf(change, event);
          missing.delete(event.keyText());
        }
      if (page.length === 0 || scanned >= missing.size * SCAN_EVENTS_PER_LOOKUP) return;
    }
  }

  private async settle(lookup: Lookup): Promise<void> {
    try {
      lookup.resolve(lookup.isWanted() ? await this.outcomeOf(lookup) : UNKNOWN);
    } catch (error) {
      const code = error instanceof KvdError ? error.code : undefined;
      if (code === 'KVD_TIMEOUT') this.waiting.push(lookup);
      else if (code === 'KVD_COMPACTED') lookup.resolve(UNKNOWN);
      else lookup.reject(error);
    }
  }

  private async readLastChange({ id, revision }: Lookup): Promise<LastChange | undefined> {
    for await (const [change] of this.reads.pagesBack({ key: this.keys.keyOf('job', id) }, revision, READ)) {
      const event = change?.events.at(-1);
      if (change !== undefined && event !== undefined) return lastChangeOf(change, event);
    }
    return undefined;
  }

  private async outcomeOf(lookup: Lookup): Promise<DeletedJobOutcome> {
    const { keys } = this;
    const { id } = lookup;
    const last = lookup.lastChange ?? (await this.readLastChange(lookup));
    if (last === undefined || last.type === 'put') return UNKNOWN;
    const { reason } = last;
    if (last.type === 'erased' && !reason.startsWith(CANCELLED)) return UNKNOWN;
    const changes = await this.changesAt(last.revision);
    if (changes === undefined) return UNKNOWN;
    if (isRecordedAsCompleted(keys, changes, id)) return COMPLETED;
    if (reason.startsWith(CANCELLED)) return { type: 'canceled', reason };
    const { deleted } = changes;
    if (wasCompletedWithoutRecord(keys, [...deleted.keys()], id)) return COMPLETED;
    if (deleted.has(keys.keyOf('done', id)) || deleted.has(keys.keyOf('failed', id))) return UNKNOWN;
    return { type: 'canceled', reason: cancellationReason(reason) };
  }

  private changesAt(revision: number): Promise<Changes | undefined> {
    const { revisions } = this;
    let changes = revisions.get(revision);
    if (changes === undefined) {
      if (revisions.size >= SHARED_REVISIONS_MAX) revisions.clear();
      changes = this.readChanges(revision);
      revisions.set(revision, changes);
      changes.catch(() => revisions.delete(revision));
    }
    return changes;
  }

  private async readChanges(fromRevision: number): Promise<Changes | undefined> {
    const { keys } = this;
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

function lastChangeOf(
  { revision, reason }: HistoryRevision,
  event: HistoryRevision['events'][number],
): LastChange {
  if (event.type === 'put') return { type: 'put', revision, reason };
  return { type: event.previous === undefined ? 'erased' : 'deleted', revision, reason };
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
