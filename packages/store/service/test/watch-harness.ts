/** Test doubles for WatchHub: a state with an in-memory history, and sinks that record their messages. */
import {
  type Entry,
  type HistoryPage,
  type KvEvent,
  type RevisionEvents,
  type WatchMessage,
  KvdError,
} from '@kvd/store-protocol';
import type { Done } from '@kvd/log-core';
import type { WatchSink } from '../src/api.js';
import type { HistoryQuery } from '../src/ports.js';
import type { WatchedState } from '../src/watches/watch-hub.js';

export const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);

export type Op = { readonly put: string; readonly value?: string | Uint8Array } | { readonly del: string };

const NOTE = { wallMs: 0, session: 0, sequence: 0, idempotencyKey: utf8(''), principal: '', reason: '' };

export class FakeState implements WatchedState {
  revision = 0;
  compactRevision = 0;
  readonly erasures = { lastId: 0 };
  /** The maximum number of events in a page. */
  pageEvents = 4_096;
  /** The log that all replicas agree on. Revision r is at r - 1. The state may be behind it. */
  readonly log: RevisionEvents[] = [];
  watched = false;
  readsBegun = 0;
  readonly queries: HistoryQuery[] = [];
  /** Reads in flight. Each is run once, in any order. */
  readonly reads: (() => void)[] = [];
  /** If set, every read fails with it. */
  failure: Error | null = null;
  private pending: RevisionEvents[] = [];
  private readonly entries = new Map<string, Entry>();

  /** Applies a revision with these operations. Returns false if it would change nothing. */
  apply(...ops: Op[]): boolean {
    if (this.revision < this.log.length) {
      this.replay();
      return true;
    }
    if (!this.append(ops)) return false;
    this.replay();
    return true;
  }

  /** Applies the next revision of the log. */
  replay(): void {
    const next = this.log[this.revision];
    if (next === undefined) return;
    this.revision += 1;
    if (this.watched) this.pending.push(next);
  }

  /** Simulates installing a snapshot from peers that have moved ahead. */
  install(ops: readonly Op[], compactRevision: number): void {
    for (const op of ops) this.append([op]);
    this.revision = this.log.length;
    this.compactRevision = Math.min(this.revision, Math.max(compactRevision, this.compactRevision));
    this.pending = [];
  }

  /** Simulates reloading the state from disk. Revisions that were not flushed must be applied again. */
  reload(back: number): void {
    this.revision = Math.max(this.compactRevision, this.revision - back);
    this.pending = [];
  }

  compactRevisionOf(): number {
    return this.compactRevision;
  }

  compact(revision: number): void {
    this.compactRevision = Math.max(this.compactRevision, Math.min(revision, this.revision));
  }

  takeRevisions(): readonly RevisionEvents[] {
    const taken = this.pending;
    this.pending = [];
    return taken;
  }

  watchRevisions(wanted: boolean): void {
    this.watched = wanted;
    if (!wanted) this.pending = [];
  }

  history(query: HistoryQuery, done: Done<HistoryPage>): void {
    this.readsBegun += 1;
    this.queries.push(query);
    const { revision } = this;
    const page = this.page(query, revision);
    this.reads.push(() => {
      const { compactRevision } = this;
      let error = this.failure;
      if (query.start.revision > revision) error ??= new KvdError('KVD_FUTURE_REVISION', 'not yet');
      if (query.start.revision <= compactRevision) error ??= new KvdError('KVD_COMPACTED', 'gone');
      done(error, { ...page, compactRevision });
    });
  }

  /** Runs pending reads, and the reads that they trigger, until none is left. */
  finishReads(): void {
    for (let read = this.reads.shift(); read; read = this.reads.shift()) read();
  }

  private append(ops: readonly Op[]): boolean {
    const revision = this.log.length + 1;
    const events: KvEvent[] = [];
    for (const op of ops) {
      const name = 'put' in op ? op.put : op.del;
      const key = utf8(name);
      const previous = this.entries.get(name) ?? null;
      if ('del' in op) {
        if (previous === null) continue;
        this.entries.delete(name);
        events.push({ type: 'delete', key, modRevision: revision, previous });
        continue;
      }
      const { value = `v${revision}` } = op;
      const entry: Entry = {
        key,
        value: typeof value === 'string' ? utf8(value) : value,
        createRevision: previous?.createRevision ?? revision,
        modRevision: revision,
        version: (previous?.version ?? 0) + 1,
        lease: 0,
      };
      this.entries.set(name, entry);
      events.push({ type: 'put', entry, previous });
    }
    if (events.length > 0) this.log.push({ revision, note: NOTE, events });
    return events.length > 0;
  }

  private page(query: HistoryQuery, through: number): HistoryPage {
    const revisions: { revision: number; note: typeof NOTE; events: KvEvent[] }[] = [];
    let room = this.pageEvents;
    for (const { revision, events } of this.log.slice(query.start.revision - 1, through)) {
      for (const [index, event] of events.entries()) {
        if (revision === query.start.revision && index < query.start.index) continue;
        if (!inRange(event, query)) continue;
        if (room === 0) {
          return {
            type: 'history',
            revisions,
            next: { revision, index },
            revision: through,
            compactRevision: 0,
          };
        }
        room -= 1;
        if (revisions.at(-1)?.revision !== revision) revisions.push({ revision, note: NOTE, events: [] });
        revisions.at(-1)?.events.push(query.previous ? event : { ...event, previous: null });
      }
    }
    return { type: 'history', revisions, next: null, revision: through, compactRevision: 0 };
  }
}

export function inRange(
  event: KvEvent,
  { from, to }: { readonly from: Uint8Array; readonly to: Uint8Array },
): boolean {
  const key = event.type === 'put' ? event.entry.key : event.key;
  return Buffer.compare(from, key) <= 0 && (to.length === 0 || Buffer.compare(key, to) < 0);
}

export class FakeSink implements WatchSink {
  bufferedBytes = 0;
  /** The bytes that each message adds to the buffer; 0 means that the client reads immediately. */
  bytesAMessage = 0;
  /** The watch of each message with events that arrived while more than 1 MiB was unread. */
  readonly sentWhileCongested: number[] = [];
  readonly told: [watchId: number, message: WatchMessage][] = [];

  notify(watchId: number, message: WatchMessage): void {
    this.told.push([watchId, message]);
    if (message.type === 'events' && this.bufferedBytes > 2 ** 20) this.sentWhileCongested.push(watchId);
    this.bufferedBytes += this.bytesAMessage;
  }

  /** The messages to this watch so far. */
  to(watchId: number): WatchMessage[] {
    return this.told.filter(([id]) => id === watchId).map(([, message]) => message);
  }
}

export const key = (name: string) => ({ from: utf8(name), to: utf8(`${name}\0`) });
export const prefix = (name: string) => ({
  from: utf8(name),
  to: utf8(name.slice(0, -1) + String.fromCharCode(name.charCodeAt(name.length - 1) + 1)),
});
export const ALL = { from: utf8(''), to: utf8('') };
