/**
 * The streams that a range scan merges (scan.ts). A stream yields on-disk records in key order, overlaid with the
 * in-memory changes to the same keys. It is read in chunks until it has everything that fits in a page, one response to
 * the client. A scan has one stream of current records and, if it reads a past revision, one of earlier versions.
 *
 * The overlay is the sorted list of changes that are not on disk yet. It is merged with the disk records as they are
 * read.
 */
import { PAGE_BYTES_MAX, PAGE_ENTRIES_MAX, type ScanRequest } from '@kvd/store-protocol';
import { keyBytes, nextPairs, type Pair, type RangeReader, type Coroutine } from '@kvd/storage';
import { compareText } from './compare-text.js';
import { isStub, type KvRecord, sizeOf } from './kv-record.js';
import { loadValues } from '../persistence/out-of-line-values.js';

/** The maximum number of keys that one page of a count covers. */
const COUNT_MAX = 50_000;
/** A page ends after reading this many records, even if few of them belong in it. */
const READ_MAX = 50_000;
/**
 * The number of records per disk read (a chunk). Each read has a fixed cost regardless of its size, so a single read
 * covers a page of 1,024 entries plus the following key, which shows where the next page begins.
 */
const CHUNK_RECORDS = 1025;
const CHUNK_RECORDS_MIN = 64;
/** The read sizes when a filter (`prefilter`) excludes records. They replace READ_MAX and CHUNK_RECORDS. */
const FILTERED_READ_MAX = 8192;
const FILTERED_CHUNK_RECORDS = 1024;

export type ScanItem = readonly [key: string, record: KvRecord];

export interface ScanItems {
  /** The items, in any order. Some may be past `end`. */
  readonly items: readonly ScanItem[];
  /** Where the next page begins, or null if nothing is left. */
  readonly end: string | null;
  /** The number of records that a filter excluded. */
  readonly excluded?: number;
}

export interface ScanSource {
  /** The last key read. All items before it have been found. Null before the first read. */
  readonly lastKey: string | null;
  /** True once the page is full, or the range has no more keys. */
  readonly isDone: boolean;
  /** The first key that did not fit into the page. Null if all did. */
  readonly end: string | null;
  /** Reads the next chunk. */
  readNext(): Coroutine;
  /** Returns the items before `end` with their values. */
  finish(end: string | null): Coroutine<readonly ScanItem[]>;
  close(): void;
}

/** Decodes a key-value pair from disk. The record is null if it is to be skipped. */
export type PairDecoder = (pair: Pair) => { readonly key: string; readonly record: KvRecord | null };

interface ScanStreamInputs {
  /** The in-memory records, in key order. A null record means that the key does not exist, even if it is on disk. */
  readonly overlay: readonly (readonly [string, KvRecord | null])[];
  readonly reader: RangeReader;
  /** The key at which `overlay` and `reader` end, if that is before the end of the range. Otherwise null. */
  readonly rangeEnd: string | null;
  readonly decode: PairDecoder;
  /** Returns false if the pair can be skipped without decoding it. If absent, no pair can. */
  readonly mayMatch?: ((pair: Pair) => boolean) | undefined;
  /** Selects the state's key prefix on disk. Needed to read large values, which are stored separately. */
  readonly generation: number;
}

export class ScanStream implements ScanSource {
  /** How many records were read from disk. */
  recordsRead = 0;
  /** How many records were left out: on disk because of the filter, and in the overlay because they are null. */
  excluded = 0;
  lastKey: string | null = null;
  isDone = false;
  end: string | null = null;
  private readonly items: ScanItem[] = [];
  private readonly countMax: number;
  /** Index of the next overlay entry. */
  private position = 0;
  private bytes = 0;

  constructor(
    private readonly request: ScanRequest,
    private readonly inputs: ScanStreamInputs,
  ) {
    this.countMax = pageCountMax(request);
  }

  close(): void {
    this.inputs.reader.close();
  }

  *readNext(): Coroutine {
    // Read one key more than fits, to learn where the next page begins.
    const itemsNeeded = this.countMax - this.items.length + 1;
    const isFiltered = this.inputs.mayMatch !== undefined;
    const chunkSize = isFiltered
      ? FILTERED_CHUNK_RECORDS
      : Math.min(CHUNK_RECORDS, Math.max(CHUNK_RECORDS_MIN, itemsNeeded));
    this.mergeChunk(yield* nextPairs(this.inputs.reader, chunkSize));
  }

