/**
 * A mirror: an in-memory cache of a key range, kept up to date by a watch.
 *
 * Rule: at any time, the copy equals what a scan of the range at `revision` returns.
 * Why it holds: the copy starts from a scan at one revision, and a watch delivers every later event, in order and
 *   exactly once. Events are applied in whole revisions. If the history that the watch needs has been compacted, a new
 *   scan replaces the copy. Events that were already applied are skipped, so several sources may run concurrently.
 * The test that catches a violation: mirror.test.ts compares the copy with a scan at the copy's revision, while leaders
 * are killed, links are cut, and the reader sleeps past a compaction.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { checkNoOptions, checkOptions, ERRORS, KvdError, RANGE_OPTIONS, TIMEOUT_MS_MAX } from '@kvd/protocol';
import { type Bytes, toKeys } from '../bytes.js';
import { checkObject, sharedOf } from '../checks.js';
import type { Entry } from '../entry.js';
import type { OperationOptions, RangeOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import type { WatchBatch } from '../watch/watch.js';
import type { WatchEvent } from '../watch/watch-event.js';
import { WatchReader } from '../watch/watch-reader.js';
import { MirrorCopy, type OnChange } from './mirror-cache.js';
import { LatestChanges, type MirrorChange } from './latest-changes.js';

/** Callbacks for client features that are built on a mirror. */
export interface MirrorFeed {
  /** Called when a key has changed. Changes that come from the watch are all reported, in order. */
  readonly onChange?: OnChange;
  /** Called when a new scan has replaced the copy, so changes may have been missed. */
  readonly onReplaced?: () => void;
  /** Called after each update, and when the mirror has ended. */
  readonly onStep?: () => void;
}

/** The keys that match all of prefix, from and to; `{ prefix: '' }` is every key. */
export interface MirrorOptions extends RangeOptions, OperationOptions {}

/** The cluster's state of the range at a revision. */
interface CurrentState {
  readonly revision: number;
  /** Null if there are too many keys to compare individually. */
  readonly keys: readonly Entry[] | null;
}

const RETRY_DELAY_MS = 250;
/** A range of up to this many keys can be read as one page. */
const FEW_KEYS = 500;
/** How long sync() waits for the watch before it reads the history. */
const WATCH_MS = 100;
/** How many times the initial scan may fail because its revision was compacted. */
const COMPACTIONS_MAX = 3;

/**
 * `kv.mirror({ prefix })`: a continuously updated in-memory copy of a key range. Reads are local and send no request.
 * They may lag by the delivery time of an event; after sync() they do not.
 */
export class Mirror {
  /**
   * Fires when the mirror cannot continue: its token lost read permission, another cluster replaced this one, or the
   * client was closed. Its reason is the KvdError, which all reads throw from then on.
   */
  readonly signal: AbortSignal;
  private readonly lost = new AbortController();
  /** Fires when the mirror has ended, to stop its background work. */
  private readonly over = new AbortController();
  private readonly copy = new MirrorCopy((name, before, entry) => {
    for (const { changes } of this.readers) changes.note(name, before, entry);
    this.feed.onChange?.(name, before, entry);
  });
  private readonly readers = new Set<{
    readonly changes: LatestChanges;
    readonly reader: WatchReader<MirrorChange>;
  }>();
  /** The events of a revision that has only partly arrived. */
  private begun: readonly WatchEvent[] = [];
  /** Callbacks to run at the next update. */
  private readonly waiting: (() => void)[] = [];
  /** The error that reads throw once the mirror has ended. */
  private refusal: KvdError | null = null;

  private constructor(
    private readonly parts: ClientContext,
    private readonly range: RangeOptions,
    private readonly feed: MirrorFeed,
  ) {
    this.signal = this.lost.signal;
  }

  /** @internal Resolves when the initial load is complete. */
  static async open(parts: ClientContext, options: MirrorOptions, feed: MirrorFeed = {}): Promise<Mirror> {
    checkOptions(checkObject('mirror', options), RANGE_OPTIONS);
    const { prefix, from, to } = options;
    const range = { prefix, from, to } as RangeOptions;
    toKeys('mirror', range);
    const mirror = new Mirror(parts, range, feed);
    await mirror.load(sharedOf(options), COMPACTIONS_MAX);
    void mirror.follow();
    return mirror;
  }

  /** The entry of a key; undefined if there is none. */
  get(key: Bytes): Entry | undefined {
    checkNoOptions('get', arguments[1]);
    this.check();
    return this.copy.get(key);
  }

  /** All entries, in bytewise key order. */
  entries(): Entry[] {
    checkNoOptions('entries', arguments[0]);
    this.check();
    return this.copy.all();
  }

  /** How many keys there are. */
  get size(): number {
    this.check();
    return this.copy.size;
  }

  /** The revision whose state the mirror reflects. */
  get revision(): number {
    this.check();
    return this.copy.revision;
  }

  /**
   * Iterates over the keys that change after this call. A slow reader gets only the latest change of each key. The loop
   * ends without an error when the mirror or the client is closed.
   */
  changes(): AsyncIterableIterator<MirrorChange> {
    checkNoOptions('changes', arguments[0]);
    this.check();
    const changes = new LatestChanges();
    const reader: WatchReader<MirrorChange> = new WatchReader({
      take: () => changes.take(),
      over: () => {
        if (this.refusal === null) return null;
        return { error: this.refusal.code === 'KVD_CLOSED' ? null : this.refusal };
      },
      left: () => void this.readers.delete(each),
    });
    const each = { changes, reader };
    this.readers.add(each);
    return reader;
  }

