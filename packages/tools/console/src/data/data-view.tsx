/**
 * The Data view of kvd's web console, a key browser: the contents of a folder on one side, and a side panel on the
 * other. A folder is a key prefix, normally ending in `/`. The user's auth token may permit reading only some prefixes
 * and key ranges, so the view shows only those.
 *
 * The URL holds the view's state: `at` is the folder, `key` the selected key, `was` a past revision to view, `show` the
 * side panel (`key`, `history`, `deleted`, `new` or `find`), and `find` the search text. In this file, revision 0 means
 * the current state.
 */
import { useSignal } from '@preact/signals';
import { useEffect, useMemo, useRef } from 'preact/hooks';
import { type Bytes, bytesOf, escapeForDisplay } from '../api/bytes.js';
import { endpointUrl, hasNoQuorum, reachability } from '../api/call.js';
import { TextField, Form } from '../ui/controls.js';
import { EmptyState, HelpText, type ChildrenProps, ErrorMessage, SidePanelTitle } from '../ui/text.js';
import { useAbortableEffect } from '../ui/hooks.js';
import { connection } from '../state/cluster.js';
import { folderOf, singleKeyOf, describeRange } from '../state/key-range.js';
import { navigate, hasNavigated, hrefOf, route, revisionQueryOf } from '../state/route.js';
import {
  mayBrowse,
  mayRead,
  mayReadKey,
  mayWriteIn,
  readablePrefixes,
  readableSpansUnder,
  readableRanges,
} from '../state/session.js';
import { type FolderPanelProps, watchChanges, WATCHES_MAX, onChanges } from './watch-prefix.js';
import { FolderRows, type FolderRowsProps } from './folder-rows.js';
import { FolderList } from './folder-listing.js';
import { HistoryView } from './history-view.js';
import { KeyView } from './key-view.js';
import { SearchView } from './search-view.js';

export function DataView() {
  const { query } = route.value;
  const rootPrefixes = readablePrefixes.value;
  const hasSingleRoot = rootPrefixes.length === 1 && readableRanges.value.length === 0;
  const folder = query.get('at') ?? (hasSingleRoot ? rootPrefixes[0] : undefined);
  if (rootPrefixes.length + readableRanges.value.length === 0)
    return <EmptyState>Your token has no read permission for any key.</EmptyState>;
  const key = query.get('key');
  // The token may read the key but not list its folder: show the key alone.
  if (key !== undefined && mayReadKey(key) && (folder === undefined || !mayBrowse(folder)))
    return (
      <section class="side-panel" aria-label="Details">
        <KeyView key={key} name={key} revision={0} closeHref={hrefOf('data')} />
      </section>
    );
  if (folder === undefined || !mayBrowse(folder) || (key !== undefined && !mayReadKey(key)))
    return <ReadableRoots prefixes={rootPrefixes} denied={key ?? folder} />;
  const panel = query.get('show') ?? (key === undefined ? '' : 'key');
  const revision = Number(query.get('was') ?? 0);
  const closeHref = hrefOf('data', { at: folder, was: revisionQueryOf(revision) });
  const renderPanel = () => {
    const find = query.get('find') ?? '';
    if (panel === 'key' && key !== undefined)
      return <KeyView key={`${key}@${revision}`} name={key} revision={revision} closeHref={closeHref} />;
    if (panel === 'history' || panel === 'deleted')
      return (
        <HistoryView key={folder} folder={folder} closeHref={closeHref} showsDeleted={panel === 'deleted'} />
      );
    if (panel === 'new') return <NewKey folder={folder} closeHref={closeHref} />;
    if (panel === 'find')
      return <SearchView key={`${folder}\n${find}`} folder={folder} text={find} closeHref={closeHref} />;
    return (
      <div class="hint">
        <p>Select a key to see its value and its history.</p>
        <HelpText>Use the arrow keys to move through the list, and Enter to open a key.</HelpText>
      </div>
    );
  };
  return (
    <div class={`data ${panel === '' ? '' : 'has-side-panel'}`}>
      <h1 class="visually-hidden">Data</h1>
      <Folder key={`${folder}@${revision}`} folder={folder} revision={revision} selectedKey={key ?? ''} />
      <SidePanel key={`${panel} ${key}`} isOpen={panel !== ''} closeHref={closeHref}>
        {renderPanel()}
      </SidePanel>
    </div>
  );
}

