/**
 * The rows of a folder, as a virtualized list. Only the visible rows are in the DOM, so a million rows scroll as fast
 * as ten.
 */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import { type Bytes, bytesIn, bytesOf, encoded, shown } from '../api/bytes.js';
import { allLines } from '../api/streams.js';
import { Field, Form } from '../ui/controls.js';
import { Empty, Problem } from '../ui/text.js';
import { bytes, count } from '../ui/format.js';
import { useUntilAborted } from '../ui/hooks.js';
import { sleep } from '../sleep.js';
import { go, hasNavigated, hrefOf, wasOf } from '../state/route.js';
import { atRevision, readEntry } from './entry.js';
import type { FolderList } from './folder-listing.js';
import { type Row, hasKeys } from './folder-listing.js';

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
            No keys in this folder{then === 0 ? '' : ' at that revision'}.{' '}
            {then === 0 && (
              <a href={hrefOf('data', { at, show: 'history' })}>View the history and restore keys</a>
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
                <span>{shown(name.slice(at.length)) || '(key with the same name as the folder)'}</span>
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
    <Form class="search-form" onSend={jump}>
      <Field
        type="search"
        aria-label="Filter keys by prefix"
        placeholder="Filter keys by prefix…"
        text={filter}
      />
    </Form>
  );
}