  *finish(end: string | null): Coroutine<readonly ScanItem[]> {
    const isBefore = ([key]: ScanItem): boolean => end === null || compareKeys(this.request, key, end) < 0;
    const items = this.items.filter(isBefore);
    const { countOnly, keysOnly } = this.request;
    if (countOnly || keysOnly || !items.some(([, record]) => isStub(record))) return items;
    // Some records are stubs: their large values are stored separately, and are read only now.
    const records = items.map(([key, record]) => [keyBytes(key), record] as const);
    const withValues = yield* loadValues(this.inputs.reader, this.inputs.generation, records);
    return items.map(([key], i) => [key, withValues[i] as KvRecord]);
  }

  /** Merges a chunk from disk into the page. An empty chunk means that the disk has no more records. */
  private mergeChunk(pairs: readonly Pair[]): void {
    const { mayMatch } = this.inputs;
    for (const [i, pair] of pairs.entries()) {
      // The last record is always decoded, because it shows how far the stream has advanced.
      if (mayMatch !== undefined && i < pairs.length - 1 && !mayMatch(pair)) {
        this.recordsRead += 1;
        this.excluded += 1;
      } else if (!this.mergeDiskPair(pair)) return;
    }
    if (pairs.length > 0) return;
    this.isDone = true;
    if (this.addOverlayBefore(null)) this.end = this.inputs.rangeEnd;
  }

  /** Adds the overlay entries that precede the pair, and then the pair. Returns false if the page is full. */
  private mergeDiskPair(pair: Pair): boolean {
    const { key, record } = this.inputs.decode(pair);
    if (!this.addOverlayBefore(key)) return false;
    this.recordsRead += 1;
    // A page ends between two keys, never between two versions of one key. Otherwise the next page would begin where
    // this one did.
    const readMax = this.inputs.mayMatch === undefined ? READ_MAX : FILTERED_READ_MAX;
    if (this.recordsRead > readMax && key !== this.lastKey) return this.stopAt(key);
    this.lastKey = key;
    return this.addUnlessHidden(key, record);
  }

  /** Adds a disk record, unless it is null or the overlay hides it. Returns false if the page is full. */
  private addUnlessHidden(key: string, record: KvRecord | null): boolean {
    const overlayEntry = this.inputs.overlay[this.position];
    // If the overlay has this key, the disk record is outdated. addOverlayBefore() adds the overlay entry later.
    if (overlayEntry?.[0] === key || record === null) return true;
    return this.take(key, record);
  }

  /** Adds the overlay entries before `key`, or all remaining ones if it is null. Returns false if the page is full. */
  private addOverlayBefore(key: string | null): boolean {
    for (;;) {
      const overlayEntry = this.inputs.overlay[this.position];
      if (
        overlayEntry === undefined ||
        (key !== null && compareKeys(this.request, overlayEntry[0], key) >= 0)
      )
        return true;
      if (overlayEntry[1] === null) this.excluded += 1;
      else if (!this.take(overlayEntry[0], overlayEntry[1])) return false;
      this.position += 1;
    }
  }

  /** Adds an item to the page. If it does not fit, ends the page before it and returns false. */
  private take(key: string, record: KvRecord): boolean {
    const bytes = bytesOf(key, record, this.request);
    const isFull = this.items.length > 0 && this.bytes + bytes > PAGE_BYTES_MAX;
    if (isFull || this.items.length >= this.countMax) return this.stopAt(key);
    this.items.push([key, record]);
    this.bytes += bytes;
    return true;
  }

  private stopAt(key: string): false {
    this.isDone = true;
    this.end = key;
    return false;
  }
}

/** Compares two keys in the order of the scan. */
export function compareKeys({ reverse }: ScanRequest, a: string, b: string): number {
  return reverse ? compareText(b, a) : compareText(a, b);
}

export function pageCountMax({ countOnly, limit }: ScanRequest): number {
  const pageMax = countOnly ? COUNT_MAX : PAGE_ENTRIES_MAX;
  return limit > 0 ? Math.min(limit, pageMax) : pageMax;
}

/** How many bytes of a page the item takes. */
export function bytesOf(key: string, record: KvRecord, { countOnly, keysOnly }: ScanRequest): number {
  if (countOnly) return 0;
  return key.length + (keysOnly ? 0 : sizeOf(record));
}