interface SidePanelProps extends ChildrenProps {
  readonly isOpen: boolean;
  readonly closeHref: string;
}

/** The side panel next to the folder. On a narrow screen it replaces the folder. Escape closes it. */
function SidePanel({ isOpen, closeHref, children }: SidePanelProps) {
  const target = useRef<HTMLElement>(null);
  useAbortableEffect(
    (signal) => {
      const { activeElement } = document;
      const isFocusLost = activeElement === document.body || activeElement?.checkVisibility() === false;
      // The focus comes here from a list that is now hidden, and returns to its row when the panel is closed.
      const row = document.querySelector<HTMLElement>('.rows a[tabindex="0"]');
      if (isFocusLost && hasNavigated.value) (isOpen ? target.current : row)?.focus();
      if (!isOpen) return;
      const onKey = ({ key, target }: KeyboardEvent): void => {
        const isTyping = target instanceof Element && target.closest('form') !== null;
        if (key === 'Escape' && !isTyping) location.hash = closeHref;
      };
      document.addEventListener('keydown', onKey, { signal });
    },
    [isOpen, closeHref],
  );
  return (
    <section class="side-panel" aria-label="Details" ref={target} tabIndex={-1}>
      {children}
    </section>
  );
}

interface ReadableRootsProps {
  readonly prefixes: readonly Bytes[];
  /** The requested key or prefix, which the token may not read. Undefined if none was requested. */
  readonly denied: Bytes | undefined;
}

/**
 * Lists the prefixes and ranges that the token may read. It may have permission for several prefixes but for none of
 * their parents.
 */
function ReadableRoots({ prefixes, denied }: ReadableRootsProps) {
  return (
    <section class="readable-roots">
      <h1>Keys that you can read</h1>
      {denied !== undefined && (
        <ErrorMessage
          text={`Your token has no permission to read ${denied === '' ? 'all keys' : escapeForDisplay(denied)}.`}
        />
      )}
      <ul>
        {prefixes.map((prefix) => (
          <li key={prefix}>
            <a href={hrefOf('data', { at: prefix })}>{escapeForDisplay(prefix)}</a>
          </li>
        ))}
        {readableRanges.value.map((range) => {
          const key = singleKeyOf(range);
          const target = key === null ? { at: folderOf(range) } : { key };
          return (
            <li key={`${range.from}\n${range.to}`}>
              <a href={hrefOf('data', target)}>{describeRange(range)}</a>
            </li>
          );
        })}
      </ul>
    </section>
  );
}

