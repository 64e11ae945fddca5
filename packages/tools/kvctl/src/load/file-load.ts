/**
 * The import behind `kvctl load`: puts each entry (key and value) of a file into the cluster. It also collects notes
 * for the user: how ambiguous input was interpreted, and which entries were skipped. `npm start` uses it for the sample
 * data.
 */
import type { KvdClient } from '@kvd/client';
import { checkKey, checkValue, isPresenceKey, KvdError } from '@kvd/store-protocol';
import { defined } from '../context.js';
import { refused } from '../errors.js';
import { parseBytes, printable } from '../io/bytes.js';
import { nameOf, openInput } from '../io/input.js';
import { type BadEntry, isBadEntry, KeySample, type LoadEntry, type LoadItem, NOTES_MAX } from './entry.js';
import { ErasedKeys } from './erased-keys.js';
import { PutWindow } from './put-window.js';
import { QueuePuts } from './queue-puts.js';
import { prepend, readEntries, type ReadOptions } from './read.js';

/** The most keys that are remembered to report duplicates. */
const KEYS_REMEMBERED_MAX = 500_000;
/** Parsers quote the input in their messages, and it may have any length. */
const MESSAGE_LENGTH_MAX = 1_000;

const SLASH = Buffer.from('/');

interface LoadOptions extends ReadOptions {
  /** A new lease for the entries that had a lease when they were exported. Without it, those entries are skipped. */
  readonly lease?: number;
  /** The prefix for all keys, as typed by the user. With `--under app`, the key `port` becomes `app/port`. */
  readonly under?: string;
  /** Also store the keys that have been erased. */
  readonly includeErased?: boolean;
  readonly stop?: AbortSignal;
  /** The --reason that the history of the keys records with each put. Unrelated to the notes for the user. */
  readonly note?: { readonly reason?: string };
}

export class FileLoad {
  /** The number of entries stored. */
  loaded = 0;
  /** The number of entries that were skipped because their key has been erased. */
  erasedCount = 0;
  private erasureNotices: readonly string[] = [];
  /** Skipped: keys of lock holders, workers and the like. A KeySample keeps a count and a few examples. */
  private readonly presenceKeys = new KeySample();
  /** Skipped: entries that had a lease, if no new one was given. */
  private readonly leasedKeys = new KeySample();
  /** Skipped: entries whose expiry time has passed. */
  private readonly expiredKeys = new KeySample();
  /** The cluster's time when the first entry with an expiry time was read. */
  private clusterTimeMs: number | undefined;
  private readonly notes: string[] = [];
  private noteCount = 0;
  /** The line on which each key was last seen, to report duplicates. */
  private readonly lineByKey = new Map<string, number>();
  /** The items of the file, once it is open. */
  private items: AsyncIterable<LoadItem> | undefined;
  private isDump = false;
  private reader: AsyncGenerator<LoadItem> | undefined;

  constructor(
    private readonly file: string,
    private readonly options: LoadOptions = {},
  ) {}

  /** The number of entries that were skipped. */
  get skippedCount(): number {
    return this.presenceKeys.count + this.leasedKeys.count + this.expiredKeys.count + this.erasedCount;
  }

  /** The command line that produces the same keys again. */
  private get commandLine(): string {
    const { format = 'auto', under, includeErased } = this.options;
    return `kvctl load ${this.file}${format === 'auto' ? '' : ` --format ${format}`}${under ? ` --under ${under}` : ''}${includeErased ? ' --include-erased' : ''}`;
  }

