/**
 * The rows of a folder, as a virtualized list. Only the visible rows are in the DOM, so a million rows scroll as fast
 * as ten.
 */
import { type Signal, signal, useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import { type Bytes, bytesIn, bytesOf, encoded, shown } from '../api/bytes.js';
import { errorMessageOf } from '../api/call.js';
import { allLines } from '../api/streams.js';
import { Empty, Field, Form, Problem } from '../parts/basics.js';
import { bytes, count } from '../parts/format.js';
import { useUntilAborted } from '../parts/hooks.js';
import { sleep } from '../state/cluster.js';
import { type Span, spanOf } from '../state/key-range.js';
import { go, hasNavigated, hrefOf, wasOf } from '../state/route.js';
import { atRevision, readEntry } from './entry.js';

const ROW_HEIGHT = 32;
const OVERSCAN_ROWS = 12;
/** The next page is requested when this many rows are left. */
const PREFETCH_ROWS = 400;
const FRESH_MS = 3_000;
const DEBOUNCE_MS = 300;

export interface FolderRowsProps {
  readonly list: FolderList;
  /** The name prefix that the user has typed so far. */
  readonly filter: Signal<string>;
  readonly at: Bytes;
  readonly chosen: Bytes;
  readonly then: number;
}

export function FolderRows({ list, filter, at, chosen, then }: FolderRowsProps) {
  const place = useRef<HTMLDivElement>(null);
  const top = useSignal(0);
  const height = useSignal(600);

  useLayoutEffect(() => {
    const box = place.current;
    if (box === null) return undefined;
    const observer = new ResizeObserver(() => {
      height.value = box.clientHeight;
    });
    observer.observe(box);
    return () => observer.disconnect();
  }, []);
  // Opening a folder removes the old rows, and the focus is lost with them.
  const isRead = list.version.value > 0;
  useEffect(() => {
    const isLost = document.activeElement === document.body && hasNavigated.value;
    if (isRead && isLost) (place.current?.querySelector('a') ?? place.current)?.focus();
  }, [isRead]);
  // Reading `version` subscribes this component, so it renders again when the rows change.
  const isEmpty = isRead && list.isComplete.value && list.rows.length === 0;
  const first = Math.max(0, Math.floor(top.value / ROW_HEIGHT) - OVERSCAN_ROWS);
  const last = Math.ceil((top.value + height.value) / ROW_HEIGHT) + OVERSCAN_ROWS;
  if (last + PREFETCH_ROWS > list.rows.length && !list.isComplete.value && list.problem.value === '')
    void list.more();
  const inView = list.rows.slice(first, last);
  const details = useDetails(list, inView);
  const onKey = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    const links = [...(place.current?.querySelectorAll('a') ?? [])];
    links[links.findIndex((link) => link === document.activeElement) + step]?.focus();
  };
  return (
    <>
      <JumpTo at={at} then={then} filter={filter} />
      <Problem text={list.problem.value} />
      <div
        class="rows"
        ref={place}
        tabIndex={-1}
        onScroll={({ currentTarget }) => {
          top.value = currentTarget.scrollTop;
        }}
        onKeyDown={onKey}
      >
        {isEmpty && (
          <Empty>
            There is no key here{then === 0 ? '' : ' at that time'}.{' '}
            {then === 0 && (
              <a href={hrefOf('data', { at, show: 'history' })}>
                What was here before, and how to put it back
              </a>
            )}
          </Empty>
        )}
        <ul style={{ height: `${list.rows.length * ROW_HEIGHT}px` }}>
          {inView.map(({ name, isFolder, revision, changedAt }, i) => (
            <li
              key={name}
              class={`${isFolder ? 'is-folder' : ''} ${Date.now() - changedAt < FRESH_MS ? 'fresh' : ''}`}
              style={{ top: `${(first + i) * ROW_HEIGHT}px` }}
            >
              <a
                href={hrefOf('data', {
                  at: isFolder ? name : at,
                  key: isFolder ? undefined : name,
                  was: wasOf(then),
                })}
                aria-current={name === chosen ? 'true' : undefined}
              >
                <span>{shown(name.slice(at.length)) || '(the key that is called like the folder)'}</span>
                {!isFolder && (
                  <small title={`Changed at revision ${revision}`}>
                    {details.get(name)}
                    <span class="for-readers">revision </span>
                    {count(revision)}
                  </small>
                )}
              </a>
            </li>
          ))}
        </ul>
      </div>
    </>
  );
}

