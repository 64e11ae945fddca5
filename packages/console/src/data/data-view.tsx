/** The Data view, a key browser: folders on one side, and the selected key or the folder's history on the other. */
import { useSignal } from '@preact/signals';
import { useEffect, useMemo, useRef } from 'preact/hooks';
import { type Bytes, bytesOf, shown } from '../api/bytes.js';
import { asked, isCutOff, reachability } from '../api/call.js';
import { Field, Form } from '../ui/controls.js';
import { Empty, Help, type Parent, Problem, SideTitle } from '../ui/text.js';
import { useUntilAborted } from '../ui/hooks.js';
import { connection } from '../state/cluster.js';
import { folderOf, onlyKeyOf, rangeText } from '../state/key-range.js';
import { go, hasNavigated, hrefOf, route, wasOf } from '../state/route.js';
import {
  mayBrowse,
  mayRead,
  mayReadKey,
  mayWriteIn,
  readable,
  readableIn,
  readableRanges,
} from '../state/session.js';
import { type FolderSide, followChanges, WATCHES_MAX, onChanges } from './watch-prefix.js';
import { FolderRows, type FolderRowsProps } from './folder-rows.js';
import { FolderList } from './folder-listing.js';
import { HistoryView } from './history-view.js';
import { KeyView } from './key-view.js';
import { SearchView } from './search-view.js';

export function DataView() {
  const { query } = route.value;
  const starts = readable.value;
  const isOne = starts.length === 1 && readableRanges.value.length === 0;
  const at = query.get('at') ?? (isOne ? starts[0] : undefined);
  if (starts.length + readableRanges.value.length === 0)
    return <Empty>Your token has no read permission for any key.</Empty>;
  const key = query.get('key');
  if (key !== undefined && mayReadKey(key) && (at === undefined || !mayBrowse(at)))
    return (
      <section class="side-panel" aria-label="Details">
        <KeyView key={key} name={key} then={0} back={hrefOf('data')} />
      </section>
    );
  if (at === undefined || !mayBrowse(at) || (key !== undefined && !mayReadKey(key)))
    return <ReadableRoots prefixes={starts} refused={key ?? at} />;
  const side = query.get('show') ?? (key === undefined ? '' : 'key');
  const then = Number(query.get('was') ?? 0);
  const back = hrefOf('data', { at, was: wasOf(then) });
  const inside = () => {
    const find = query.get('find') ?? '';
    if (side === 'key' && key !== undefined)
      return <KeyView key={`${key}@${then}`} name={key} then={then} back={back} />;
    if (side === 'history' || side === 'deleted')
      return <HistoryView key={at} at={at} back={back} isOfDeleted={side === 'deleted'} />;
    if (side === 'new') return <NewKey at={at} back={back} />;
    if (side === 'find') return <SearchView key={`${at}\n${find}`} at={at} text={find} back={back} />;
    return (
      <div class="hint">
        <p>Select a key to see its value and its history.</p>
        <Help>Use the arrow keys to move through the list, and Enter to open a key.</Help>
      </div>
    );
  };
  return (
    <div class={`data ${side === '' ? '' : 'has-side-panel'}`}>
      <h1 class="visually-hidden">Data</h1>
      <Folder key={`${at}@${then}`} at={at} then={then} chosen={key ?? ''} />
      <Details key={`${side} ${key}`} isOpen={side !== ''} back={back}>
        {inside()}
      </Details>
    </div>
  );
}

interface DetailsProps extends Parent {
  readonly isOpen: boolean;
  readonly back: string;
}

/** The side panel next to the folder. On a narrow screen it replaces the folder. Escape closes it. */
function Details({ isOpen, back, children }: DetailsProps) {
  const place = useRef<HTMLElement>(null);
  useUntilAborted(
    (signal) => {
      if (!isOpen) return;
      // Moves the focus here if it was in the list and the list is now hidden.
      const { activeElement } = document;
      const isLost = activeElement === document.body || activeElement?.checkVisibility() === false;
      if (isLost && hasNavigated.value) place.current?.focus();
      const onKey = ({ key, target }: KeyboardEvent): void => {
        const isTyping = target instanceof Element && target.closest('form') !== null;
        if (key === 'Escape' && !isTyping) location.hash = back;
      };
      document.addEventListener('keydown', onKey, { signal });
    },
    [isOpen, back],
  );
  return (
    <section class="side-panel" aria-label="Details" ref={place} tabIndex={-1}>
      {children}
    </section>
  );
}

interface ReadableRootsProps {
  readonly prefixes: readonly Bytes[];
  /** The requested key or prefix, which the token may not read. Undefined if none was requested. */
  readonly refused: Bytes | undefined;
}

/**
 * Lists the prefixes and ranges that the token may read. It may have permission for several prefixes but for none of
 * their parents.
 */