  /**
   * Reads the file as far as it takes to know that something can be stored: a JSON lines file up to its first entry,
   * and any other file completely. It needs no cluster. `onBytes` gets the size of each chunk that is read.
   *
   * @throws CliError, KvdError as run() does
   */
  async open(onBytes?: (bytes: number) => void): Promise<AsyncIterable<LoadItem>> {
    const { file, options } = this;
    const prefix = this.keyPrefix();
    const validate = ({ key, value, isLeased }: LoadEntry): void => {
      const willBeSkipped = isPresenceUnder(prefix, key) || (isLeased && options.lease === undefined);
      if (willBeSkipped) return;
      if (key.length === 0 && prefix.length === 0)
        throw new KvdError('KVD_BAD_REQUEST', 'the name is empty, but a key has at least one byte');
      checkKey(Buffer.concat([prefix, key]));
      checkValue(value);
    };
    async function* chunks(): AsyncGenerator<Buffer> {
      for await (const chunk of (await openInput(file)) as AsyncIterable<Buffer>) {
        onBytes?.(chunk.length);
        yield chunk;
      }
    }
    const onDump = (): void => {
      this.isDump = true;
    };
    const items = readEntries(chunks(), { ...options, file, validate, onDump });
    this.reader = items;
    const first = await items.next();
    if (first.done !== true && isBadEntry(first.value)) {
      await this.close();
      this.throwWithAdvice({ line: first.value.line, error: errorOf(first.value) }, first.value.line);
    }
    this.items = prepend(first.done === true ? [] : [first.value], items);
    return this.items;
  }

  /** Closes the file after open(), if run() is not called. An open stdin would keep the process alive. */
  async close(): Promise<void> {
    await this.reader?.return(undefined);
  }

  /**
   * Stores every entry up to the first that fails.
   *
   * @throws CliError refused for the first entry that cannot be stored, KvdError for the first put that failed.
   *   Both name the line, and say how many entries are stored and how to go on.
   */
  async run(client: KvdClient): Promise<void> {
    const items = this.items ?? (await this.open());
    const { options } = this;
    const { lease, stop, note: reasonOption } = options;
    const prefix = this.keyPrefix();
    const erasedKeys = new ErasedKeys(
      client,
      options.includeErased ?? false,
      this.isDump ? prefix.length : 0,
    );
    const count = (handled: number): void => {
      this.erasureNotices = [...erasedKeys.notices()];
      this.erasedCount = erasedKeys.skipped.count;
      this.loaded = Math.max(0, handled - this.erasedCount);
    };
    // Keeps several puts in flight, and remembers the first that failed.
    const puts = new PutWindow(erasedKeys.target);
    // The first entry that could not be parsed. The reader yields three kinds of item: bad entries, notes and entries.
    let parseFailure: PutWindow['failure'] = null;
    const queuePuts = new QueuePuts();
    let firstDeferredLine = Number.POSITIVE_INFINITY;
    try {
      for await (const item of items) {
        stop?.throwIfAborted();
        const { line } = item;
        if (isBadEntry(item)) parseFailure = { line, error: errorOf(item) };
        else if ('note' in item) this.addNote(line, item.note);
        else if ('omittedNotes' in item) this.noteCount += item.omittedNotes;
        else if (isPresenceUnder(prefix, item.key)) this.presenceKeys.add(item.key);
        else if (item.isLeased && lease === undefined) this.leasedKeys.add(item.key);
        else if (item.expiresMs !== undefined && (await this.hasPassed(item.expiresMs, client)))
          this.expiredKeys.add(item.key);
        else {
          const key = Buffer.concat([prefix, item.key]);
          this.checkDuplicate(key, line);
          const lifetime = defined({ lease: item.isLeased ? lease : undefined, expiresMs: item.expiresMs });
          const isPermanent = !item.isLeased && item.expiresMs === undefined;
          if (isPermanent && queuePuts.defer({ ...item, key }))
            firstDeferredLine = Math.min(firstDeferredLine, line);
          else await puts.put({ ...item, key }, { ...reasonOption, ...lifetime });
        }
        if ((puts.failure ?? parseFailure) !== null) break;
      }
    } finally {
      await puts.idle();
      count(puts.stored);
    }
    // A failed put is always on an earlier line than an entry that could not be parsed.
    const firstFailure = puts.failure ?? parseFailure;
    // After a failure the deferred keys are not stored, because the rest of the file may belong to the same jobs.
    if (firstFailure !== null)
      this.throwWithAdvice(firstFailure, Math.min(firstFailure.line, firstDeferredLine));
    try {
      await queuePuts.store(erasedKeys, { ...reasonOption, ...defined({ signal: stop }) });
    } catch (error) {
      this.throwWithAdvice({ line: firstDeferredLine, error }, firstDeferredLine);
    } finally {
      count(puts.stored + queuePuts.stored);
    }
  }