/**
 * Fetches the kind and size of the visible values, by key. Each costs the replica a read, so the request is debounced
 * until scrolling stops.
 */
function useDetails(
  { prefix, revision, version }: FolderList,
  rows: readonly Row[],
): ReadonlyMap<Bytes, string> {
  const details = useSignal(new Map<Bytes, string>());
  const names = rows.filter(({ isFolder }) => !isFolder).map(({ name }) => name);
  const [from, last] = [names[0], names.at(-1) ?? ''];
  useUntilAborted(
    async (signal) => {
      await sleep(DEBOUNCE_MS);
      if (from === undefined || signal.aborted) return;
      const path = `/v1/folders?details&prefix=${encoded(prefix)}&from=${encoded(from)}&to=${encoded(`${last}\0`)}`;
      // The list is still correct without the details: a replica of an older release does not provide them, and a token
      // may lack permission for some keys.
      const lines = await allLines<{ kind?: string; valueBytes: number }>(path + atRevision(revision), {
        signal,
      }).catch(() => []);
      const keys = lines.filter(({ kind }) => kind !== undefined);
      details.value = new Map(
        keys.map((line) => [bytesIn(line, 'key'), `${line.kind}, ${bytes(line.valueBytes)} · `]),
      );
    },
    [from, last, version.value],
  );
  return details.value;
}

/**
 * The filter field. The list narrows as the user types. Enter navigates to the typed prefix, or to the key if its full
 * name was typed.
 */
function JumpTo({ at, then, filter }: Omit<FolderRowsProps, 'list' | 'chosen'>) {
  const jump = async (): Promise<void> => {
    const typed = bytesOf(filter.value);
    const was = wasOf(then);
    const isWhole = at !== '' && !(await hasKeys(at + typed, then)) && (await hasKeys(typed, then));
    const isKey = isWhole && (await readEntry(typed, then, new AbortController().signal)) !== null;
    const folder = typed.slice(0, typed.lastIndexOf('/') + 1);
    if (isKey) go('data', { at: folder, key: typed, was });
    else go('data', { at: isWhole ? typed : at + typed, was });
  };
  return (
    <Form class="jump" onSend={jump}>
      <Field
        type="search"
        aria-label="Show the keys that begin with"
        placeholder="Show keys that begin with…"
        text={filter}
      />
    </Form>
  );
}

// The keys and subfolders of a folder, loaded page by page and updated as changes arrive.

export interface Row {
  /** A whole key, or the prefix of a folder. */
  readonly name: Bytes;
  readonly isFolder: boolean;
  readonly revision: number;
  /** The time, in ms, of the last change that arrived while the folder was open, or 0 if there was none. */
  readonly changedAt: number;
}

const FIRST_PAGE = 200;
const PAGE = 1_000;
const RELOADED_MAX = 5_000;

export class FolderList {
  /** The rows are mutated in place, since there may be many. `version` is incremented on each change. */
  readonly rows: Row[] = [];
  readonly version = signal(0);
  readonly problem = signal('');
  readonly isComplete = signal(false);
  /** The first key of the next page. Empty if nothing has been read yet, null if everything has been loaded. */
  #next: Bytes | null = '';
  /** The index of the span being read. */
  #spanIndex = 0;
  #loading: Promise<void> | null = null;
  readonly #stop = new AbortController();
  #round = new AbortController();

