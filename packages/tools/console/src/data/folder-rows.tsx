/**
 * The scrolling list of keys and subfolders in the console's key browser, with a filter field above it. A folder is a
 * key prefix, and `FolderList` loads its rows page by page. The list is virtualized: only the visible rows are in the
 * DOM, so a million rows scroll as fast as ten.
 *
 * In links, `at` is the folder to open, `key` the selected key, and `was` a past revision to view.
 */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import { type Bytes, readBytesField, bytesOf, percentEncode, escapeForDisplay } from '../api/bytes.js';
import { readAllLines } from '../api/streams.js';
import { TextField, Form } from '../ui/controls.js';
import { EmptyState, ErrorMessage } from '../ui/text.js';
import { formatBytes, count } from '../ui/format.js';
import { setterOf, useAbortableEffect, useAsyncTask } from '../ui/hooks.js';
import { sleep } from '../sleep.js';
import { navigate, hasNavigated, hrefOf, revisionQueryOf } from '../state/route.js';
import { mayBrowse, mayReadKey } from '../state/session.js';
import { revisionParameter, readEntry } from './entry.js';
import type { FolderList } from './folder-listing.js';
import { type FolderRow, hasKeys } from './folder-listing.js';

const ROW_HEIGHT = 32;
/** How many extra rows are rendered above and below the visible ones. */
const OVERSCAN_ROWS = 12;
/** The next page is requested when this many rows are left. */
const PREFETCH_ROWS = 400;
/** How long a row stays highlighted after its key has changed. */
const HIGHLIGHT_MS = 3_000;
const DEBOUNCE_MS = 300;

export interface FolderRowsProps {
  readonly list: FolderList;
  /** The name prefix that the user has typed so far. */
  readonly filter: Signal<string>;
  readonly folder: Bytes;
  readonly selectedKey: Bytes;
  /** The past revision being viewed, or 0 for the current state. */
  readonly revision: number;
}

