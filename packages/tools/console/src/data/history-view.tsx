/**
 * The change history of a key or folder (a key prefix) in kvd's web console. For each retained revision, the cluster
 * records the time, the author (`principal`), an optional reason, and the keys that changed (`events`). This file lists
 * the revisions newest first, filters them in the browser, and offers to restore keys to an earlier revision.
 */
import { historySentence } from '@kvd/diagnostics';
import { type Signal, useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { escapeForDisplay } from '../api/bytes.js';
import { endpointUrl, hasNoQuorum } from '../api/call.js';
import { endpointId, replicas } from '../state/cluster.js';
import { hrefOf, hrefOfKey } from '../state/route.js';
import { mayWrite } from '../state/session.js';
import { Button, Select } from '../ui/controls.js';
import { formatDateTime } from '../ui/format.js';
import { setterOf, useAsyncTask } from '../ui/hooks.js';
import { EmptyState, HelpText, ErrorMessage, SidePanelTitle } from '../ui/text.js';
import { DiffView } from './diff-view.js';
import {
  type KeyAction,
  actionOf,
  NO_FILTER,
  type HistoryRevision,
  matchesFilter,
  type KeySelector,
  enclosingRanges,
  readHistory,
  type HistoryCriteria,
} from './history.js';
import { RestoreForm, type RestoreResult, OtherKeys } from './restore-form.js';
import type { FolderPanelProps } from './watch-prefix.js';

const PAGE_SIZE = 50;
/** How many revisions are scanned before the user has to request more. */
const SCANNED_REVISIONS_MAX = 2_000;
/** The maximum number of changed keys shown for one revision. */
const EVENTS_SHOWN = 5;

/** With `showsDeleted`, the list initially shows only deletions. */
export function HistoryView({
  folder,
  closeHref,
  showsDeleted,
}: FolderPanelProps & { readonly showsDeleted: boolean }) {
  return (
    <article class="history">
      <SidePanelTitle closeHref={closeHref}>
        {showsDeleted ? 'Recently deleted in' : 'History of'}{' '}
        {folder === '' ? 'all keys' : escapeForDisplay(folder)}
      </SidePanelTitle>
      <HistoryList
        range={{ by: 'prefix', name: folder }}
        initialFilter={showsDeleted ? { ...NO_FILTER, action: 'deleted' } : NO_FILTER}
      />
    </article>
  );
}

interface HistoryListProps {
  readonly range: KeySelector;
  /** Changes whenever there may be new revisions. */
  readonly version?: number;
  /** The filter to start with. If one is given, the filter form is hidden. */
  readonly initialFilter?: HistoryCriteria;
  readonly onRestored?: (result: RestoreResult) => void;
}

/** The list of revisions that changed keys in `range`. The view of a single key uses it too. */
export function HistoryList({ range, version = 0, initialFilter = NO_FILTER, onRestored }: HistoryListProps) {
  // The loaded revisions that match the filter. Null until the first read completes.
  const found = useSignal<readonly HistoryRevision[] | null>(null);
  /** The revision at which to continue reading, or 0 if there is nothing older. */
  const next = useSignal(0);
  const criteria = useSignal(initialFilter);
  // Incremented after each restore, to reload the list.
  const restoreCount = useSignal(0);
  const { isBusy, errorMessage, rerun } = useAsyncTask();
  // Reads backward from revision `from` (0: the latest) and appends the matches to `loaded`, until the list has
  // `targetCount` revisions, the history ends, or SCANNED_REVISIONS_MAX revisions have been scanned.
  const read = (from: number, loaded: readonly HistoryRevision[], targetCount: number): void =>
    rerun(async (signal) => {
      const filter = criteria.peek();
      let all = loaded;
      let position = from;
      for (let scanned = 0; scanned < SCANNED_REVISIONS_MAX; scanned += PAGE_SIZE) {
        const part = await readHistory(range, position, PAGE_SIZE, signal);
        all = [...all, ...part.filter((entry) => matchesFilter(entry, filter))];
        // Undefined if the page is not full, which means that the history ends here.
        const oldest = part[PAGE_SIZE - 1];
        position = oldest === undefined || oldest.atMs < filter.fromMs ? 0 : oldest.revision - 1;
        if (position === 0 || all.length >= targetCount) break;
      }
      found.value = all;
      next.value = position;
    });
  useEffect(
    () => read(0, [], Math.max(PAGE_SIZE, found.peek()?.length ?? 0)),
    [version, restoreCount.value, hasNoQuorum.value, endpointUrl.value, criteria.value],
  );
  const all = found.value;
  return (
    <>
      <HelpText>{historySentence({ ...replicas.value.get(endpointId.value)?.lastEvent.status })}</HelpText>
      {initialFilter === NO_FILTER && <HistoryFilter criteria={criteria} />}
      <ErrorMessage text={errorMessage.value} />
      {all === null ? (
        errorMessage.value === '' ? (
          <HelpText>Loading the history…</HelpText>
        ) : null
      ) : all.length === 0 ? (
        <EmptyState>
          {criteria.value === NO_FILTER
            ? 'No changes in the retained history.'
            : 'No changes match the filter.'}
        </EmptyState>
      ) : (
        <ol class="revisions">
          {all.map((each) => (
            <Revision
              key={each.revision}
              entry={each}
              range={range}
              onRestored={(result) => {
                restoreCount.value += 1;
                onRestored?.(result);
              }}
            />
          ))}
        </ol>
      )}
      {next.value !== 0 && (
        <Button
          disabled={isBusy.value}
          onClick={() => read(next.value, all ?? [], (all?.length ?? 0) + PAGE_SIZE)}
        >
          {isBusy.value ? 'Loading…' : 'Show older changes'}
        </Button>
      )}
    </>
  );
}

interface RevisionProps {
  readonly entry: HistoryRevision;
  readonly range: KeySelector;
  readonly onRestored: (result: RestoreResult) => void;
}

/** One revision: its author and reason, a diff for each changed key, and a button to undo it. */
function Revision({ entry, range, onRestored }: RevisionProps) {
  const { revision, atMs, principal, reason, events } = entry;
  const isRestoring = useSignal(false);
  const { by, name } = range;
  const isKey = by === 'key';
  const keys = events.map(({ key }) => key);
  // The choices that the restore form offers: just the key, or any folder that contains all the changed keys.
  const ranges = isKey ? [range] : enclosingRanges(keys, name);
  return (
    <li>
      <header>
        <time dateTime={new Date(atMs).toISOString()}>{formatDateTime(atMs)}</time>
        <b>{principal || 'unknown author'}</b>
        <span class="help">revision {revision}</span>
      </header>
      {reason !== '' && <q>{reason}</q>}
      {events.slice(0, EVENTS_SHOWN).map((event) => (
        <details key={event.key} open={isKey}>
          <summary>
            <span class={actionOf(event)}>{actionOf(event)}</span> {!isKey && escapeForDisplay(event.key)}
          </summary>
          {!isKey && <a href={hrefOfKey(event.key)}>Open this key</a>}
          {event.before === null && event.value === null ? (
            <HelpText>The value has been erased.</HelpText>
          ) : (
            <DiffView before={event.before} after={event.value} />
          )}
        </details>
      ))}
      <OtherKeys count={events.length - EVENTS_SHOWN} />
      <footer class="actions">
        {!isKey && revision > 1 && (
          <a href={hrefOf('data', { at: name, was: String(revision - 1) })}>View before this change</a>
        )}
        {keys.every(mayWrite) && (
          <Button
            class="small"
            aria-expanded={isRestoring.value}
            onClick={setterOf(isRestoring, !isRestoring.value)}
          >
            Restore to before this change
          </Button>
        )}
      </footer>
      {isRestoring.value && <RestoreForm ranges={ranges} revision={revision - 1} onDone={onRestored} />}
    </li>
  );
}

const ACTIONS: readonly KeyAction[] = ['created', 'changed', 'deleted'];

/** The filter form: by author, time range and kind of change. */
function HistoryFilter({ criteria }: { readonly criteria: Signal<HistoryCriteria> }) {
  const updateCriteria = (part: Partial<HistoryCriteria>): void => {
    const next = { ...criteria.peek(), ...part };
    // Other code compares with NO_FILTER by identity, so use that very object when every field has its default.
    const isUnfiltered = Object.entries(NO_FILTER).every(
      ([name, value]) => Reflect.get(next, name) === value,
    );
    criteria.value = isUnfiltered ? NO_FILTER : next;
  };
  /** An input for a local time. If it is empty, there is no bound. */
  const time = (title: string, name: 'fromMs' | 'untilMs') => (
    <label>
      <span>{title}</span>
      <input
        type="datetime-local"
        onChange={({ currentTarget: { value } }) =>
          updateCriteria({ [name]: value === '' ? NO_FILTER[name] : new Date(value).getTime() })
        }
      />
    </label>
  );
  return (
    <details class="filter">
      <summary>{criteria.value === NO_FILTER ? 'Filter' : 'Filter (active)'}</summary>
      <div>
        <label>
          <span>Author</span>
          <input
            type="search"
            placeholder="any"
            onChange={({ currentTarget }) => updateCriteria({ author: currentTarget.value })}
          />
        </label>
        <label>
          <span>Action</span>
          <Select
            options={['any', ...ACTIONS]}
            onSelect={(position) => updateCriteria({ action: ACTIONS[position - 1] ?? null })}
          />
        </label>
        {time('From', 'fromMs')}
        {time('Until', 'untilMs')}
      </div>
    </details>
  );
}