  /**
   * @param spans the key ranges of the folder that the user may read
   * @param revision the revision at which to list the folder, or 0 for the current state
   */
  constructor(
    readonly prefix: Bytes,
    readonly spans: readonly Span[],
    readonly revision = 0,
  ) {}

  close(): void {
    this.#stop.abort();
    this.#round.abort();
  }

  /** Loads the next page, unless everything is loaded or a request is already in flight. */
  more(): Promise<void> {
    if (this.#next === null) return Promise.resolve();
    this.#loading ??= this.#load(this.#next).then((isRead) => {
      this.#loading = null;
      // The render that this triggers may request the next page.
      if (isRead) this.version.value += 1;
    });
    return this.#loading;
  }

  /** Reloads as much of the folder as had been loaded. The old rows remain until the new ones arrive. */
  async reload(): Promise<void> {
    this.#round.abort();
    await this.#loading;
    this.#round = new AbortController();
    if (this.#stop.signal.aborted) return;
    this.#next = '';
    await this.more();
  }

  /** Returns false if nothing was loaded. */
  async #load(from: Bytes): Promise<boolean> {
    try {
      const first = Math.min(Math.max(FIRST_PAGE, this.rows.length), RELOADED_MAX);
      if (from === '') this.#spanIndex = 0;
      const lines = await this.#fetchPage(from, from === '' ? first : PAGE);
      if (from === '') this.rows.length = 0;
      const more = lines.find((line) => 'more' in line);
      if (more === undefined) this.#spanIndex += 1;
      this.#next = more === undefined ? (this.spans[this.#spanIndex]?.from ?? null) : bytesIn(more, 'next');
      for (const line of lines) {
        const row = rowOf(line);
        // A folder may be in several spans.
        if (line !== more && row.name !== this.rows.at(-1)?.name) this.rows.push(row);
      }
      this.isComplete.value = this.#next === null;
      this.problem.value = '';
      return true;
    } catch (error) {
      if (!this.#round.signal.aborted) this.problem.value = errorMessageOf(error);
      return false;
    }
  }

  #fetchPage(from: Bytes, limit: number): Promise<object[]> {
    const { from: start = '', to = '' } = this.spans[this.#spanIndex] ?? {};
    // A replica of an older release does not accept the `to` parameter.
    const end = to === spanOf(this.prefix).to ? '' : `&to=${encoded(to)}`;
    const at = `&from=${encoded(from === '' ? start : from)}${end}`;

    const path = `/v1/folders?prefix=${encoded(this.prefix)}&limit=${limit}${at}${atRevision(this.revision)}`;
    return allLines<object>(path, { signal: this.#round.signal });
  }

  /** A key below this folder changed. */
  async onChange(key: Bytes, isThere: boolean, revision: number): Promise<void> {
    const slash = key.indexOf('/', this.prefix.length);
    const isFolder = slash >= 0;
    const name = isFolder ? key.slice(0, slash + 1) : key;
    // This row was not loaded yet, and will come with the next page.
    if (this.#next !== null && this.#next !== '' && name >= this.#next) return;
    const stays = isThere || (isFolder && (await hasKeys(name)));
    const place = this.#indexOf(name);
    const isKnown = this.rows[place]?.name === name;
    const rows = stays ? [{ name, isFolder, revision, changedAt: Date.now() }] : [];
    this.rows.splice(place, isKnown ? 1 : 0, ...rows);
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
async function hasKeys(prefix: Bytes, revision = 0): Promise<boolean> {
  try {
    const lines = await allLines<object>(
      `/v1/kv?prefix=${encoded(prefix)}&limit=1&keys_only${atRevision(revision)}`,
    );
    return lines.length > 0;
  } catch {
    return true;
  }
}

function rowOf(line: object): Row {
  const isFolder = 'folder' in line || 'folderBase64' in line;
  const revision = 'modRevision' in line ? Number(line.modRevision) : 0;
  return { name: bytesIn(line, isFolder ? 'folder' : 'key'), isFolder, revision, changedAt: 0 };
}