export function FolderRows({ list, filter, folder, selectedKey, revision: viewedRevision }: FolderRowsProps) {
  const container = useRef<HTMLDivElement>(null);
  const top = useSignal(0);
  const height = useSignal(600);
  const focusedName = useSignal(selectedKey);

  useLayoutEffect(() => {
    const box = container.current;
    if (box === null) return undefined;
    const observer = new ResizeObserver(() => {
      height.value = box.clientHeight;
    });
    observer.observe(box);
    return () => observer.disconnect();
  }, []);
  // Reading `version` also subscribes this component, so it renders again when the rows change.
  const isLoaded = list.version.value > 0;
  useEffect(() => {
    // Opening a folder removes the old rows, and the keyboard focus with them. Move the focus to the first new row.
    const isFocusLost = document.activeElement === document.body && hasNavigated.value;
    if (isLoaded && isFocusLost) (container.current?.querySelector('a') ?? container.current)?.focus();
  }, [isLoaded]);
  // An incomplete list without rows is still loading.
  const isEmpty = isLoaded && list.isComplete.value && list.rows.length === 0;
  const first = Math.max(0, Math.floor(top.value / ROW_HEIGHT) - OVERSCAN_ROWS);
  const last = Math.ceil((top.value + height.value) / ROW_HEIGHT) + OVERSCAN_ROWS;
  if (last + PREFETCH_ROWS > list.rows.length && !list.isComplete.value && list.problem.value === '')
    void list.loadMore();
  const visibleRows = list.rows.slice(first, last);
  const details = useDetails(list, visibleRows);
  // The list is one stop for the Tab key, however long it is. The arrow keys move within it.
  const tabStop =
    visibleRows.find(({ name }) => name === focusedName.value) ??
    list.rows[Math.ceil(top.value / ROW_HEIGHT)] ??
    visibleRows[0];
  const onKey = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    const links = [...(container.current?.querySelectorAll('a') ?? [])];
    links[links.findIndex((link) => link === document.activeElement) + step]?.focus();
  };
  return (
    <>
      <KeyFilter folder={folder} revision={viewedRevision} filter={filter} />
      <ErrorMessage text={list.problem.value} />
      <div
        class="rows"
        ref={container}
        tabIndex={-1}
        onScroll={({ currentTarget }) => {
          top.value = currentTarget.scrollTop;
        }}
        onKeyDown={onKey}
      >
        {isEmpty && <NoKeys folder={folder} filter={filter} revision={viewedRevision} />}
        <ul style={{ height: `${list.rows.length * ROW_HEIGHT}px` }}>
          {visibleRows.map(({ name, isFolder, revision, changedAt }, i) => (
            <li
              key={name}
              class={`${isFolder ? 'is-folder' : ''} ${Date.now() - changedAt < HIGHLIGHT_MS ? 'fresh' : ''}`}
              style={{ top: `${(first + i) * ROW_HEIGHT}px` }}
            >
              <a
                href={hrefOf('data', {
                  at: isFolder ? name : folder,
                  key: isFolder ? undefined : name,
                  was: revisionQueryOf(viewedRevision),
                })}
                aria-current={name === selectedKey ? 'true' : undefined}
                tabIndex={name === tabStop?.name ? 0 : -1}
                onFocus={setterOf(focusedName, name)}
              >
                <RowName text={escapeForDisplay(name.slice(folder.length))} />
                {!isFolder && (
                  <small title={`Changed at revision ${revision}`}>
                    {details.get(name)}
                    <span class="visually-hidden">revision </span>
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
 * Neighbors in a sorted list share their beginning, so a name that is too long loses that, and keeps its end. The
 * right-to-left box puts the ellipsis on the left.
 */
function RowName({ text }: { readonly text: string }) {
  return (
    <span class="name" dir="rtl" title={text}>
      <bdi dir="ltr">{text || '(key with the same name as the folder)'}</bdi>
    </span>
  );
}

type FilterProps = Pick<FolderRowsProps, 'folder' | 'filter' | 'revision'>;

function NoKeys({ folder, filter, revision }: FilterProps) {
  const when = revision === 0 ? '' : ' at that revision';
  if (filter.value !== '')
    return (
      <EmptyState>
        No keys begin with {escapeForDisplay(bytesOf(filter.value))}
        {folder === '' ? '' : ' in this folder'}
        {when}.
      </EmptyState>
    );
  return (
    <EmptyState>
      No keys in this folder{when}.{' '}
      {revision === 0 && (
        <a href={hrefOf('data', { at: folder, show: 'history' })}>View the history and restore keys</a>
      )}
    </EmptyState>
  );
}

/**
 * Returns a label with the kind and size of the value for each visible key. Each value costs the replica a read, so the
 * request is debounced until scrolling stops.
 */
function useDetails(
  { prefix, revision, version }: FolderList,
  rows: readonly FolderRow[],
): ReadonlyMap<Bytes, string> {
  const details = useSignal(new Map<Bytes, string>());
  const names = rows.filter(({ isFolder }) => !isFolder).map(({ name }) => name);
  const [from, last] = [names[0], names.at(-1) ?? ''];
  useAbortableEffect(
    async (signal) => {
      await sleep(DEBOUNCE_MS);
      if (from === undefined || signal.aborted) return;
      // `to` is exclusive. Appending a zero byte makes the range include `last`.
      const path = `/v1/folders?details&prefix=${percentEncode(prefix)}&from=${percentEncode(from)}&to=${percentEncode(`${last}\0`)}`;
      // The list is still correct without the details, and a token may lack permission for some keys.
      const lines = await readAllLines<{ kind?: string; valueBytes: number }>(
        path + revisionParameter(revision),
        {
          signal,
        },
      ).catch(() => []);
      const keys = lines.filter(({ kind }) => kind !== undefined);
      details.value = new Map(
        keys.map((line) => [readBytesField(line, 'key'), `${line.kind}, ${formatBytes(line.valueBytes)} · `]),
      );
    },
    [from, last, version.value],
  );
  return details.value;
}

/**
 * The filter field. The list narrows as the user types. Enter opens the key or the folder of that name, and otherwise
 * lists the keys with that prefix.
 */
function KeyFilter({ folder, revision, filter }: FilterProps) {
  const { errorMessage, run } = useAsyncTask();
  const jump = async (signal: AbortSignal): Promise<void> => {
    const typed = bytesOf(filter.value);
    if (typed === '') return;
    const was = revisionQueryOf(revision);
    const open = (at: Bytes, key?: Bytes): void => {
      // A full path in the open folder would go on filtering its list, where it matches nothing.
      if (!(key ?? at).startsWith(folder + typed)) filter.value = '';
      navigate('data', { at, key, was });
    };
    // The text is relative to the open folder, unless it matches no key there. If it matches none at all, the list says so.
    for (const name of new Set([folder + typed, typed])) {
      const isKey =
        !name.endsWith('/') && mayReadKey(name) && (await readEntry(name, revision, signal)) !== null;
      if (isKey) return open(name.slice(0, name.lastIndexOf('/') + 1), name);
      for (const prefix of name.endsWith('/') ? [name] : [`${name}/`, name])
        if (mayBrowse(prefix) && (await hasKeys(prefix, revision))) return open(prefix);
    }
  };
  return (
    <>
      <Form class="search-form" onSend={() => run(jump)}>
        <TextField
          type="search"
          aria-label="Filter keys by prefix"
          placeholder="Filter keys by prefix…"
          text={filter}
        />
      </Form>
      <ErrorMessage text={errorMessage.value} />
    </>
  );
}
