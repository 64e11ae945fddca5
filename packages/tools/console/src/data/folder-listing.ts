/**
 * The model behind the list in the console's key browser. A folder is a key prefix, with `/` as the separator: the keys
 * `app/a` and `app/db/x` give the folder `app/` two rows, the key `app/a` and the subfolder `app/db/`.
 *
 * `FolderList` loads the sorted rows page by page from `GET /v1/folders`, and its owner passes it the changes that a
 * watch reports. The user's token may permit reading only some key ranges of the folder, called spans. They are read
 * one after another. `Bytes` is a string with one character per byte, so `<` compares keys in the cluster's order.
 */
import { signal } from '@preact/signals';
import { type Bytes, readBytesField, percentEncode } from '../api/bytes.js';
import { errorMessageOf } from '../api/call.js';
import { readAllLines } from '../api/streams.js';
import { type KeySpan, spanOf } from '../state/key-range.js';
import { revisionParameter } from './entry.js';

export interface FolderRow {
  /** A whole key, or the prefix of a folder. */
  readonly name: Bytes;
  readonly isFolder: boolean;
  /** The revision of the key's last change. 0 for a subfolder that has not changed since it was listed. */
  readonly revision: number;
  /** The time, in ms, of the last change that arrived while the folder was open, or 0 if there was none. */
  readonly changedAt: number;
}

/** In place of the first key of a page: start at the beginning of the folder. */
const FROM_START: Bytes = '';
const FIRST_PAGE_SIZE = 200;
const PAGE_SIZE = 1_000;
/** The maximum number of rows that reload() requests at once. */
const RELOADED_MAX = 5_000;

export class FolderList {
  /** The rows are mutated in place, since there may be many. `version` is incremented on each change. */
  readonly rows: FolderRow[] = [];
  readonly version = signal(0);
  /** The error message of the last request, or an empty string. */
  readonly problem = signal('');
  readonly isComplete = signal(false);
  /** The first key of the next page. FROM_START if nothing has been read yet, null if everything has been loaded. */
  #next: Bytes | null = FROM_START;
  /** The index of the span being read. */
  #spanIndex = 0;
  #loading: Promise<void> | null = null;
  readonly #closeAbort = new AbortController();
  #requestAbort = new AbortController();

  /**
   * @param spans the key ranges of the folder that the user may read
   * @param revision the revision at which to list the folder, or 0 for the current state
   */
  constructor(
    readonly prefix: Bytes,
    readonly spans: readonly KeySpan[],
    readonly revision = 0,
  ) {}

  close(): void {
    this.#closeAbort.abort();
    this.#requestAbort.abort();
  }

  /** Loads the next page, unless everything is loaded or a request is already in flight. */
  loadMore(): Promise<void> {
    if (this.#next === null) return Promise.resolve();
    this.#loading ??= this.#load(this.#next).then((isLoaded) => {
      this.#loading = null;
      // The render that this triggers may request the next page.
      if (isLoaded) this.version.value += 1;
    });
    return this.#loading;
  }

  /** Reloads as much of the folder as had been loaded. The old rows remain until the new ones arrive. */
  async reload(): Promise<void> {
    this.#requestAbort.abort();
    await this.#loading;
    this.#requestAbort = new AbortController();
    if (this.#closeAbort.signal.aborted) return;
    this.#next = FROM_START;
    await this.loadMore();
  }

  /**
   * Loads the page that begins at `from`. FROM_START starts over and replaces all rows. Returns false if the
   * request failed or was aborted.
   */
  async #load(from: Bytes): Promise<boolean> {
    try {
      const isFirstPage = from === FROM_START;
      if (isFirstPage) this.#spanIndex = 0;
      const lines = await this.#fetchPage(from, isFirstPage ? this.#firstPageSize() : PAGE_SIZE);
      if (isFirstPage) this.rows.length = 0;
      this.#appendPage(lines);
      this.isComplete.value = this.#next === null;
      this.problem.value = '';
      return true;
    } catch (error) {
      if (!this.#requestAbort.signal.aborted) this.problem.value = errorMessageOf(error);
      return false;
    }
  }

  /** On a reload, the first page covers the rows that were already loaded, up to RELOADED_MAX. */
  #firstPageSize(): number {
    return Math.min(Math.max(FIRST_PAGE_SIZE, this.rows.length), RELOADED_MAX);
  }

  /** Adds the rows in a response, one per JSON line, and records where the next page begins. */
  #appendPage(lines: readonly object[]): void {
    // A line with the field `more` is not a row. It says that the span continues, at the key in its field `next`.
    const continuationLine = lines.find((line) => 'more' in line);
    if (continuationLine === undefined) {
      this.#spanIndex += 1;
      this.#next = this.spans[this.#spanIndex]?.from ?? null;
    } else this.#next = readBytesField(continuationLine, 'next');
    for (const line of lines) {
      const row = rowOf(line);
      // A subfolder that overlaps several spans is returned once for each span. List it only once.
      if (line !== continuationLine && row.name !== this.rows.at(-1)?.name) this.rows.push(row);
    }
  }

  #fetchPage(from: Bytes, limit: number): Promise<object[]> {
    const { from: spanStart = '', to: spanEnd = '' } = this.spans[this.#spanIndex] ?? {};
    // Send `to` only if the span ends before the folder does.
    const toParameter = spanEnd === spanOf(this.prefix).to ? '' : `&to=${percentEncode(spanEnd)}`;
    const rangeParameters = `&from=${percentEncode(from === FROM_START ? spanStart : from)}${toParameter}`;

    const path = `/v1/folders?prefix=${percentEncode(this.prefix)}&limit=${limit}${rangeParameters}${revisionParameter(this.revision)}`;
    return readAllLines<object>(path, { signal: this.#requestAbort.signal });
  }

  /** Updates the rows after a key in this folder, or in one of its subfolders, has changed. */
  async onChange(key: Bytes, exists: boolean, revision: number): Promise<void> {
    const slash = key.indexOf('/', this.prefix.length);
    const isFolder = slash >= 0;
    const name = isFolder ? key.slice(0, slash + 1) : key;
    // Ignore a row beyond the loaded pages. It will come with a later page.
    if (this.#next !== null && this.#next !== FROM_START && name >= this.#next) return;
    // A subfolder disappears only when its last key is deleted.
    const stillExists = exists || (isFolder && (await hasKeys(name)));
    const index = this.#indexOf(name);
    const isListed = this.rows[index]?.name === name;
    const replacementRows = stillExists ? [{ name, isFolder, revision, changedAt: Date.now() }] : [];
    this.rows.splice(index, isListed ? 1 : 0, ...replacementRows);
    this.version.value += 1;
  }

  /** Returns the index of the name, or its insertion point. */
  #indexOf(name: Bytes): number {
    let low = 0;
    let high = this.rows.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((this.rows[middle]?.name ?? '') < name) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** Checks whether any key has this prefix. Returns true if the request fails, since there may be one. */
export async function hasKeys(prefix: Bytes, revision = 0): Promise<boolean> {
  try {
    const lines = await readAllLines<object>(
      `/v1/kv?prefix=${percentEncode(prefix)}&limit=1&keys_only${revisionParameter(revision)}`,
    );
    return lines.length > 0;
  } catch {
    return true;
  }
}

function rowOf(line: object): FolderRow {
  const isFolder = 'folder' in line || 'folderBase64' in line;
  const revision = 'modRevision' in line ? Number(line.modRevision) : 0;
  return { name: readBytesField(line, isFolder ? 'folder' : 'key'), isFolder, revision, changedAt: 0 };
}