  /** A key that expires during the load is still put. It keeps its expiry time, so no read returns it. */
  private async hasPassed(timeMs: number, client: KvdClient): Promise<boolean> {
    this.clusterTimeMs ??= await client.now();
    return timeMs <= this.clusterTimeMs;
  }

  /** The --under prefix, with a slash added unless it is empty or already ends in one. */
  private keyPrefix(): Uint8Array {
    const { under = '', encoding = 'text' } = this.options;
    const prefix = parseBytes(under, encoding);
    return prefix.length === 0 || prefix.at(-1) === SLASH[0] ? prefix : Buffer.concat([prefix, SLASH]);
  }

  /** Throws the error, after adding the line number and how to resume the load to its message. */
  private throwWithAdvice({ line, error }: NonNullable<PutWindow['failure']>, resumeLine: number): never {
    const storedText = this.loaded === 1 ? '1 entry is' : `${this.loaded} entries are`;
    const advice =
      this.loaded === 0
        ? 'Nothing is stored.'
        : `${storedText} stored; fix the line, then resume with: ${this.commandLine} --from-line ${resumeLine}`;
    if (error instanceof Error)
      error.message = `${nameOf(this.file)}: line ${line}: ${error.message}. ${advice}`;
    throw error;
  }

  /** Yields notes on how the input was interpreted, what was skipped, and how to load the skipped entries. */
  *notices(): Generator<string> {
    const { notes, presenceKeys, leasedKeys, expiredKeys } = this;
    yield* notes;
    if (this.noteCount > NOTES_MAX) yield `… and ${this.noteCount - NOTES_MAX} more such lines`;
    yield* this.erasureNotices;
    if (presenceKeys.count > 0)
      yield `skipped, because they belong to a lock holder, a worker or another running process: ${presenceKeys.text}`;
    if (expiredKeys.count > 0) yield `skipped, because they have expired: ${expiredKeys.text}`;
    if (leasedKeys.count > 0)
      yield `skipped, because they had a lease: ${leasedKeys.text}; to load them with a new lease: ${this.commandLine} --lease "$(kvctl lease grant SECONDS)"`;
  }

  private addNote(line: number, text: string): void {
    if (++this.noteCount <= NOTES_MAX) this.notes.push(`${nameOf(this.file)}: line ${line}: ${elided(text)}`);
  }

  /** Adds a note when the file has the key twice. */
  private checkDuplicate(key: Buffer, line: number): void {
    const keyString = key.toString('latin1');
    const earlierLine = this.lineByKey.get(keyString);
    if (earlierLine !== undefined)
      this.addNote(line, `${printable(key)} is a duplicate: this value replaces that of line ${earlierLine}`);
    if (earlierLine !== undefined || this.lineByKey.size < KEYS_REMEMBERED_MAX)
      this.lineByKey.set(keyString, line);
  }
}

function isPresenceUnder(prefix: Uint8Array, key: Uint8Array): boolean {
  return isPresenceKey(key) || isPresenceKey(Buffer.concat([prefix, key]));
}

function errorOf({ problem, code }: BadEntry): Error {
  return code === undefined ? refused(elided(problem)) : new KvdError(code, problem);
}

/** Elides the middle of a long message, such as one that quotes the file. */
function elided(message: string): string {
  const half = MESSAGE_LENGTH_MAX / 2;
  const isLong = message.length > MESSAGE_LENGTH_MAX;
  return isLong ? `${message.slice(0, half)}…${message.slice(-half)}` : message;
}