/** The list of a folder's keys and subfolders, kept current by watches. */
function Folder({ folder, revision, selectedKey }: Omit<FolderRowsProps, 'list' | 'filter'>) {
  // The key ranges within the folder that the token may read. Each needs its own watch.
  const spans = useMemo(() => readableSpansUnder(folder), []);
  const filter = useSignal('');
  const prefix = folder + bytesOf(filter.value);
  const list = useMemo(
    () => new FolderList(folder, prefix === folder ? spans : readableSpansUnder(prefix), revision),
    [prefix],
  );
  const isWatched = revision === 0 && spans.length <= WATCHES_MAX;
  // Set by watchChanges() while changes arrive too fast to show one by one.
  const isThrottled = useSignal(false);
  const isStale = hasNoQuorum.value;
  const endpoint = endpointUrl.value;
  const isReachable = reachability.value === 'open';
  // Load the list, and again after a switch to another replica or when the quorum is lost or regained.
  useEffect(() => void list.reload(), [isStale, endpoint, list]);
  useEffect(() => {
    // Retry a failed load once the replica responds again.
    if (isReachable && list.problem.peek() !== '') void list.reload();
  }, [isReachable]);
  useEffect(() => {
    const unsubscribe = onChanges((change) => {
      if (revision > 0) return;
      // Null means that changes may have been missed.
      if (change === null) void list.reload();
      else if (change.key.startsWith(prefix)) void list.onChange(change.key, change.exists, change.revision);
    });
    return () => {
      unsubscribe();
      list.close();
    };
  }, [list]);
  useAbortableEffect(
    (signal) => {
      if (isWatched) for (const span of spans) void watchChanges(span, signal, isThrottled);
    },
    [endpoint],
  );
  return (
    <section class="folder" aria-label="Folder">
      <Breadcrumbs folder={folder} />
      {revision === 0 ? (
        <FolderActions folder={folder} />
      ) : (
        <p class="past-revision">
          Viewing revision {revision}.{' '}
          <a href={hrefOf('data', { at: folder })}>Back to the current revision</a>
        </p>
      )}
      <FolderRows list={list} filter={filter} folder={folder} selectedKey={selectedKey} revision={revision} />
      <p class="help" aria-live="polite">
        {!isWatched || isStale || connection.value !== 'open'
          ? ''
          : isThrottled.value
            ? 'Too many changes to show live. The list will refresh shortly.'
            : 'Changes appear as they happen.'}
      </p>
    </section>
  );
}

/** Links to the parent folders, back to the prefix where the user's read permission begins. */
function Breadcrumbs({ folder }: { readonly folder: Bytes }) {
  const start = readablePrefixes.value.find((prefix) => folder.startsWith(prefix)) ?? '';
  const rest = folder.slice(start.length);
  // Splits after each slash: `a/b/c` becomes `a/`, `b/`, `c`.
  const parts = rest.match(/[^/]*\/|[^/]+$/g) ?? [];
  return (
    <nav class="breadcrumbs" aria-label="Breadcrumbs">
      <a href={hrefOf('data', { at: start })}>{start === '' ? 'All keys' : escapeForDisplay(start)}</a>
      {parts.map((part, i) => {
        const prefix = start + parts.slice(0, i + 1).join('');
        return (
          <a
            key={prefix}
            href={hrefOf('data', { at: prefix })}
            aria-current={prefix === folder ? 'location' : undefined}
          >
            {escapeForDisplay(part)}
          </a>
        );
      })}
    </nav>
  );
}

function FolderActions({ folder }: { readonly folder: Bytes }) {
  const canReadAll = mayRead(folder);
  const link = (show: string, title: string) => (
    <a class="button" href={hrefOf('data', { at: folder, show })}>
      {title}
    </a>
  );
  return (
    <div class="actions">
      {canReadAll && link('history', 'History')}
      {canReadAll && link('deleted', 'Recently deleted')}
      {mayWriteIn(folder) && link('new', 'New key')}
      {canReadAll ? (
        link('find', 'Search')
      ) : (
        <span class="help">Your token can read only part of this folder.</span>
      )}
      {!mayWriteIn(folder) && <span class="help">Your token has read-only access here.</span>}
    </div>
  );
}

/** Asks for the name of a new key. Its value is then edited like any other. */
function NewKey({ folder, closeHref }: FolderPanelProps) {
  const name = useSignal('');
  return (
    <Form class="edit" onSend={() => navigate('data', { at: folder, key: folder + bytesOf(name.value) })}>
      <SidePanelTitle closeHref={closeHref}>
        New key{folder === '' ? '' : ` in ${escapeForDisplay(folder)}`}
      </SidePanelTitle>
      <label class="reason">
        <span>Name. Use / to create a folder.</span>
        <TextField autofocus text={name} />
      </label>
      <button type="submit" class="primary" disabled={name.value === ''}>
        Continue
      </button>
    </Form>
  );
}