  /** Resolves when the mirror includes every write that was acknowledged before this call. */
  async sync(options: OperationOptions = {}): Promise<void> {
    this.check();
    const reads = { ...options, consistency: 'linearizable' } as const;
    try {
      const present = await this.readCurrentState(reads);
      if (!(await this.waitForRevision(present))) await this.catchUp(present.revision, reads);
    } catch (error) {
      this.check();
      if (!hasCode(error, 'KVD_COMPACTED')) throw error;
      await this.load(options, COMPACTIONS_MAX);
    }
    this.check();
  }

  /** Closes the mirror and ends all loops over its changes. */
  close(): void {
    checkNoOptions('close', arguments[0]);
    if (this.refusal !== null) return;
    this.refusal = new KvdError('KVD_CLOSED', 'the mirror was closed');
    this.end();
  }

  /**
   * Reads from the history the events that the watch has not delivered yet. The watch may lag, as on a partitioned
   * replica.
   */
  private async catchUp(revision: number, reads: OperationOptions): Promise<void> {
    const { range, copy } = this;
    const history = this.parts.reads.history({ ...range, ...reads, fromRevision: copy.revision + 1 });
    let last = revision;
    const events: WatchEvent[] = [];
    for await (const each of history) {
      if (copy.revision >= revision) return;
      for (const event of each.events) events.push(event);
      last = Math.max(last, each.revision);
    }
    copy.advance(events, last);
    this.serve();
  }

  /**
   * Reads the current revision, and the keys if there are few. It reads the mirror's own range, because the token may
   * have no permission for other keys.
   */
  private async readCurrentState(reads: OperationOptions): Promise<CurrentState> {
    const limit = this.copy.size <= FEW_KEYS ? FEW_KEYS + 1 : 1;
    const { entries, revision } = await this.parts.reads.all({ ...this.range, limit, keysOnly: true }, reads);
    return { revision, keys: entries.length < limit ? entries : null };
  }

  /**
   * Waits until the copy has reached `revision`, and resolves with true. If the copy has the same keys with the same
   * revisions, it is already up to date. Otherwise the watch must deliver the changes; resolves with false if it does
   * not do so in time.
   */
  private async waitForRevision({ revision, keys }: CurrentState): Promise<boolean> {
    const { copy } = this;
    const endMs = performance.now() + WATCH_MS;
    while (copy.revision < revision) {
      if (keys !== null && copy.has(keys)) copy.advance([], revision);
      else if (keys === null || performance.now() >= endMs || this.refusal !== null) return false;
      else await this.nextStep(endMs - performance.now());
    }
    return true;
  }

  private nextStep(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.waiting.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  private async follow(): Promise<void> {
    const { signal } = this.over;
    while (!signal.aborted) {
      try {
        const fromRevision = this.copy.revision + 1;
        const watch = this.parts.watch({ ...this.range, fromRevision, progress: true, signal });
        this.begun = [];
        for await (const batch of watch.batches()) this.take(batch);
        // Only the application can end a watch without an error.
        this.fail(new KvdError('KVD_CLOSED', 'the client was closed'));
      } catch (error) {
        if (hasCode(error, 'KVD_COMPACTED')) await this.reload();
        else this.fail(error as KvdError);
      }
    }
  }

  private take({ events, revision, more }: WatchBatch): void {
    const all = [...this.begun, ...events];
    this.begun = more ? all.filter((event) => event.modRevision === revision) : [];
    const whole = more ? all.filter((event) => event.modRevision < revision) : all;
    this.copy.advance(whole, more ? revision - 1 : revision);
    this.serve();
  }

  /** Reloads the range after the history that the watch needed was compacted. */
  private async reload(): Promise<void> {
    const { signal } = this.over;
    while (!signal.aborted) {
      try {
        return await this.load({ timeoutMs: TIMEOUT_MS_MAX, signal }, Number.POSITIVE_INFINITY);
      } catch (error) {
        if (!(error instanceof KvdError && ERRORS[error.code].retry)) return this.fail(error as KvdError);
        await sleep(RETRY_DELAY_MS, undefined, { signal }).catch(() => undefined);
      }
    }
  }

  /** Reads everything, at one revision. */
  private async load(options: OperationOptions, compactionsMax: number): Promise<void> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        const asked = { ...this.range, consistency: 'linearizable', keysOnly: false } as const;
        const { entries, revision } = await this.parts.reads.all(asked, options);
        this.copy.replace(entries, revision);
        this.feed.onReplaced?.();
        return this.serve();
      } catch (error) {
        if (!hasCode(error, 'KVD_COMPACTED') || attempt >= compactionsMax) throw error;
      }
    }
  }

  private serve(): void {
    for (const { reader } of this.readers) reader.serve();
    for (const stepped of this.waiting.splice(0)) stepped();
    this.feed.onStep?.();
  }

  private fail(error: KvdError): void {
    if (this.refusal !== null) return;
    this.refusal = error;
    this.lost.abort(error);
    this.end();
  }

  private end(): void {
    this.over.abort();
    this.serve();
  }

  /** @throws KvdError The mirror is no longer kept up to date */
  private check(): void {
    if (this.refusal !== null) throw this.refusal;
  }
}

function hasCode(error: unknown, code: string): boolean {
  return error instanceof KvdError && error.code === code;
}
