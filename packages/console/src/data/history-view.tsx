/**
 * The change history of a key or folder: who changed what, when and why, with controls to restore an earlier revision.
 */
import { historySentence } from '@kvd/health';
import { type Signal, useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { shown } from '../api/bytes.js';
import { asked, isCutOff } from '../api/call.js';
import { askedId, replicas } from '../state/cluster.js';
import { hrefOf, hrefOfKey } from '../state/route.js';
import { mayWrite } from '../state/session.js';
import { Button, Select } from '../ui/controls.js';
import { moment } from '../ui/format.js';
import { setting, useAsyncTask } from '../ui/hooks.js';
import { Empty, Help, Problem, SideTitle } from '../ui/text.js';
import { Difference } from './diff-view.js';
import {
  type Action,
  actionOf,
  NO_FILTER,
  type HistoryRevision,
  matchesFilter,
  type Range,
  enclosingRanges,
  readHistory,
  type HistoryCriteria,
} from './history.js';
import { RestoreForm, OtherKeys } from './restore-form.js';
import type { FolderSide } from './watch-prefix.js';

const PAGE = 50;
/** How many revisions are scanned before the user has to request more. */
const SCANNED_REVISIONS_MAX = 2_000;
/** Events of one revision that the list shows. */
const EVENTS_SHOWN = 5;

/** With `isOfDeleted`, the list initially shows only deletions. */
export function HistoryView({ at, back, isOfDeleted }: FolderSide & { readonly isOfDeleted: boolean }) {
  return (
    <article class="history">
      <SideTitle back={back}>
        {isOfDeleted ? 'Recently deleted in' : 'History of'} {at === '' ? 'all keys' : shown(at)}
      </SideTitle>
      <HistoryList
        range={{ by: 'prefix', name: at }}
        first={isOfDeleted ? { ...NO_FILTER, action: 'deleted' } : NO_FILTER}
      />
    </article>
  );
}

interface HistoryListProps {
  readonly range: Range;
  /** Changes whenever there may be new revisions. */
  readonly version?: number;
  /** The initial filter. */
  readonly first?: HistoryCriteria;
}

export function HistoryList({ range, version = 0, first = NO_FILTER }: HistoryListProps) {
  const found = useSignal<readonly HistoryRevision[] | null>(null);
  /** The revision at which to continue reading, or 0 if there is nothing older. */
  const next = useSignal(0);
  const wanted = useSignal(first);
  const restores = useSignal(0);
  const { isBusy, problem, rerun } = useAsyncTask();
  const read = (from: number, known: readonly HistoryRevision[], enough: number): void =>
    rerun(async (signal) => {
      const filter = wanted.peek();
      let all = known;
      let place = from;
      for (let looked = 0; looked < SCANNED_REVISIONS_MAX; looked += PAGE) {
        const part = await readHistory(range, place, PAGE, signal);
        all = [...all, ...part.filter((done) => matchesFilter(done, filter))];
        const oldest = part[PAGE - 1];
        place = oldest === undefined || oldest.atMs < filter.fromMs ? 0 : oldest.revision - 1;
        if (place === 0 || all.length >= enough) break;
      }
      found.value = all;
      next.value = place;
    });
  useEffect(
    () => read(0, [], Math.max(PAGE, found.peek()?.length ?? 0)),
    [version, restores.value, isCutOff.value, asked.value, wanted.value],
  );
  const all = found.value;
  return (
    <>
      <Help>{historySentence({ ...replicas.value.get(askedId.value)?.last.status })}</Help>
      {first === NO_FILTER && <HistoryFilter wanted={wanted} />}
      <Problem text={problem.value} />
      {all === null ? (
        problem.value === '' ? (
          <Help>Loading the history…</Help>
        ) : null
      ) : all.length === 0 ? (
        <Empty>
          {wanted.value === NO_FILTER
            ? 'No changes in the retained history.'
            : 'No changes match the filter.'}
        </Empty>
      ) : (
        <ol class="revisions">
          {all.map((each) => (
            <Revision
              key={each.revision}
              done={each}
              range={range}
              onRestored={() => (restores.value += 1)}
            />
          ))}
        </ol>
      )}
      {next.value !== 0 && (
        <Button
          disabled={isBusy.value}
          onClick={() => read(next.value, all ?? [], (all?.length ?? 0) + PAGE)}
        >
          {isBusy.value ? 'Loading…' : 'Show older changes'}
        </Button>
      )}
    </>
  );
}

interface RevisionProps {
  readonly done: HistoryRevision;
  readonly range: Range;
  readonly onRestored: () => void;
}

function Revision({ done, range, onRestored }: RevisionProps) {
  const { revision, atMs, principal, reason, events } = done;
  const isRestoring = useSignal(false);
  const { by, name } = range;
  const isKey = by === 'key';
  const keys = events.map(({ key }) => key);
  const ranges = isKey ? [range] : enclosingRanges(keys, name);
  return (
    <li>
      <header>
        <time dateTime={new Date(atMs).toISOString()}>{moment(atMs)}</time>
        <b>{principal || 'unknown author'}</b>
        <span class="help">revision {revision}</span>
      </header>
      {reason !== '' && <q>{reason}</q>}
      {events.slice(0, EVENTS_SHOWN).map((event) => (
        <details key={event.key} open={isKey}>
          <summary>
            <span class={actionOf(event)}>{actionOf(event)}</span> {!isKey && shown(event.key)}
          </summary>
          {!isKey && <a href={hrefOfKey(event.key)}>Open this key</a>}
          <Difference before={event.before} after={event.value} />
        </details>
      ))}
      <OtherKeys count={events.length - EVENTS_SHOWN} />
      <footer class="actions">
        {!isKey && (
          <a href={hrefOf('data', { at: name, was: String(revision - 1) })}>View before this change</a>
        )}
        {keys.every(mayWrite) && (
          <Button
            class="small"
            aria-expanded={isRestoring.value}
            onClick={setting(isRestoring, !isRestoring.value)}
          >
            Restore to before this change
          </Button>
        )}
      </footer>
      {isRestoring.value && <RestoreForm ranges={ranges} revision={revision - 1} onDone={onRestored} />}
    </li>
  );
}

const ACTIONS: readonly Action[] = ['created', 'changed', 'deleted'];

/** The filter form: by author, time range and kind of change. */
function HistoryFilter({ wanted }: { readonly wanted: Signal<HistoryCriteria> }) {
  const want = (part: Partial<HistoryCriteria>): void => {
    const next = { ...wanted.peek(), ...part };
    const isAny = Object.entries(NO_FILTER).every(([name, value]) => Reflect.get(next, name) === value);
    wanted.value = isAny ? NO_FILTER : next;
  };
  /** An input for a local time. If it is empty, there is no bound. */
  const time = (title: string, name: 'fromMs' | 'untilMs') => (
    <label>
      <span>{title}</span>
      <input
        type="datetime-local"
        onChange={({ currentTarget: { value } }) =>
          want({ [name]: value === '' ? NO_FILTER[name] : new Date(value).getTime() })
        }
      />
    </label>
  );
  return (
    <details class="filter">
      <summary>{wanted.value === NO_FILTER ? 'Filter' : 'Filter (active)'}</summary>
      <div>
        <label>
          <span>Author</span>
          <input
            type="search"
            placeholder="any"
            onChange={({ currentTarget }) => want({ author: currentTarget.value })}
          />
        </label>
        <label>
          <span>Action</span>
          <Select
            options={['any', ...ACTIONS]}
            onChoice={(place) => want({ action: ACTIONS[place - 1] ?? null })}
          />
        </label>
        {time('From', 'fromMs')}
        {time('Until', 'untilMs')}
      </div>
    </details>
  );
}
