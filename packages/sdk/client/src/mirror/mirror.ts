/**
 * A mirror: an in-memory cache of a key range, kept up to date by a watch.
 *
 * Rule: at any time, the copy equals what a scan of the range at `revision` returns.
 * Why it holds: the copy starts from a scan at one revision, and a watch delivers every later event, in order and
 *   exactly once. Events are applied in whole revisions. If the history that the watch needs has been compacted, a new
 *   scan replaces the copy. Events that were already applied are skipped, so the watch and the history reads of sync()
 *   may update the copy concurrently.
 *   Reads omit the entries of the copy that have expired since (expiry-filter.ts).
 * The test that catches a violation: mirror.test.ts compares the copy with a scan at the copy's revision, while leaders
 * are killed, links are cut, and the reader sleeps past a compaction.
 */
import {
  checkNoOptions,
  checkOptions,
  type Consistency,
  ERRORS,
  KvdError,
  RANGE_OPTIONS,
  TIMEOUT_MS_MAX,
} from '@kvd/store-protocol';
import { clearTimeout, performance, setTimeout } from '@kvd/socket';
import { type Bytes, toKeys } from '../bytes.js';
import { checkNoStalenessBound, checkObject, commonOptionsOf } from '../checks.js';
import type { Entry } from '../entry.js';
import type { OperationOptions, RangeOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import type { WatchBatch } from '../watch/watch.js';
import type { WatchEvent } from '../watch/watch-event.js';
import { WatchReader } from '../watch/watch-reader.js';
import { ExpiryFilter } from './expiry-filter.js';
import { MirrorCache, type OnChange } from './mirror-cache.js';
import { LatestChanges, type MirrorChange } from './latest-changes.js';
import { pause } from '../jobs/retry.js';

/** Callbacks for client features that are built on a mirror. */
export interface MirrorCallbacks {
  /** Called when a key has changed. Changes that come from the watch are all reported, in order. */
  readonly onChange?: OnChange;
  /** Called when a new scan has replaced the copy, so changes may have been missed. */
  readonly onReplaced?: () => void;
  /** Called after each update, and when the mirror has ended. */
  readonly onUpdate?: () => void;
}

/**
 * Options of `kv.mirror()`. It copies the keys that match all of `prefix`, `from` and `to`; `{ prefix: '' }` is every
 * key.
 */
export interface MirrorOptions extends RangeOptions, OperationOptions {}

/** The cluster's current revision and the keys in the range (without values), which sync() compares with the copy. */
interface CurrentState {
  readonly revision: number;
  /** Null if there are too many keys to compare individually. */
  readonly keys: readonly Entry[] | null;
}

const RETRY_DELAY_MS = 250;
/** sync() compares the copy with the cluster key by key if the range has at most this many keys, which fit one page. */
const COMPARED_KEYS_MAX = 500;
/** How long sync() waits for the watch before it reads the history. */
const WATCH_WAIT_MS = 100;
/** How many times the initial scan may fail because its revision was compacted. */
const COMPACTIONS_MAX = 3;

/**
 * `kv.mirror({ prefix })`: a continuously updated in-memory copy of a key range. Reads are local and send no request.
 * They may lag by the delivery time of an event; after sync() they do not.
 *
 * get(), entries() and `size` omit a key whose TTL has run out, even if its deletion has not arrived, as during an
 * outage. changes() reports the key when the deletion arrives. The mirror does not trust this machine's wall clock for
 * that. It asks the cluster for the time about once a minute, and measures the time since then, even while the machine
 * sleeps. It can therefore be late by a round trip.
 */
export class Mirror {
  /**
   * Fires when the mirror cannot continue: its auth token lost read permission, another cluster replaced this one, or
   * the client was closed. Its reason is the KvdError, which all reads throw from then on.
   */
  readonly signal: AbortSignal;
  private readonly lost = new AbortController();
  /** Fires when the mirror has ended, to stop its background work. */
  private readonly stopped = new AbortController();
  private readonly expiry = new ExpiryFilter(() => this.context.reads.clock({ signal: this.stopped.signal }));
  /** The copy itself: the entries, and the revision that they reflect. */
  private readonly cache = new MirrorCache((name, before, entry) => {
    this.expiry.onChange(before, entry);
    for (const { changes } of this.readers) changes.record(name, before, entry);
    this.callbacks.onChange?.(name, before, entry);
  });
  /** One item for each running loop over changes(): its unread changes and its iterator. */
  private readonly readers = new Set<{
    readonly changes: LatestChanges;
    readonly reader: WatchReader<MirrorChange>;
  }>();
  /** The events of a revision that has only partly arrived. */
  private partialRevisionEvents: readonly WatchEvent[] = [];
  /** Callbacks to run at the next update. */
  private readonly updateCallbacks: (() => void)[] = [];
  /** The error that reads throw once the mirror has ended. */
  private endError: KvdError | null = null;

  private constructor(
    private readonly context: ClientContext,
    private readonly range: RangeOptions,
    private readonly callbacks: MirrorCallbacks,
  ) {
    this.signal = this.lost.signal;
  }

  /** @internal Resolves when the initial load, a scan with `consistency`, is complete. */
  static async open(
    context: ClientContext,
    options: MirrorOptions,
    callbacks: MirrorCallbacks = {},
    consistency: Consistency = 'linearizable',
  ): Promise<Mirror> {
    checkOptions(checkObject('mirror', options), RANGE_OPTIONS);
    checkNoStalenessBound('mirror()', options);
    const { prefix, from, to } = options;
    const range = { prefix, from, to } as RangeOptions;
    // Called only to validate the range.
    toKeys('mirror', range);
    const mirror = new Mirror(context, range, callbacks);
    await mirror.load(commonOptionsOf(options), COMPACTIONS_MAX, consistency);
    await mirror.expiry.refresh();
    void mirror.follow();
    return mirror;
  }

  /** The entry of a key; undefined if there is none, or if it has expired. */
  get(key: Bytes): Entry | undefined {
    checkNoOptions('get', arguments[1]);
    this.throwIfEnded();
    const entry = this.cache.get(key);
    return entry?.expiresMs === undefined || this.expiry.visibleNow()(entry) ? entry : undefined;
  }

  /** All entries that have not expired, in bytewise key order. */
  entries(): Entry[] {
    checkNoOptions('entries', arguments[0]);
    this.throwIfEnded();
    const entries = this.cache.all();
    return this.expiry.isActive ? entries.filter(this.expiry.visibleNow()) : entries;
  }

  /** How many keys there are. If some of them have a TTL, counting takes time in proportion to their number. */
  get size(): number {
    this.throwIfEnded();
    return this.expiry.isActive ? this.cache.count(this.expiry.visibleNow()) : this.cache.size;
  }

  /** The revision whose state the mirror reflects. */
  get revision(): number {
    this.throwIfEnded();
    return this.cache.revision;
  }

  /**
   * Iterates over the keys that change after this call. A slow reader gets only the latest change of each key. The loop
   * ends without an error when the mirror or the client is closed.
   */
  changes(): AsyncIterableIterator<MirrorChange> {
    checkNoOptions('changes', arguments[0]);
    this.throwIfEnded();
    const changes = new LatestChanges();
    const reader: WatchReader<MirrorChange> = new WatchReader({
      take: () => changes.take(),
      endState: () => {
        if (this.endError === null) return null;
        return { error: this.endError.code === 'KVD_CLOSED' ? null : this.endError };
      },
      onReaderLeft: () => void this.readers.delete(changeLoop),
    });
    const changeLoop = { changes, reader };
    this.readers.add(changeLoop);
    return reader;
  }

  /** Resolves when the mirror includes every write that was acknowledged before this call. */
  async sync(options: OperationOptions = {}): Promise<void> {
    this.throwIfEnded();
    const readOptions = { ...options, consistency: 'linearizable' } as const;
    try {
      const current = await this.readCurrentState(readOptions);
      if (!(await this.waitForRevision(current))) await this.catchUp(current.revision, readOptions);
    } catch (error) {
      this.throwIfEnded();
      if (!hasCode(error, 'KVD_COMPACTED')) throw error;
      await this.load(options, COMPACTIONS_MAX);
    }
    await this.expiry.refresh();
    this.throwIfEnded();
  }

  /** Closes the mirror and ends all loops over its changes. */
  close(): void {
    checkNoOptions('close', arguments[0]);
    if (this.endError !== null) return;
    this.endError = new KvdError('KVD_CLOSED', 'the mirror was closed');
    this.end();
  }

  /** Calls `close()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  /**
   * Reads from the history the events that the watch has not delivered yet. The watch may lag, for example when it is
   * served by a partitioned replica.
   */
  private async catchUp(revision: number, readOptions: OperationOptions): Promise<void> {
    const { range, cache } = this;
    const history = this.context.reads.history({
      ...range,
      ...readOptions,
      fromRevision: cache.revision + 1,
    });
    let lastRevision = revision;
    const events: WatchEvent[] = [];
    for await (const historyRevision of history) {
      if (cache.revision >= revision) return;
      for (const event of historyRevision.events) events.push(event);
      lastRevision = Math.max(lastRevision, historyRevision.revision);
    }
    cache.advance(events, lastRevision);
    this.notifyUpdate();
  }

  /**
   * Reads the current revision, and the keys if there are few. It reads the mirror's own range, because the token may
   * have no permission for other keys.
   */
  private async readCurrentState(readOptions: OperationOptions): Promise<CurrentState> {
    // A result that reaches the limit may be incomplete. For a large range, read one key just to get the revision.
    const limit = this.cache.size <= COMPARED_KEYS_MAX ? COMPARED_KEYS_MAX + 1 : 1;
    const { entries, revision } = await this.context.reads.all(
      { ...this.range, limit, keysOnly: true },
      readOptions,
    );
    return { revision, keys: entries.length < limit ? entries : null };
  }

  /**
   * Waits until the copy has reached `revision`, and resolves with true. If the copy has exactly `keys`, with the same
   * modRevisions, it is already up to date. Otherwise the watch must deliver the changes. Resolves with false if the
   * watch takes longer than WATCH_WAIT_MS, or at once if the copy is behind and `keys` is null.
   */
  private async waitForRevision({ revision, keys }: CurrentState): Promise<boolean> {
    const { cache } = this;
    const deadlineMs = performance.now() + WATCH_WAIT_MS;
    while (cache.revision < revision) {
      if (keys !== null && cache.matches(keys)) cache.advance([], revision);
      else if (keys === null || performance.now() >= deadlineMs || this.endError !== null) return false;
      else await this.nextUpdate(deadlineMs - performance.now());
    }
    return true;
  }

  private nextUpdate(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.updateCallbacks.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  /** Applies the watch's events to the copy until the mirror ends. */
  private async follow(): Promise<void> {
    const { signal } = this.stopped;
    while (!signal.aborted) {
      try {
        const fromRevision = this.cache.revision + 1;
        const watch = this.context.watch({ ...this.range, fromRevision, progress: true, signal });
        this.partialRevisionEvents = [];
        for await (const batch of watch.batches()) this.applyBatch(batch);
        // Only the application can end a watch without an error.
        this.fail(new KvdError('KVD_CLOSED', 'the client was closed'));
      } catch (error) {
        if (hasCode(error, 'KVD_COMPACTED')) await this.reload();
        else this.fail(error as KvdError);
      }
    }
  }

  /** `more` means that the events of `revision` continue in the next batch. They are held back until all are here. */
  private applyBatch({ events, revision, more }: WatchBatch): void {
    const pendingEvents = [...this.partialRevisionEvents, ...events];
    this.partialRevisionEvents = more ? pendingEvents.filter((event) => event.modRevision === revision) : [];
    const completeEvents = more
      ? pendingEvents.filter((event) => event.modRevision < revision)
      : pendingEvents;
    this.cache.advance(completeEvents, more ? revision - 1 : revision);
    this.notifyUpdate();
  }

  /** Reloads the range after the history that the watch needed was compacted. */
  private async reload(): Promise<void> {
    const { signal } = this.stopped;
    while (!signal.aborted) {
      try {
        return await this.load({ timeoutMs: TIMEOUT_MS_MAX, signal }, Number.POSITIVE_INFINITY);
      } catch (error) {
        if (!(error instanceof KvdError && ERRORS[error.code].retry)) return this.fail(error as KvdError);
        await pause(RETRY_DELAY_MS, signal);
      }
    }
  }

  /** Replaces the copy with a scan of the range. Gives up after `compactionsMax` scans were hit by a compaction. */
  private async load(
    options: OperationOptions,
    compactionsMax: number,
    consistency: Consistency = 'linearizable',
  ): Promise<void> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        const request = { ...this.range, consistency, keysOnly: false } as const;
        const { entries, revision } = await this.context.reads.all(request, options);
        this.cache.replace(entries, revision);
        this.callbacks.onReplaced?.();
        return this.notifyUpdate();
      } catch (error) {
        if (!hasCode(error, 'KVD_COMPACTED') || attempt >= compactionsMax) throw error;
      }
    }
  }

  private notifyUpdate(): void {
    if (this.expiry.isActive && this.endError === null) void this.expiry.refresh();
    for (const { reader } of this.readers) reader.deliver();
    for (const callback of this.updateCallbacks.splice(0)) callback();
    this.callbacks.onUpdate?.();
  }

  private fail(error: KvdError): void {
    if (this.endError !== null) return;
    this.endError = error;
    this.lost.abort(error);
    this.end();
  }

  private end(): void {
    this.stopped.abort();
    this.notifyUpdate();
  }

  /** @throws KvdError The mirror is no longer kept up to date */
  private throwIfEnded(): void {
    if (this.endError !== null) throw this.endError;
  }
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof KvdError && error.code === code;
}
