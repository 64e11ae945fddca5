/** The rows of a folder. Only those on the screen are in the page, so a million of them scroll like ten. */
import { useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import { type Bytes, bytesOf, shown } from '../api/bytes.js';
import { Empty, Field, Form, Problem } from '../parts/basics.js';
import { count } from '../parts/format.js';
import { go, hasMoved, hrefOf, wasOf } from '../state/route.js';
import { readEntry } from './entry.js';
import { type FolderList, hasKeys } from './folder-list.js';

const ROW = 32;
const AROUND = 12;
/** The next page is asked for when this many rows are left. */
const AHEAD = 400;
const FRESH_MS = 3_000;

export interface FolderRowsProps {
  readonly list: FolderList;
  readonly at: Bytes;
  readonly chosen: Bytes;
  readonly then: number;
}

export function FolderRows({ list, at, chosen, then }: FolderRowsProps) {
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
  // Opening a folder takes the focus away with the old rows.
  const isRead = list.version.value > 0;
  useEffect(() => {
    const isLost = document.activeElement === document.body && hasMoved.value;
    if (isRead && isLost) (place.current?.querySelector('a') ?? place.current)?.focus();
  }, [isRead]);
  // Reading `version` makes this draw again when the rows change.
  const isEmpty = isRead && list.isComplete.value && list.rows.length === 0;
  const first = Math.max(0, Math.floor(top.value / ROW) - AROUND);
  const last = Math.ceil((top.value + height.value) / ROW) + AROUND;
  if (last + AHEAD > list.rows.length && !list.isComplete.value && list.problem.value === '')
    void list.more();
  const onKey = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    const links = [...(place.current?.querySelectorAll('a') ?? [])];
    links[links.findIndex((link) => link === document.activeElement) + step]?.focus();
  };
  return (
    <>
      <JumpTo at={at} then={then} />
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
        <ul style={{ height: `${list.rows.length * ROW}px` }}>
          {list.rows.slice(first, last).map(({ name, isFolder, revision, changedAt }, i) => (
            <li
              key={name}
              class={`${isFolder ? 'is-folder' : ''} ${Date.now() - changedAt < FRESH_MS ? 'fresh' : ''}`}
              style={{ top: `${(first + i) * ROW}px` }}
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

/** Goes to the first key with this beginning. The replica finds it at once, however many keys there are. */
function JumpTo({ at, then }: Pick<FolderRowsProps, 'at' | 'then'>) {
  const filter = useSignal('');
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