function ReadableRoots({ prefixes, refused }: ReadableRootsProps) {
  return (
    <section class="readable-roots">
      <h1>Keys that you can read</h1>
      {refused !== undefined && (
        <Problem
          text={`Your token has no permission to read ${refused === '' ? 'all keys' : shown(refused)}.`}
        />
      )}
      <ul>
        {prefixes.map((prefix) => (
          <li key={prefix}>
            <a href={hrefOf('data', { at: prefix })}>{shown(prefix)}</a>
          </li>
        ))}
        {readableRanges.value.map((range) => {
          const key = onlyKeyOf(range);
          const place = key === null ? { at: folderOf(range) } : { key };
          return (
            <li key={`${range.from}\n${range.to}`}>
              <a href={hrefOf('data', place)}>{rangeText(range)}</a>
            </li>
          );
        })}
      </ul>
    </section>
  );
}

function Folder({ at, then, chosen }: Omit<FolderRowsProps, 'list' | 'filter'>) {
  const spans = useMemo(() => readableIn(at), []);
  const filter = useSignal('');
  const prefix = at + bytesOf(filter.value);
  const list = useMemo(() => new FolderList(at, prefix === at ? spans : readableIn(prefix), then), [prefix]);
  const isFollowed = then === 0 && spans.length <= WATCHES_MAX;
  const isFlood = useSignal(false);
  const isStale = isCutOff.value;
  const source = asked.value;
  const isReached = reachability.value === 'open';
  useEffect(() => void list.reload(), [isStale, source, list]);
  useEffect(() => {
    if (isReached && list.problem.peek() !== '') void list.reload();
  }, [isReached]);
  useEffect(() => {
    const end = onChanges((change) => {
      if (then > 0) return;
      if (change === null) void list.reload();
      else if (change.key.startsWith(prefix)) void list.onChange(change.key, change.isThere, change.revision);
    });
    return () => {
      end();
      list.close();
    };
  }, [list]);
  useUntilAborted(
    (signal) => {
      if (isFollowed) for (const span of spans) void followChanges(span, signal, isFlood);
    },
    [source],
  );
  return (
    <section class="folder" aria-label="Folder">
      <Breadcrumbs at={at} />
      {then === 0 ? (
        <FolderActions at={at} />
      ) : (
        <p class="past-revision">
          Viewing revision {then}. <a href={hrefOf('data', { at })}>Back to the current revision</a>
        </p>
      )}
      <FolderRows list={list} filter={filter} at={at} chosen={chosen} then={then} />
      <p class="help" aria-live="polite">
        {!isFollowed || isStale || connection.value !== 'open'
          ? ''
          : isFlood.value
            ? 'Too many changes to show live. The list will refresh shortly.'
            : 'Changes appear as they happen.'}
      </p>
    </section>
  );
}

/** Links to the parent folders, back to the prefix where the user's read permission begins. */
function Breadcrumbs({ at }: { readonly at: Bytes }) {
  const start = readable.value.find((prefix) => at.startsWith(prefix)) ?? '';
  const rest = at.slice(start.length);
  const parts = rest.match(/[^/]*\/|[^/]+$/g) ?? [];
  return (
    <nav class="breadcrumbs" aria-label="Breadcrumbs">
      <a href={hrefOf('data', { at: start })}>{start === '' ? 'All keys' : shown(start)}</a>
      {parts.map((part, i) => {
        const prefix = start + parts.slice(0, i + 1).join('');
        return (
          <a
            key={prefix}
            href={hrefOf('data', { at: prefix })}
            aria-current={prefix === at ? 'location' : undefined}
          >
            {shown(part)}
          </a>
        );
      })}
    </nav>
  );
}

function FolderActions({ at }: { readonly at: Bytes }) {
  const isWhole = mayRead(at);
  const link = (show: string, title: string) => (
    <a class="button" href={hrefOf('data', { at, show })}>
      {title}
    </a>
  );
  return (
    <div class="actions">
      {isWhole && link('history', 'History')}
      {isWhole && link('deleted', 'Recently deleted')}
      {mayWriteIn(at) && link('new', 'New key')}
      {isWhole ? (
        link('find', 'Search')
      ) : (
        <span class="help">Your token can read only part of this folder.</span>
      )}
      {!mayWriteIn(at) && <span class="help">Your token has read-only access here.</span>}
    </div>
  );
}

/** Asks for the name of a new key. Its value is then edited like any other. */
function NewKey({ at, back }: FolderSide) {
  const name = useSignal('');
  return (
    <Form class="edit" onSend={() => go('data', { at, key: at + bytesOf(name.value) })}>
      <SideTitle back={back}>New key{at === '' ? '' : ` in ${shown(at)}`}</SideTitle>
      <label class="reason">
        <span>Name. Use / to create a folder.</span>
        <Field autofocus text={name} />
      </label>
      <button type="submit" class="primary" disabled={name.value === ''}>
        Continue
      </button>
    </Form>
  );
}
